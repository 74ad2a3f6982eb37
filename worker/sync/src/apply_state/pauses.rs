//! Suspends the writes to a merged table while another source alters it. The SQL of a row depends on the target's
//! character sets, ENUM members and keys, so a writer must not outlive a change of those.
use std::collections::BTreeMap;

use dm_proto::worker::{ShardDdl, ShardPause};
use dm_schema::{TableName, is_staging_column};
use dm_worker_core::{
    checkpoint::{PendingDdl, StoredTable},
    tables::table_number,
    transaction::Transaction,
    verification::{self, TableEvent},
};
use dm_worker_db::failure::Failure;

use super::ApplyState;
use crate::shard_state::end_staging;

impl ApplyState<'_> {
    /// Obeys the pauses that the leader requests, and ends the others. A pause is confirmed once the table's earlier
    /// changes are applied.
    pub(crate) async fn follow_pauses(&mut self) -> Result<(), Failure> {
        if !self.catalog().merges_shards || self.is_loading {
            return Ok(());
        }

        let order = self.context.desired.borrow().as_ref().and_then(|desired| desired.shards.clone());
        // A withdrawn assignment stops the subtask. The pauses last until then.
        let Some(order) = order.filter(|order| order.pauses != self.shards.pauses) else { return Ok(()) };

        let tables = Vec::from_iter(self.shards.pauses.iter().chain(&order.pauses).map(paused_table));
        for table in &tables {
            self.drain_table(table_number(table)).await?;
        }

        let open = self.context.status.shard_ddl();
        if !self.shards.pauses.is_empty() {
            // The user's statement may have replaced a column by its staging column during the pause.
            Box::pin(self.follow_removed_staging_columns(open.as_ref())).await?;
        }

        // The empty change only discards what is cached about these tables, so that their writers are created again.
        self.tables.apply_ddl_to_tables(&tables, PendingDdl::default());
        self.shards.pauses.clone_from(&order.pauses);
        self.publish_shards(open)
    }

    /// Stops writing to the staging columns that the operator has dropped or renamed, and marks their tables as outdated.
    /// The table of the `open` statement is left to that statement's turn, because it may have promoted the column.
    pub(crate) async fn follow_removed_staging_columns(
        &mut self,
        open: Option<&ShardDdl>,
    ) -> Result<(), Failure> {
        let open = open.map(|ddl| TableName::new(&ddl.target_schema, &ddl.target_table));
        let catalog = self.catalog();
        let mut staged: BTreeMap<TableName, Vec<StoredTable>> = BTreeMap::new();
        for shard in catalog.names().filter_map(|name| catalog.get(name)) {
            if shard.merge.renamed.values().any(|name| is_staging_column(name))
                && let Some(target) = catalog.rules.target_of(&shard.name())?
                && open.as_ref() != Some(&target)
            {
                staged.entry(target).or_default().push(shard.clone());
            }
        }

        for (target, shards) in staged {
            let Some(model) = self.tables.servers.target.read_model(&target).await? else { continue };
            let mut risk = None;
            for mut shard in shards {
                for staging in shard.merge.renamed.clone().values() {
                    if let Some(column) = model.successor_of_staging_column(staging) {
                        end_staging(&mut shard, staging, column)?;
                        risk = Some(TableEvent::Risk(
                            target.clone(),
                            format!("column {staging} was removed manually"),
                        ));
                    }
                }
                self.tables.tracker.insert(shard);
            }

            if let Some(risk) = risk {
                let events = verification::begin_events(self.context, &[risk]).await?;
                verification::finish_events(&self.context.status, events);
                self.stage_changed_definitions().await;
            }
        }
        Ok(())
    }

    /// Waits while a transaction has rows for a paused table. Returns false if the subtask stops first.
    pub(crate) async fn wait_while_paused(&mut self, transaction: &Transaction) -> Result<bool, Failure> {
        self.follow_pauses().await?;
        if self.blocking_statement(transaction)?.is_none() {
            return Ok(true);
        }

        // The other source may in turn be paused for a statement of this source, so that statement must finish first.
        self.wait_for_concurrent_ddl().await?;
        self.flush().await?;

        let mut desired = self.context.desired.clone();
        let has_ended = loop {
            desired.mark_unchanged();
            self.follow_pauses().await?;
            let Some(ddl) = self.blocking_statement(transaction)? else { break true };
            self.context.status.sync.set_blocking_ddl(ddl);

            let changed = self.context.drain.run_until_cancelled(desired.changed()).await;
            if !matches!(changed, Some(Ok(()))) {
                self.context.drain.cancelled().await;
                break false;
            }
        };

        self.context.status.sync.clear_blocking_ddl();
        Ok(has_ended)
    }

    /// Returns the statement of another source for which the rows of a transaction must wait.
    fn blocking_statement(&self, transaction: &Transaction) -> Result<Option<&str>, Failure> {
        for pause in &self.shards.pauses {
            for map in transaction.events.table_maps() {
                let source = TableName::new(map.schema_lossy(), map.table_lossy());
                let target = self.catalog().rules.target_of(&source)?;
                if target.is_some_and(|target| target.folded() == paused_table(pause)) {
                    return Ok(Some(&pause.ddl));
                }
            }
        }
        Ok(None)
    }
}

fn paused_table(pause: &ShardPause) -> TableName {
    TableName::new(&pause.target_schema, &pause.target_table).folded()
}
