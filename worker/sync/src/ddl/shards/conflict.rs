//! Reports a shard's DDL statement that waits for other shards or for the operator.
use dm_proto::{
    error::{Code, shell_word},
    worker::{ShardDdl, ShardTurn},
};
use dm_schema::TableName;
use dm_worker_core::{
    context::SubtaskContext,
    transaction::assembler::{Transaction, abbreviate_sql},
};
use dm_worker_db::failure::Failure;

use crate::{failed_transaction::describe_blocked_ddl, stop_point::with_stop_point};

/// Builds the error for a blocked statement, with the statements of the other shards.
pub fn conflict_error(ddl: &ShardDdl, turn: &ShardTurn) -> Failure {
    let shard = TableName::new(&ddl.schema, &ddl.table);
    let mut message = format!("cannot apply [{}] of shard {shard}: {}", abbreviate_sql(&ddl.ddl), ddl.reason);
    if !turn.statements.is_empty() {
        message += &format!("; the latest DDL of the other shards: {}", turn.statements.join(", "));
    }
    Failure::new(Code::ShardConflict, message)
}

/// Returns the commands that end the wait at a statement.
pub fn skip_advice(context: &SubtaskContext, transaction: &Transaction) -> String {
    let at = transaction.position();
    let position = format!("{}:{}", at.file, at.pos);
    let [task, source, position] =
        [&context.task, &context.source_id, &position].map(|word| shell_word(word));
    format!(
        "if the other shards will not follow, run `dmctl binlog skip {task} -s {source} -b {position}`, then \
         `dmctl diff {task} --repair`"
    )
}

/// Reports the position of a waiting statement until it is dropped, and shows a conflict as the subtask's error. The
/// subtask keeps waiting meanwhile, so that it continues without `resume-task` once the conflict is resolved.
pub struct WaitReport<'a> {
    context: &'a SubtaskContext,
    transaction: &'a Transaction,
}

impl<'a> WaitReport<'a> {
    pub fn new(context: &'a SubtaskContext, transaction: &'a Transaction) -> Self {
        Self { context, transaction }
    }

    pub fn show(&self, ddl: &ShardDdl, turn: &ShardTurn, is_conflict: bool) {
        let Self { context, transaction } = self;
        let failure = conflict_error(ddl, turn).context(transaction.location()).workaround(
            "Alter the target table to accept the rows of all shards, or inspect the lock with `dmctl shard-ddl-lock`.",
        );
        let failure = with_stop_point(failure, context, transaction.position(), transaction.gtid.as_ref());
        context
            .status
            .set_shard_wait(Some(&describe_blocked_ddl(context, transaction, failure)), is_conflict);
    }
}

impl Drop for WaitReport<'_> {
    fn drop(&mut self) {
        self.context.status.set_shard_wait(None, false);
    }
}
