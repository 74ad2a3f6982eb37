//! Adds the `dmctl binlog` commands to an error about one transaction.
use dm_binlog::{BinlogPosition, Gtid};
use dm_proto::{
    advice::Mark,
    error::{Code, Verdict, shell_word},
    pb::FailedTransaction,
    worker::StopPoint,
};
use dm_worker_core::{context::SubtaskContext, transaction::is_caused_by_event};
use dm_worker_db::failure::{Failure, RetryPolicy};

/// Returns whether skipping the event would be harmful advice. With a full disk, skipping loses the event's
/// rows. In a replication loop, it skips only one of many transactions, and can let a DDL statement through.
fn must_not_skip(failure: &Failure) -> bool {
    failure.forbids_skip
        || [Code::SpoolFull, Code::TargetFull, Code::ReplicationLoop].iter().any(|c| failure.error.is(*c))
}

/// Adds the transaction's position to a failure that its event has caused. Unless [`must_not_skip`] applies,
/// also adds the commands that skip or replace the transaction to the workaround. Returns other failures,
/// such as a lost connection, unchanged.
pub(crate) fn with_stop_point(
    failure: Failure,
    context: &SubtaskContext,
    at: &BinlogPosition,
    gtid: Option<&Gtid>,
) -> Failure {
    let can_be_resolved = matches!(failure.retry_policy, RetryPolicy::Manual | RetryPolicy::Retry)
        && failure.error.verdict != Verdict::Fatal;
    if at.file.is_empty() || !can_be_resolved || !is_caused_by_event(&failure) {
        return failure;
    }

    let mut stop = StopPoint::new(at.file.clone(), at.pos, gtid.map(ToString::to_string).unwrap_or_default());
    if must_not_skip(&failure) {
        return failure.at(stop);
    }

    let failure = if failure.error.is(Code::DmlStatement) {
        failure.edit_workaround(|advice| advice.followed_by(statement_skip_advice(context)))
    } else {
        failure
    };
    failure.edit_workaround(|advice| stop.append_commands(advice, &context.task, &context.source_id)).at(stop)
}

fn statement_skip_advice(context: &SubtaskContext) -> String {
    format!(
        "To skip all such statements at once, close the sessions that log them, then run \
         `dmctl binlog skip-statements {} -s {}`.",
        shell_word(&context.task),
        shell_word(&context.source_id)
    )
}

/// Stores the transaction in the failure's stop point, and adds to the workaround what a skip would discard.
pub(crate) fn with_failed_transaction(
    mut failure: Failure,
    context: &SubtaskContext,
    failed: FailedTransaction,
) -> Failure {
    let Some(mut stop) = failure.stop_point.take() else { return failure };
    if !stop.commands.is_empty() {
        let warning = format!(" {}", skip_warning(&context.task, &failed));
        failure = failure.edit_workaround(|advice| {
            advice.replace_marked(Mark::SkipCommands, |commands| commands + &warning)
        });
        stop.commands.push_str(&warning);
    }
    failure.at(StopPoint { transaction: Some(failed), ..*stop })
}

fn skip_warning(task: &str, failed: &FailedTransaction) -> String {
    let subtask = format!("{} -s {}", shell_word(task), shell_word(&failed.source));
    let bound = if failed.counts_complete { "" } else { "at least " };
    let rows: u64 = failed.tables.iter().map(|table| table.inserted + table.updated + table.deleted).sum();
    let size = match rows {
        0 => String::new(),
        1 => format!(" ({bound}1 row change)"),
        rows => format!(" ({bound}{rows} row changes)"),
    };

    let mut text = format!(
        "A skip or replace discards the whole transaction{size}, which `dmctl binlog show {subtask}` shows."
    );
    if failed.can_overwrite {
        text += &format!(
            " To apply the transaction and overwrite the conflicting target rows instead: `dmctl binlog overwrite \
             {subtask} -b {}`.",
            shell_word(&failed.position)
        );
    }
    text
}
