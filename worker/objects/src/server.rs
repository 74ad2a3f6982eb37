//! Connections to the source and the target.
use std::time::Duration;

use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_worker_db::{
    connection::{self, QueryTimeout},
    failure::Failure,
};
use mysql_async::Conn;

const STEP_TIMEOUT: Duration = Duration::from_secs(300);
pub(crate) const SOURCE_TIMEOUT: QueryTimeout = QueryTimeout::source(STEP_TIMEOUT);
pub(crate) const TARGET_TIMEOUT: QueryTimeout = QueryTimeout::target(STEP_TIMEOUT);

pub(crate) const SOURCE_ERROR: &str = "cannot read the views and stored programs of the source";
pub(crate) const TARGET_ERROR: &str = "cannot read the views and stored programs of the target";

pub(crate) async fn connect_target(subtask: &SubtaskConfig) -> Result<Conn, Failure> {
    connection::connect(&subtask.target, Scope::Downstream, "the target").await
}
