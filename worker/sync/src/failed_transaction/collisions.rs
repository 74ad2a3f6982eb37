//! Recognises a transaction that has failed because the collation of a rule makes two keys equal.
use dm_dial::error_number::{ER_DUP_ENTRY, ER_DUPLICATED_VALUE_IN_TYPE};
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    advice::{Advice, Mark},
    worker::StopPoint,
};
use dm_schema::{KeyChange, KeyCollision, RowImage, TableName};
use dm_target::TargetError;
use dm_worker_core::{
    checkpoint::reload_table_steps,
    context::SubtaskContext,
    rules::Rules,
    tables::{BINARY_COLLATION_ADVICE, ReplicatedTable, find_key_collision, key_collision_error},
};
use dm_worker_db::failure::Failure;

/// Bounds the memory for a large transaction. A later collision is reported as an ordinary duplicate key.
const MAX_KEY_CHANGES: usize = 100_000;

/// The changes of a transaction in the keys that the target may compare more coarsely, by source table.
#[derive(Default)]
pub(super) struct ChangedKeys {
    tables: BTreeMap<TableName, (Arc<ReplicatedTable>, Vec<KeyChange>)>,
    count: usize,
}

impl ChangedKeys {
    pub(super) fn add(
        &mut self,
        table: &Arc<ReplicatedTable>,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
    ) {
        if self.count >= MAX_KEY_CHANGES || table.writer.collated_keys().is_none() {
            return;
        }
        let changes = table.writer.key_changes(before, after);
        self.count += changes.len();
        let (_, known) =
            self.tables.entry(table.source.clone()).or_insert_with(|| (Arc::clone(table), Vec::new()));
        known.extend(changes);
    }

    /// Returns a source table that a rule changes, and two of its rows that collide.
    pub(super) async fn find_collision(
        self,
        context: &SubtaskContext,
    ) -> Result<Option<(TableName, KeyCollision)>, Failure> {
        let rules = Rules::for_attempt(context)?;
        for (name, (table, changes)) in self.tables {
            if rules.reshapes(&name)?
                && let Some(keys) = table.writer.collated_keys()
                && let Some(collision) = find_key_collision(context, keys, &changes).await?
            {
                return Ok(Some((name, collision)));
            }
        }
        Ok(None)
    }
}

/// Returns the failure that replaces the target's error `duplicate`.
pub(super) fn collision_failure(
    context: &SubtaskContext,
    table: &TableName,
    collision: &KeyCollision,
    duplicate: Failure,
) -> Failure {
    let stop = duplicate.stop_point.map(|stop| *stop).unwrap_or_default();

    // A correction on the source follows this transaction in the binlog, so the stream has to get past it. A reverse
    // task cannot copy a table again, which leaves it only the skip.
    if context.subtask.transform.is_reversed {
        let commands = Advice::from(&stop.commands).marked(Mark::SkipCommands);
        let failure = key_collision_error(table, collision, "skip the transaction and repair its tables");
        return Failure { forbids_skip: false, ..failure }
            .edit_workaround(|advice| advice.followed_by(commands))
            .at(stop);
    }

    key_collision_error(table, collision, &reload_table_steps(table))
        .edit_workaround(|advice| advice.followed_by(BINARY_COLLATION_ADVICE))
        .at(StopPoint { commands: String::new(), ..stop })
}

/// Names the conversion as the cause if the target has rejected a DDL statement for values that are equal only there.
/// The code stays, because a task that heals rebuilds the table, and that load shows both rows.
pub(super) fn explain_rejected_statement(
    context: &SubtaskContext,
    error: Option<&TargetError>,
    failure: Failure,
) -> Failure {
    let is_converted = context.subtask.transform.charset.is_some();
    let cause = match error {
        Some(error) if !is_converted || !error.is_ddl_error() => return failure,
        Some(TargetError::Sql { code: ER_DUP_ENTRY, .. }) => {
            "Two rows that differ on the source can have the same key under the target's collation. If so, change one of \
             them on the source first."
        }
        Some(TargetError::Sql { code: ER_DUPLICATED_VALUE_IN_TYPE, .. }) => {
            "Two members of the ENUM or SET are equal under the target's collation. Give the column a binary collation, \
             on the source and in a replacement of the statement."
        }
        _ => return failure,
    };
    failure.edit_workaround(|advice| Advice::from(cause).followed_by(advice))
}
