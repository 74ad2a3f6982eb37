//! The commands that show the status of tasks, which comes from the workers' last reports.

pub(super) mod binlog_ends;
pub(super) mod list_tables;
pub(super) mod overview;
pub(super) mod query_status;
