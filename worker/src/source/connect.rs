//! SQL connections to a source.
use std::time::Duration;

use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use mysql_async::Conn;

use crate::{
    catalog,
    failure::{Failure, Next, from_mysql},
};

const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// Opens one connection, within a deadline.
pub async fn connect(source: &SourceConfig) -> Result<Conn, Failure> {
    let place = format!("{}:{}", source.from.host, source.from.port);
    match tokio::time::timeout(CONNECT_DEADLINE, catalog::open(&source.from)).await {
        Ok(Ok(conn)) => Ok(conn),
        Ok(Err(error)) => Err(from_mysql(
            &error,
            Scope::Upstream,
            format!("fail to open a connection to source {} at {place}", source.source_id),
        )),
        Err(_) => Err(Failure::new(
            Code::DatabaseOpen,
            format!("fail to open a connection to source {} at {place}", source.source_id),
        )
        .scope(Scope::Upstream)
        .cause(format!("no answer within {CONNECT_DEADLINE:?}"))
        .next(Next::Unreachable)),
    }
}
