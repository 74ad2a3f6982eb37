//! Creates many tables while the rounds copy the first of them, because `CREATE TABLE` mostly waits for the disk.
//!
//! The stream discards the changes of a table without copied rows, so only its DDL needs the missing tables.
use std::collections::BTreeSet;

use dm_schema::TableName;
use dm_worker_db::failure::{Failure, RetryPolicy};

use super::{order::MAX_TABLES, state::Rounds};
use crate::{
    attempt::Load, create_tables::MIN_POOLED_TABLES, ledger::table::TableState,
    prepare::create_planned_tables,
};

/// Returns whether a new load has many tables, and can copy them in the order of their creation.
pub(crate) fn can_create_late(load: &Load<'_>) -> bool {
    if load.may_have_foreign_keys() {
        return false;
    }
    let tables = &load.ledger.lock().tables;
    let is_independent = |table: &TableState| table.entry.may_empty && !table.is_urgent(load.rules);
    tables.len() >= MIN_POOLED_TABLES && tables.values().all(is_independent)
}

/// Returns the source tables that the rounds have to create on the target.
pub(super) fn uncreated_tables(load: &Load<'_>) -> BTreeSet<TableName> {
    let state = load.ledger.lock();
    if state.header.creates_late { state.tables.keys().cloned().collect() } else { BTreeSet::new() }
}

impl Rounds<'_> {
    pub(super) async fn create_remaining_tables(&self) -> Result<(), Failure> {
        if self.uncreated.borrow().is_empty() {
            return Ok(());
        }
        let manifest = self.load.ledger.lock().manifest();
        // The manifest lists the tables in the order of their names, so the created tables are the first in the set.
        let on_created = |count| {
            self.uncreated.send_modify(|uncreated| {
                while uncreated.len() + count > manifest.tables.len() {
                    uncreated.pop_first();
                }
            });
        };
        create_planned_tables(self.load, self.load.rules, &manifest, on_created).await
    }

    /// Waits until the first table exists. The databases and the sequences, which the stream may change, then exist
    /// too, because they are created before any table.
    pub(super) async fn wait_for_first_table(&self) -> Result<(), Failure> {
        let tables = self.load.ledger.lock().tables.len();
        self.wait_for_creation(tables.saturating_sub(1)).await
    }

    /// Waits until enough tables exist to be worth a round: as many as a round takes, or half of the incomplete tables.
    pub(super) async fn wait_for_round_of_tables(&self) -> Result<(), Failure> {
        let incomplete = self.load.ledger.lock().incomplete().count();
        self.wait_for_creation(incomplete.saturating_sub(MAX_TABLES).max(incomplete / 2)).await
    }

    /// Waits until all tables exist, and records that DDL may change them from now on.
    pub(super) async fn end_late_creation(&self) -> Result<(), Failure> {
        self.wait_for_creation(0).await?;
        let was_late = std::mem::take(&mut self.load.ledger.lock().header.creates_late);
        if was_late {
            self.load.ledger.store().await?;
        }
        Ok(())
    }

    /// Waits until at most `max_uncreated` tables are missing. The timeouts of the CREATE statements limit the wait.
    async fn wait_for_creation(&self, max_uncreated: usize) -> Result<(), Failure> {
        let mut uncreated = self.uncreated.subscribe();
        tokio::select! {
            biased;
            // The sender is a field of `self`, so the wait cannot fail.
            _ = uncreated.wait_for(|tables| tables.len() <= max_uncreated) => Ok(()),
            () = self.load.context.drain.cancelled() => {
                let message = "the load has stopped before all its tables were created";
                Err(Failure::internal(message).retry_policy(RetryPolicy::Retry))
            }
        }
    }
}
