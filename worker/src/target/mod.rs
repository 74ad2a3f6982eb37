//! The target database for reading: definitions and settings. Everything that writes goes through `dm-target`.
mod contents;
mod definitions;
pub mod errors;
mod time_zone;

pub use contents::Contents;
pub use definitions::{TargetDefinitions, created, show_create};

use std::time::Duration;

use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use mysql_async::Conn;

use crate::{
    catalog,
    failure::{Failure, Next, from_mysql},
};

const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// Opens one reading connection, within a deadline.
pub async fn connect(subtask: &SubtaskConfig) -> Result<Conn, Failure> {
    let target = &subtask.target;
    let doing = format!("fail to open a connection to the target at {}:{}", target.host, target.port);
    match tokio::time::timeout(CONNECT_DEADLINE, catalog::open(target)).await {
        Ok(Ok(conn)) => Ok(conn),
        Ok(Err(error)) => Err(from_mysql(&error, Scope::Downstream, doing)),
        Err(_) => Err(Failure::new(Code::DatabaseOpen, doing)
            .scope(Scope::Downstream)
            .cause(format!("no answer within {CONNECT_DEADLINE:?}"))
            .next(Next::Unreachable)),
    }
}
