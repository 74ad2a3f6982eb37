//! Keeps a prepared XA transaction that changes no migrated table from holding the task to its binlog file.
//!
//! A prepared transaction is a gap in the executed set, so a restarted stream needs its file. If it is still prepared when
//! the source begins another file, the checkpoint records its XID and its tables instead, and the gap is closed.
use dm_schema::TableName;
use dm_worker_core::transaction::Xid;
use dm_worker_db::failure::Failure;
use tracing::info;

use super::Pipeline;

impl Pipeline<'_> {
    /// Releases the prepared XA transactions that change no migrated table: records them in the checkpoint, and adds
    /// them to the executed set. It runs at the first event of a binlog file.
    pub(super) async fn release_excluded_xa(&mut self) -> Result<(), Failure> {
        let mut released = Vec::new();
        for (xid, transaction) in self.prepared_xa.without_migrated_rows() {
            // A cascade into a migrated table must stop the task at the commit. That check needs the transaction's
            // events, so the transaction is not released.
            if self.side_effects.check_side_effects(self.state.tables_mut(), transaction).await.is_err() {
                continue;
            }

            let maps = transaction.events.table_maps();
            let tables =
                maps.iter().map(|map| (map.schema_lossy().into_owned(), map.table_lossy().into_owned()));
            self.state.tables_mut().tracker.add_excluded_xa(xid.to_string(), tables.collect());
            released.push(xid.clone());
        }
        if released.is_empty() {
            return Ok(());
        }

        // The record comes first. Without it, a restarted stream would stop at a commit whose rows it does not know.
        self.state.wait_for_concurrent_ddl().await?;
        self.state.flush().await?;
        self.state.stage_changed_definitions().await;
        self.checkpoint.write().await?;

        for xid in released {
            info!(%xid, "a prepared XA transaction changes no migrated table, so the task no longer needs its binlog");
            if let Some(txn) = self.prepared_xa.remove(&xid) {
                self.target.skip_transaction(&txn).await?;
            }
        }
        self.context.status.sync.set_prepared_xa(self.prepared_xa.status_text());
        Ok(())
    }

    /// Returns whether a released transaction has this XID, and its tables are still not migrated.
    pub(super) fn is_excluded_xa(&self, xid: &Xid) -> bool {
        let tracker = self.state.catalog();
        let is_migrated =
            |(schema, table): &(String, String)| tracker.rules.migrates(&TableName::new(schema, table));
        tracker.excluded_xa(&xid.to_string()).is_some_and(|tables| !tables.iter().any(is_migrated))
    }

    /// Removes the record of a released transaction, whose commit or rollback has just been submitted.
    pub(super) async fn forget_excluded_xa(&mut self, xid: &Xid) -> Result<(), Failure> {
        // No checkpoint may lack both the record and the commit, so the commit is applied before the record is removed.
        self.state.flush().await?;
        self.target.drain_rows().await?;

        self.state.tables_mut().tracker.remove_excluded_xa(&xid.to_string());
        self.state.stage_changed_definitions().await;
        Ok(())
    }
}
