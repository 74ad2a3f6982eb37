//! Reports a shard's DDL statement that waits for other shards or for the operator.
use std::sync::Arc;

use dm_proto::{
    error::{Code, shell_word},
    worker::{ShardDdl, ShardTurn},
};
use dm_schema::{ConflictRemedy, TableName};
use dm_worker_core::{
    checkpoint::StoredTables,
    context::SubtaskContext,
    transaction::{Transaction, abbreviate_sql},
};
use dm_worker_db::failure::Failure;

use crate::{
    definition_text::format_stored_definition, failed_transaction::describe_blocked_ddl,
    stop_point::with_stop_point,
};

/// Builds the error for a blocked statement, with the statements of the other shards.
pub(super) fn conflict_error(ddl: &ShardDdl, turn: &ShardTurn) -> Failure {
    let shard = TableName::new(&ddl.schema, &ddl.table);
    let mut message = format!("cannot apply [{}] of shard {shard}: {}", abbreviate_sql(&ddl.ddl), ddl.reason);
    if !turn.statements.is_empty() {
        message += &format!("; the latest DDL of the other shards: {}", turn.statements.join(", "));
    }
    Failure::new(Code::ShardConflict, message)
}

/// The commands that end the wait at a statement.
pub(super) struct WaitAdvice {
    /// The end of a sentence, after the reason for the wait.
    pub text: String,
    /// Whether the shard's next rows would stop the task after a skip.
    forbids_skip: bool,
}

impl WaitAdvice {
    pub(super) fn new(context: &SubtaskContext, transaction: &Transaction, remedy: &ConflictRemedy) -> Self {
        let at = transaction.position();
        let position = format!("{}:{}", at.file, at.pos);
        let [task, source, position] =
            [&context.task, &context.source_id, &position].map(|word| shell_word(word));
        let event = format!("{task} -s {source} -b {position}");

        let first_step = match remedy {
            ConflictRemedy::Skip => format!("run `dmctl binlog skip {event}`"),
            ConflictRemedy::Replace(sql) => format!(
                "make the target accept the rows of all shards with `dmctl binlog replace {event} {}`",
                shell_word(sql)
            ),
            ConflictRemedy::Unknown => format!(
                "undo the change on this shard, because the target cannot hold the rows of both definitions, and run \
                 `dmctl binlog skip {event}`"
            ),
        };
        let mut text = format!(
            "if the other shards will not follow, {first_step}, then run `dmctl diff {task} --repair`"
        );
        if matches!(remedy, ConflictRemedy::Replace(_)) {
            text += ", which corrects a column once all shards have it";
        }
        Self { text, forbids_skip: *remedy != ConflictRemedy::Skip }
    }

    /// Replaces the general commands of a conflict's workaround, unless a skip is the remedy.
    pub(super) fn apply_to(&self, conflict: Failure) -> Failure {
        if !self.forbids_skip {
            return conflict;
        }
        conflict
            .workaround(format!("Inspect the lock with `dmctl shard-ddl-lock`; {}.", self.text))
            .without_skip()
    }
}

/// Reports the position of a waiting statement until it is dropped, and shows a conflict as the subtask's error. The
/// subtask keeps waiting meanwhile, so that it continues without `resume-task` once the conflict is resolved.
pub(super) struct WaitReport<'a> {
    context: &'a SubtaskContext,
    transaction: &'a Transaction,
}

impl<'a> WaitReport<'a> {
    /// Starts the report. `definitions` are those before the statement, which `binlog-schema list` shows meanwhile.
    pub(super) fn new(
        context: &'a SubtaskContext,
        transaction: &'a Transaction,
        definitions: StoredTables,
    ) -> Self {
        let lookup = move |name: &TableName| format_stored_definition(&definitions, name);
        context.status.set_waiting_definitions(Some(Arc::new(lookup)));
        Self { context, transaction }
    }

    pub(super) fn show(
        &self,
        ddl: &ShardDdl,
        turn: &ShardTurn,
        advice: Option<&WaitAdvice>,
        is_conflict: bool,
    ) {
        let Self { context, transaction } = self;
        let mut failure = conflict_error(ddl, turn).context(transaction.location()).workaround(
            "Alter the target table to accept the rows of all shards, or inspect the lock with `dmctl shard-ddl-lock`.",
        );
        if let Some(advice) = advice {
            failure = advice.apply_to(failure);
        }

        let failure = with_stop_point(failure, context, transaction.position(), transaction.gtid.as_ref());
        let failure = describe_blocked_ddl(context, transaction, failure);
        context.status.set_shard_wait(Some(&failure), is_conflict);
    }
}

impl Drop for WaitReport<'_> {
    fn drop(&mut self) {
        self.context.status.set_shard_wait(None, false);
        self.context.status.set_waiting_definitions(None);
    }
}
