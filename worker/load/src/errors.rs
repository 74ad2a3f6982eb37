//! Errors that several phases of the load report.
use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use dm_table_state::Obstacle;
use dm_target::TargetError;
use dm_worker_core::{
    checkpoint::reload_instructions, context::SubtaskContext, target_server::target_failure,
};
use dm_worker_db::failure::{Failure, RetryPolicy};
use dm_worker_scan::CONCURRENT_DDL_WORKAROUND;

use crate::manifest::ManifestTable;

/// Converts an error of the target attachment into a failure of this subtask.
pub(crate) fn target_error(context: &SubtaskContext, error: &TargetError) -> Failure {
    target_failure(&context.process, &context.task, &context.source_id, error)
}

/// Converts the error of a DDL statement into a failure with `message`, which names the object. For errors other than
/// a rejected statement, the original message is appended.
pub(crate) fn ddl_error(context: &SubtaskContext, error: &TargetError, message: String) -> Failure {
    let mut failure = target_error(context, error);
    if !matches!(error, TargetError::Sql { .. }) {
        return failure.context(message);
    }

    // Scripts written for DM search for this prefix.
    let prefix = if failure.error.is(Code::DatabaseExecute) { "execute statement failed: " } else { "" };
    failure.error.message = format!("{prefix}{message}");
    failure
}

/// Returns the failure for an interrupted load whose task has been given different rules.
pub(crate) fn rules_changed_error(context: &SubtaskContext) -> Failure {
    let SubtaskContext { task, source_id: source, .. } = context;
    let message = format!(
        "cannot resume the load of task {task} from source {source}: its block-allow-list, routes, \
         online-ddl rules or case-sensitive setting changed, so newly included tables would never be \
         copied"
    );
    let workaround =
        format!("Start the task with its previous rules, or start over. {}", reload_instructions());
    Failure::new(Code::LoadNotRestartable, message).reload_workaround(workaround)
}

/// Returns the failure for a non-empty target table without a key. A load would duplicate its rows silently.
pub(crate) fn keyless_table_not_empty_error(target: &TableName) -> Failure {
    Failure::new(
        Code::LoadFailed,
        format!(
            "cannot load into {target}: the target table has rows and no key, so duplicate rows could not be \
         detected"
        ),
    )
    .scope(Scope::Downstream)
    .workaround(format!(
        "If {target} contains an earlier copy, empty it on the target. Then run `resume-task`."
    ))
}

/// Returns the failure for a table whose progress cannot be read.
pub(crate) fn missing_chunks_error(table: &TableName) -> Failure {
    let message =
        format!("chunk records for the load of table {table} are missing from the target's meta schema");
    Failure::new(Code::CheckpointBroken, message).reload_workaround(reload_instructions())
}

/// Returns the failure for a table that would have to be emptied, but may contain rows of another origin.
pub(crate) fn shared_table_error(context: &SubtaskContext, entry: &ManifestTable, reason: &str) -> Failure {
    let SubtaskContext { task, source_id: source, .. } = context;
    let message = format!(
        "cannot continue the load of task {task} from source {source}: {} must be copied again because {reason}, and \
         target table {} cannot be emptied or overwritten, because it had rows before the load or another table or \
         source of the task may write to it",
        entry.source(),
        entry.target()
    );
    Failure::new(Code::LoadNotRestartable, message)
}

/// Returns the failure for a table of the load that must be emptied or dropped, although `obstacle` forbids that.
pub(crate) fn protected_table_error(entry: &ManifestTable, verb: &str, obstacle: &Obstacle) -> Failure {
    let target = entry.target();
    let message = format!(
        "cannot copy {} again: target table {target} is protected, because {obstacle}",
        entry.source()
    );
    Failure::new(Code::LoadNotRestartable, message).workaround(format!(
        "Save what must be kept of that table, run \"{verb} TABLE {target};\" on the target, then run `resume-task`."
    ))
}

/// Returns the failure for a snapshot that cannot be renewed, and that has exceeded `max-history-length`.
pub(crate) fn history_too_long_error() -> Failure {
    Failure::new(
        Code::LoadFailed,
        "the source's InnoDB history list is longer than \
         `max-history-length`, so the load has closed its snapshot",
    )
    .scope(Scope::Upstream)
    .retry_policy(RetryPolicy::Manual)
    .workaround(
        "A table that needs a single snapshot takes longer to read than the limit \
         allows, so raise `max-history-length`. Then run `resume-task`.",
    )
}

/// Returns the failure of a copy that needs a single snapshot, and has closed it for a waiting statement.
pub(crate) fn gave_way_error() -> Failure {
    Failure::new(
        Code::LoadFailed,
        "the copy has closed its snapshot, because a statement on the \
         source was waiting for its metadata locks",
    )
    .scope(Scope::Upstream)
    .retry_policy(RetryPolicy::Retry)
    .workaround(CONCURRENT_DDL_WORKAROUND)
}
