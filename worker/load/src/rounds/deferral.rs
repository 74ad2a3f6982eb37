//! Decides which transactions wait for a round, and keeps the stream running during a round that cannot be interrupted.
//!
//! The stream then buffers the changes of the round's tables, and applies them after the copy. The buffer does not
//! survive a crash. The tables therefore stay incomplete on the target until it is applied, and a new attempt resets them.
use std::collections::BTreeSet;

use dm_failpoints::{Failpoint, hold_task};
use dm_schema::TableName;
use dm_worker_core::{
    context::foreign_key_checks,
    online_load::{LoadHalt, LoadStream},
    tables::TableRegistry,
    transaction::{SpooledEvent, SpooledRows, Transaction},
};
use dm_worker_db::failure::Failure;

use super::{
    row_filter::triggers_cascade,
    state::{Phase, Rounds},
};
use crate::plan::{LoadPlan, LoadTable};

impl Rounds<'_> {
    /// Returns whether the stream should buffer the changes of the plan's tables instead of waiting for the round. That
    /// is the case if users rely on the stream, and an interruption would reset every table of the plan.
    pub(super) fn can_defer(&self, plan: &LoadPlan) -> bool {
        let order = self.order.lock();
        let state = self.load.ledger.lock();
        let is_reset = |table: &LoadTable| {
            state.tables.get(&table.source).is_some_and(|copy| {
                copy.entry.may_empty
                    && (!copy.shape.method.uses_ranges()
                        || order.prerequisites.leads_to(&table.target, &table.target))
            })
        };
        state.header.is_live && plan.tables.iter().all(is_reset)
    }

    /// Applies the buffered changes of `tables`, and only then records the tables as complete.
    pub(super) async fn apply_deferred(
        &self,
        stream: &mut dyn LoadStream,
        tables: BTreeSet<TableName>,
    ) -> Result<(), LoadHalt> {
        // Reset the interrupted tables first, so that the stream discards their buffered changes.
        self.settle(&stream.tables().tracker).await?;
        hold_task(Failpoint::LoadDeferred).await;

        let _wait = self.load.context.status.stall.begin_stream_wait(
            "the changes that arrived during the copy of a table are being applied".to_owned(),
        );
        stream.apply_deferred().await?;
        stream.commit().await?;
        Ok(self.load.ledger.store_ranges(&Vec::from_iter(tables)).await?)
    }

    /// Returns whether a transaction has to wait for the end of the current round.
    pub(super) async fn must_wait(
        &self,
        transaction: &Transaction,
        registry: &mut TableRegistry,
    ) -> Result<bool, Failure> {
        if !matches!(*self.phase.lock(), Phase::Copying { .. }) {
            return Ok(false);
        }

        // An XA COMMIT has no rows of its own, and an operator's statements may change anything. The affected tables
        // are unknown in both cases, so the transaction waits.
        if transaction.xa.is_some()
            || transaction.operator.is_some()
            || transaction.ddl.as_ref().is_some_and(|ddl| self.concerns(ddl))
        {
            return Ok(true);
        }

        let mut events = transaction.events.read()?;
        while let Some(event) = events.next_event()? {
            let SpooledEvent::Rows(rows) = event else { continue };
            let name = TableName::new(rows.table.schema_lossy(), rows.table.table_lossy());
            let waits = match self.conflict(&name)? {
                Conflict::None => false,
                Conflict::Always => true,
                // If the cascades are unknown, the transaction waits. An error is reported with its position when the
                // transaction is applied.
                Conflict::IfCascading => {
                    Box::pin(may_cascade(&rows, transaction, registry)).await.unwrap_or(true)
                }
            };
            if waits {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn conflict(&self, name: &TableName) -> Result<Conflict, Failure> {
        let Phase::Copying { tables, related, defers } = &*self.phase.lock() else {
            return Ok(Conflict::None);
        };
        let is_related = !related.is_empty()
            && self.load.rules.target_of(name)?.is_some_and(|to| related.contains(&to.folded()));
        if !defers {
            return Ok(if is_related || tables.contains(name) { Conflict::Always } else { Conflict::None });
        }
        if !is_related {
            return Ok(Conflict::None);
        }

        // A foreign key check must not see one table before its deferred changes and another table after them. That
        // cannot happen if every related table is empty or deferred.
        let empty_or_deferred =
            self.targets_where(|table| !table.ranges.is_started || tables.contains(&table.entry.source()));
        if related.is_subset(&empty_or_deferred) {
            Ok(Conflict::None)
        } else if foreign_key_checks(&self.load.context.subtask) {
            Ok(Conflict::Always)
        } else {
            Ok(Conflict::IfCascading)
        }
    }
}

/// When the changes of a table have to wait for a round.
enum Conflict {
    None,
    IfCascading,
    Always,
}

/// Returns whether the target has to run foreign key actions for an event, or `None` if that is unknown.
async fn may_cascade(
    held: &SpooledRows,
    transaction: &Transaction,
    registry: &mut TableRegistry,
) -> Option<bool> {
    let rows = held.decode().ok()?;
    if !rows.may_have_unlogged_cascades() {
        return Some(false);
    }
    if registry.is_blocked_by_ddl(&rows.table).ok()? {
        return None;
    }
    match registry.resolve(&rows.table, &transaction.start).await.ok()? {
        Some(table) if table.referenced.is_some() => triggers_cascade(&rows, &table).ok(),
        _ => Some(false),
    }
}
