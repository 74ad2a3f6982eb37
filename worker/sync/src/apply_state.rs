//! The state that row changes and DDL share: the open batch and the table definitions.
mod pauses;

use std::collections::BTreeSet;

use dm_proto::worker::ShardDdl;
use dm_schema::TableName;
use dm_target::DdlStep;
use dm_worker_core::{
    checkpoint::{PendingDdl, StoredTable},
    context::SubtaskContext,
    status::StreamWait,
    tables::{Alteration, SchemaTracker, TableRegistry},
    target_server::OnlineLog,
    verification::{self, PendingEvents, TableEvent},
};
use dm_worker_db::failure::Failure;

use super::{
    checkpoint::writer::CheckpointWriter, rows::batcher::Batcher, shard_report::ShardReporter,
    target::SyncTarget,
};
use crate::pending_operators::is_operator_step;

/// A running DDL statement's changes to target tables, and its effects on their verification state.
struct RunningTableEvents {
    events: Vec<TableEvent>,
    effects: PendingEvents,
}

/// Owns the open batch and the table definitions of one attempt, and passes changed definitions on to the
/// checkpoint and the masters.
pub(crate) struct ApplyState<'a> {
    context: &'a SubtaskContext,
    target: SyncTarget<'a>,
    checkpoint: &'a CheckpointWriter<'a>,
    tables: TableRegistry,
    batcher: Batcher<'a>,
    shards: ShardReporter<'a>,
    table_events: Option<RunningTableEvents>,
    /// The target tables whose definitions are recorded after the running DDL statement.
    alteration: Alteration,
    /// Whether a load is running. A load writes without regard to the stream, so the stream confirms no pause during
    /// it.
    pub is_loading: bool,
    /// The changes that the tables of the concurrent DDL statement may still receive.
    pub online_log: OnlineLog,
}

impl<'a> ApplyState<'a> {
    pub(crate) fn new(
        context: &'a SubtaskContext,
        target: SyncTarget<'a>,
        checkpoint: &'a CheckpointWriter<'a>,
        tables: TableRegistry,
        batcher: Batcher<'a>,
    ) -> Self {
        Self {
            context,
            target,
            checkpoint,
            tables,
            batcher,
            shards: ShardReporter::new(context, target),
            table_events: None,
            alteration: Alteration::default(),
            is_loading: false,
            online_log: OnlineLog::default(),
        }
    }

