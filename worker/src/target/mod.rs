//! Reads definitions and settings from the target database. All writes go through `dm-target`.
mod contents;
mod definitions;
pub mod errors;
mod time_zone;

pub use contents::Contents;
pub use definitions::TargetDefinitions;

use dm_proto::{config::SubtaskConfig, error::Scope};
use mysql_async::Conn;

use crate::{connection, failure::Failure};

/// Opens an SQL connection to the target, with a timeout.
pub async fn connect(subtask: &SubtaskConfig) -> Result<Conn, Failure> {
    connection::connect(&subtask.target, Scope::Downstream, "the target").await
}
