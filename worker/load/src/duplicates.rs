//! Implements `on-duplicate-logical: ignore`, and the advice for a duplicate key.
use dm_dial::error_number::ER_DUP_ENTRY;
use dm_proto::{config::OnDuplicate, error::SHARD_KEY_ADVICE};
use dm_schema::TableName;
use dm_target::TargetError;
use dm_worker_core::{
    context::SubtaskContext,
    rules::Rules,
    verification::{self, TableEvent},
};
use dm_worker_db::failure::Failure;
use tracing::warn;

const KEPT_ROWS_REASON: &str =
    "`on-duplicate-logical: ignore` kept any target row that had the key of a source row";

/// Returns whether a target row takes precedence over a loaded row with the same key.
pub(crate) fn keeps_target_rows(context: &SubtaskContext) -> bool {
    context.subtask.loader.on_duplicate == OnDuplicate::Ignore
}

/// Records that the tables which keep their rows need a diff. The record precedes the first row, so that it survives
/// a crash.
pub(crate) async fn report_keeping_tables(
    context: &SubtaskContext,
    targets: Vec<TableName>,
) -> Result<(), Failure> {
    let mut risks = Vec::new();
    for target in targets {
        warn!(table = %target, "keeping the target's rows that have the key of a source row");
        risks.push(TableEvent::Risk(target, KEPT_ROWS_REASON.to_owned()));
    }

    if !risks.is_empty() {
        verification::begin_events(context, &risks).await?;
    }
    Ok(())
}

/// Names `on-duplicate-logical` in the workaround if the load has stopped at a duplicate key.
pub(crate) fn with_duplicate_advice(
    context: &SubtaskContext,
    failure: Failure,
    error: Option<&TargetError>,
) -> Failure {
    if !matches!(error, Some(TargetError::Sql { code: ER_DUP_ENTRY, .. })) {
        return failure;
    }

    if may_merge_tables(context) && context.subtask.loader.on_duplicate == OnDuplicate::Error {
        return failure.workaround(format!(
            "If two shards have this key, deleting, ignoring or replacing a row would lose it. Run `stop-task`, and \
             drop the tables that the task has loaded. {SHARD_KEY_ADVICE} Then run `start-task --remove-meta`. If the \
             row was on the target before the load, delete it there and run `resume-task`."
        ));
    }

    failure.workaround(match context.subtask.loader.on_duplicate {
        OnDuplicate::Error => {
            "Delete the conflicting rows on the target, then run `resume-task`. To keep or overwrite them instead, set \
             `on-duplicate-logical` to `ignore` or `replace` in the task file's `loaders` block, then run `stop-task` \
             and `start-task`."
        }
        OnDuplicate::Ignore | OnDuplicate::Replace => {
            "`on-duplicate-logical` does not apply, because the key on the target may treat distinct source rows as \
             equal. Give the target table the source's keys and collations, then run `resume-task`."
        }
    })
}

/// Returns whether several source tables may feed one target table.
fn may_merge_tables(context: &SubtaskContext) -> bool {
    if !context.other_subtasks.is_empty() {
        return true;
    }
    let Ok(rules) = Rules::new(&context.subtask) else { return false };
    let mut targets = context.subtask.routes.iter().map(|route| TableName::schema_only(&route.target_schema));
    targets.any(|target| rules.router.may_merge_into(&target))
}