    pub(crate) fn target(&self) -> SyncTarget<'a> {
        self.target
    }

    /// Returns the source's table definitions at the current binlog position, with the task's rules.
    pub(crate) fn catalog(&self) -> &SchemaTracker {
        &self.tables.tracker
    }

    pub(crate) fn tables_mut(&mut self) -> &mut TableRegistry {
        &mut self.tables
    }

    pub(crate) fn into_tables(self) -> TableRegistry {
        self.tables
    }

    pub(crate) fn batcher_mut(&mut self) -> &mut Batcher<'a> {
        &mut self.batcher
    }

    /// Returns whether transactions have been collected but not yet submitted to the target.
    pub(crate) fn has_open_batch(&self) -> bool {
        !self.batcher.is_empty()
    }

    /// Submits the open batch to the target without waiting for its commit.
    pub(crate) async fn flush(&mut self) -> Result<(), Failure> {
        self.batcher.flush().await
    }

    /// Submits the open batch and waits until the target has applied every batch.
    pub(crate) async fn drain(&mut self) -> Result<(), Failure> {
        self.batcher.flush().await?;
        let _wait = if self.has_concurrent_ddl() { Some(self.begin_ddl_wait()) } else { None };
        self.target.drain().await
    }

    fn begin_ddl_wait(&self) -> StreamWait<'a> {
        self.target.begin_ddl_wait(&self.context.status.sync.progress().blocking_ddl)
    }

    /// Submits the open batch and waits until the target has applied every change to one table.
    pub(crate) async fn drain_table(&mut self, table_id: u64) -> Result<(), Failure> {
        self.batcher.flush().await?;
        self.target.drain_tables(&[table_id]).await
    }

    /// Returns whether a concurrent DDL statement has started whose new definitions are not in effect yet.
    pub(crate) fn has_concurrent_ddl(&self) -> bool {
        self.tables.has_running_ddl()
    }

    /// Waits for the concurrent DDL statement, if there is one, and puts its new definitions into effect. The open
    /// batch is submitted first, so that it does not have to wait.
    pub(crate) async fn wait_for_concurrent_ddl(&mut self) -> Result<(), Failure> {
        if self.has_concurrent_ddl() {
            self.batcher.flush().await?;
            let _wait = self.begin_ddl_wait();
            self.target.wait_for_ddl().await?;
            self.poll_concurrent_ddl().await?;
        }
        Ok(())
    }

    /// Works like [`Self::wait_for_concurrent_ddl`] before the next DDL statement is planned, so that both statements can
    /// share a commit.
    pub(crate) async fn wait_for_previous_ddl(&mut self) -> Result<(), Failure> {
        if self.has_concurrent_ddl() && self.may_share_ddl_commits() {
            self.batcher.flush().await?;
            let _wait = self.begin_ddl_wait();
            self.target.wait_for_previous_ddl().await?;
        }
        self.wait_for_concurrent_ddl().await
    }

    /// Returns whether nobody else relies on the moment at which the records of DDL are committed, as other sources,
    /// other shards and a load do.
    pub(crate) fn may_share_ddl_commits(&self) -> bool {
        self.catalog().others.is_empty() && !self.catalog().merges_shards && !self.is_loading
    }

    /// Puts the new definitions of the concurrent DDL statement into effect if the target has finished it.
    pub(crate) async fn poll_concurrent_ddl(&mut self) -> Result<(), Failure> {
        if !self.has_concurrent_ddl() || self.target.is_ddl_running() {
            return Ok(());
        }

        self.tables.end_ddl();
        self.context.status.sync.clear_blocking_ddl();
        self.finish_ddl().await
    }

    /// Writes a checkpoint with the definitions from before and after a DDL statement. After a crash, the executed
    /// set decides which of the two are valid.
    pub(crate) async fn record_ddl_intent(&mut self, pending: &PendingDdl) -> Result<(), Failure> {
        self.stage_pending_definitions(pending).await;
        self.checkpoint.write().await
    }

    /// Queues the definitions of [`Self::record_ddl_intent`] for the next checkpoint.
    pub(crate) async fn stage_pending_definitions(&mut self, pending: &PendingDdl) {
        let mut stored = self.tables.to_stored();
        stored.pending = Some(pending.clone());
        self.checkpoint.store_definitions(stored).await;
    }

    /// Marks the changes that others have made to the tables of `steps`, before the steps hide them.
    pub(crate) async fn begin_alteration(&mut self, steps: &[DdlStep]) -> Result<(), Failure> {
        // The result of an operator's statement is the user's work. It is not recorded as the worker's, so that the
        // next comparison marks it.
        if steps.iter().any(|step| is_operator_step(step.ordinal)) {
            return Ok(());
        }

        let objects = steps.iter().flat_map(|step| &step.objects);
        let names = objects.filter_map(|object| Some(TableName::new(&object.schema, object.table.as_ref()?)));

        let mut tables = Vec::new();
        for target in BTreeSet::from_iter(names) {
            let source = if self.needs_source_definition(&target) {
                find_source_of(&self.tables.tracker, &target)
            } else {
                None
            };
            tables.push((target, source));
        }

        self.alteration = Box::pin(Alteration::begin(self.context, &tables)).await?;
        for step in steps {
            self.alteration.add_statement(&String::from_utf8_lossy(&step.sql));
        }
        Ok(())
    }

    fn needs_source_definition(&self, target: &TableName) -> bool {
        self.context.status.verification.read(|ledger| {
            ledger.heals && (!ledger.has_definition(target) || ledger.has_interrupted_alteration(target))
        })
    }

    /// Records the definitions that the steps of [`Self::begin_alteration`] have left.
    pub(crate) async fn finish_alteration(&mut self) -> Result<(), Failure> {
        Box::pin(std::mem::take(&mut self.alteration).finish(self.context)).await
    }

    /// Stores what the next DDL statement does to the rows of target tables. [`Self::finish_ddl`] completes the record.
    pub(crate) async fn begin_table_events(&mut self, events: &[TableEvent]) -> Result<(), Failure> {
        if !events.is_empty() {
            let effects = verification::begin_events(self.context, events).await?;
            self.table_events = Some(RunningTableEvents { events: events.to_vec(), effects });
        }
        Ok(())
    }

    /// Stages the definitions after a DDL statement for the next checkpoint, and reports the statement as
    /// finished, so that other shards may run their DDL.
    pub(crate) async fn finish_ddl(&mut self) -> Result<(), Failure> {
        if let Some(RunningTableEvents { events, effects }) = self.table_events.take() {
            verification::finish_events(&self.context.status, effects);
            self.tables.forget_removed_targets(&events);
        }

        // Each table that has had rows has a definition, until the source drops or renames it. So the metrics of the
        // tables without a definition are removed.
        let exists = |table: &TableName| self.tables.tracker.get(table).is_some();
        self.context.process.metrics.sync.retain_tables(&self.context.task, &self.context.source_id, exists);

        if self.tables.servers.lacks_select {
            // A task without SELECT on the source lists the target's tables instead. They show the statement's result
            // only at this point, so they are listed again.
            verification::request_table_list(&self.context.status);
        }

        self.finish_alteration().await?;
        self.stage_changed_definitions().await;
        self.publish_shards(None)
    }

    /// Adds the table list and the definitions to the next checkpoint if they have changed. Returns whether the
    /// definitions have changed.
    pub(crate) async fn stage_changed_definitions(&mut self) -> bool {
        self.stage_changed_table_list().await;
        let Some(definitions) = self.tables.take_changed() else { return false };
        self.checkpoint.store_definitions(definitions).await;
        true
    }

    /// Adds the table list, which the task's other sources read, to the next checkpoint if it has changed.
    pub(crate) async fn stage_changed_table_list(&mut self) {
        if let Some(names) = self.tables.tracker.listed.take_changed() {
            self.checkpoint.store_listed(names).await;
        }
    }

    /// Reports this source's shards to the masters, with the DDL statement that blocks the stream, if any.
    pub(crate) fn publish_shards(&mut self, ddl: Option<ShardDdl>) -> Result<(), Failure> {
        self.shards.publish(&self.tables.tracker, ddl)
    }

    /// Reports the shards again once the stream has reached the position at which their definitions were read.
    pub(crate) fn refresh_shard_report(&mut self) -> Result<(), Failure> {
        if !self.shards.is_outdated() || self.has_concurrent_ddl() {
            return Ok(());
        }
        self.publish_shards(self.context.status.shard_ddl())
    }
}

/// Returns the definition of a source table that is routed to `target`.
fn find_source_of<'c>(catalog: &'c SchemaTracker, target: &TableName) -> Option<&'c StoredTable> {
    let is_routed_here =
        |name: &&TableName| matches!(catalog.rules.target_of(name), Ok(Some(to)) if to == *target);

    // Searching the routes of all tables is slow, so the table of the same name, which is usually right, is tried
    // first.
    let name = [target].into_iter().chain(catalog.names()).find(is_routed_here)?;
    catalog.get(name)
}
