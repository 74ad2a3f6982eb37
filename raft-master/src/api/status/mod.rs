//! The commands that show the status of tasks, which comes from the workers' last reports.

pub mod binlog_ends;
pub mod overview;
pub mod query_status;
