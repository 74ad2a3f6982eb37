//! The overview of the cluster for the web page and the terminal: the desired and observed state, and the
//! findings.

mod cluster;
mod cutovers;
mod failed_subtask;
mod findings;
mod holds;
mod locks;
mod member_findings;
mod members;
mod migrations;
mod rejected_members;
mod remedy;
mod source_health;
mod standby;
mod subtasks;

pub use cluster::build_overview;
pub use cutovers::foreign_write_finding;
pub use findings::subtask_findings;
pub use holds::hold_finding;
pub use rejected_members::REJECTED_WORKER_ADVICE;
pub use standby::standbys;
pub use subtasks::subtask_view;
