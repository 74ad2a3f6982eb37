//! Reads definitions and settings from the target database. All writes go through `dm-target`.
mod contents;
mod errors;
mod online_log;
mod target_catalog;
mod time_zone;

pub use self::{
    contents::DatabaseContents,
    errors::{RAISE_PACKET_LIMIT_WORKAROUND, classify_target_error, target_failure},
    online_log::OnlineLog,
    target_catalog::TargetCatalog,
};

use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_worker_db::{connection, failure::Failure};
use mysql_async::Conn;

/// Opens an SQL connection to the target, with a timeout.
pub async fn connect(subtask: &SubtaskConfig) -> Result<Conn, Failure> {
    connection::connect(&subtask.target, Scope::Downstream, "the target").await
}
