//! The pre-check of a task. Workers run it, and the leader adds what spans several sources and formats the results.

pub(super) mod check_lines;
pub(super) mod check_report;
mod loop_candidates;
pub(super) mod pre_check;
mod shard_check;
mod shared_rules;
