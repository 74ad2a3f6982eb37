//! The pre-checks of tasks and sources. Workers run them, and the leader adds what spans several sources.

pub mod check_report;
pub mod check_task;
pub mod inspect_source;
pub mod inspect_task;
pub mod loop_candidates;
pub mod shard_check;
pub mod shared_rules;
