//! Warns that no statement of the application is tried on the target, while there is still time to record some.
use dm_proto::config::SubtaskConfig;
use dm_worker_db::{problem::Problem, server::ServerInfo};

/// The name of the warning before the copy. Unlike the other warnings about a switch, `dmctl migrate` prints it at once.
pub const UNTRIED_STATEMENTS_ITEM: &str = "application_statements";

/// Returns the warning before the copy. `reason` says why no statement is known.
pub fn describe_unknown_statements(reason: &str) -> Problem {
    Problem::warning(
        UNTRIED_STATEMENTS_ITEM,
        format!("no statement of the application can be tried: {reason}"),
        "Record a slow or general query log, which check-queries can try after the copy.",
    )
}

/// Returns the warning for a source without statement digests. Only `dmctl migrate` is known to lead to a switch.
pub(crate) fn check_digests(subtask: &SubtaskConfig, source: &ServerInfo) -> Option<Problem> {
    if !subtask.is_from_migrate || source.is_on("performance_schema") {
        return None;
    }
    Some(describe_unknown_statements("performance_schema is OFF on the source"))
}
