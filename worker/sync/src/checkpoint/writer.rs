//! Writes the checkpoint each second, always with table definitions that fit the executed set.
use std::{sync::Arc, time::Duration};

use dm_schema::TableName;
use dm_target::{CheckpointUpdate, DdlStep};
use dm_worker_core::{
    checkpoint::StoredTables,
    tables::{PersistedDefinitions, encode_listed_tables},
};
use dm_worker_db::{failure::Failure, server::ServerInfo, source::SourceFingerprint};
use prometheus::Histogram;
use tokio::{
    sync::Mutex,
    time::{Instant, MissedTickBehavior},
};

use super::{
    applied_positions::AppliedPositions, echoes::EchoTracker, latest_fingerprint::LatestFingerprint,
};
use crate::{target::SyncTarget, validate::SyncLink};

/// How often the executed set is merged into the checkpoint row.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// How often progress and metrics are refreshed. Users watch them to see when a backlog has cleared.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
struct PendingCheckpoint {
    /// The definitions as of the last checkpoint.
    persisted: PersistedDefinitions,
    definitions: Option<StoredTables>,
    identity: Option<String>,
    tables: Option<Vec<u8>>,
}

/// Collects and writes the contents of the next checkpoint. The lock is held during a write, so that older
/// contents never overwrite newer ones.
pub(crate) struct CheckpointWriter<'a> {
    target: SyncTarget<'a>,
    state: Mutex<PendingCheckpoint>,
    pub fingerprint: LatestFingerprint,
    pub positions: AppliedPositions,
    /// The validator's statements, which are committed with the checkpoint.
    pub validation: Arc<SyncLink>,
    pub echoes: parking_lot::Mutex<EchoTracker>,
    /// The source's earlier identities, which each fingerprint passes on.
    previous_ids: Vec<String>,
}

impl<'a> CheckpointWriter<'a> {
    pub(crate) fn new(target: SyncTarget<'a>, source: &ServerInfo) -> Self {
        Self {
            target,
            state: Mutex::default(),
            fingerprint: LatestFingerprint::default(),
            positions: AppliedPositions::default(),
            validation: Arc::default(),
            echoes: parking_lot::Mutex::default(),
            previous_ids: source.previous_ids().to_vec(),
        }
    }

    /// Sets the definitions that the meta schema already has. Call this before anything is stored.
    pub(crate) async fn initialise(&self, persisted: PersistedDefinitions) {
        self.state.lock().await.persisted = persisted;
    }

    /// Queues table definitions for the next checkpoint, which writes those that have changed.
    pub(crate) async fn store_definitions(&self, definitions: StoredTables) {
        self.state.lock().await.definitions = Some(definitions);
    }

    /// Queues the identity of the source server for the next checkpoint.
    pub(crate) async fn set_identity(&self, identity: String) {
        self.state.lock().await.identity = Some(identity);
    }

    /// Queues the list of this source's tables, which the task's other sources read, for the next checkpoint.
    pub(crate) async fn store_listed<'n>(&self, names: impl Iterator<Item = &'n TableName>) {
        self.state.lock().await.tables = Some(encode_listed_tables(names, self.target.max_packet()));
    }

    /// Writes a checkpoint immediately, with everything that is queued.
    pub(crate) async fn write(&self) -> Result<(), Failure> {
        self.write_before(None).await
    }

    /// Works like [`Self::write`]. The same commit may store the intent of `next_step`, which must then run next.
    pub(crate) async fn write_before(&self, next_step: Option<&DdlStep>) -> Result<(), Failure> {
        let mut state = self.state.lock().await;

        // Read the set first, so that the fingerprint is never ahead of the executed set that is written with
        // it.
        let low = self.target.low_watermark();
        let fingerprint = self
            .fingerprint
            .take_update(&low)
            .map(|fingerprint| self.positions.mark_if_contiguous(fingerprint, &low));
        let executed = self.target.executed();
        let (validation_statements, validation_count) = self.validation.take_batch();
        let mut extra_statements =
            self.positions.dm_row_statements(&self.target.low_watermark(), &self.target.executed());
        extra_statements.extend(validation_statements);

        let changes = state.persisted.changes_to(state.definitions.as_ref(), self.target.max_packet());
        let mut update = CheckpointUpdate {
            source_identity: state.identity.clone(),
            source_fingerprint: fingerprint.map(|fingerprint| self.fingerprint_text(fingerprint)),
            tables: state.tables.clone(),
            // DM's row is not ahead of the written executed set either, because the sets only grow.
            extra_statements,
            ..CheckpointUpdate::default()
        };
        changes.add_to(&mut update);
        self.target.write_checkpoint(update, next_step).await?;

        self.validation.mark_committed(validation_count);
        state.persisted.mark_written(changes);
        state.definitions = None;
        state.identity = None;
        state.tables = None;
        self.echoes.lock().record_checkpoint(&executed);
        Ok(())
    }

    /// Serialises a fingerprint of the current source server.
    pub(crate) fn fingerprint_text(&self, fingerprint: SourceFingerprint) -> String {
        SourceFingerprint { previous_ids: self.previous_ids.clone(), ..fingerprint }.to_text()
    }

    /// Returns whether a checkpoint would only record the earlier checkpoints that the binlog has returned.
    async fn has_only_echoes(&self) -> bool {
        let state = self.state.lock().await;
        let has_queued = state.definitions.is_some() || state.identity.is_some() || state.tables.is_some();
        !has_queued && !self.validation.has_statements() && self.echoes.lock().has_only_echoes()
    }

    /// Waits for a running write, and blocks further writes. Drop [`Self::run`] only while holding the
    /// returned guard, because an interrupted write loses the attachment to the target.
    pub(crate) async fn pause(&self) -> impl Drop + '_ {
        self.state.lock().await
    }

    /// Writes checkpoints and calls `observe` periodically until a write fails, and returns that failure.
    /// Records the time between checkpoints in `intervals`.
    pub(crate) async fn run(&self, intervals: &Histogram, mut observe: impl FnMut()) -> Failure {
        let mut ticks = tokio::time::interval(CHECKPOINT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut progress_ticks = tokio::time::interval(PROGRESS_INTERVAL);
        progress_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut written = None;
        loop {
            tokio::select! {
                _ = progress_ticks.tick() => observe(),
                _ = ticks.tick() => {
                    if !self.has_only_echoes().await && let Err(error) = self.write().await {
                        return error;
                    }
                    if let Some(before) = written.replace(Instant::now()) {
                        intervals.observe(before.elapsed().as_secs_f64());
                    }
                }
            }
        }
    }
}
