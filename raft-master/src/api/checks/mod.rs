//! The pre-check of a task. Workers run it, and the leader adds what spans several sources and formats the results.

pub mod check_lines;
pub mod check_report;
mod loop_candidates;
pub mod pre_check;
mod shard_check;
mod shared_rules;
