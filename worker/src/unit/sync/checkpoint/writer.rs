//! Writes the checkpoint each second, always with table definitions that fit the executed set.
use std::{sync::Arc, time::Duration};

use dm_schema::TableName;
use dm_target::CheckpointUpdate;
use prometheus::Histogram;
use tokio::{
    sync::Mutex,
    time::{Instant, MissedTickBehavior},
};

use super::{dm_row::DmRow, latest_proof::LatestProof};
use crate::{
    checkpoint::stored::StoredTables,
    failure::Failure,
    tables::{at_target::AtTarget, other_sources::listed},
    unit::{sync::target::Target, validate::SyncLink},
};

/// How often the executed set is merged into the checkpoint row.
const EVERY: Duration = Duration::from_secs(1);
/// How often progress and metrics are brought up to date: a person reads from them that a backlog has ended.
const OBSERVE_EVERY: Duration = Duration::from_millis(100);

#[derive(Default)]
struct State {
    /// As of the last checkpoint.
    at_target: AtTarget,
    definitions: Option<StoredTables>,
    identity: Option<String>,
    tables: Option<Vec<u8>>,
}

/// What the next checkpoint has to store. The lock is held while it is written, so that an older text never follows a
/// newer one.
pub struct CheckpointWriter<'a> {
    target: Target<'a>,
    state: Mutex<State>,
    /// That the source still has what was read.
    pub proof: LatestProof,
    /// Gives DM's form of it.
    pub dm: DmRow,
    /// Of the rows.
    pub validation: Arc<SyncLink>,
}

impl<'a> CheckpointWriter<'a> {
    pub fn new(target: Target<'a>) -> Self {
        Self {
            target,
            state: Mutex::default(),
            proof: LatestProof::default(),
            dm: DmRow::default(),
            validation: Arc::default(),
        }
    }

    /// Told before anything is to be stored.
    pub async fn begin(&self, at_target: AtTarget) {
        self.state.lock().await.at_target = at_target;
    }

    /// What differs from the last ones is stored with the next checkpoint.
    pub async fn store_definitions(&self, definitions: StoredTables) {
        self.state.lock().await.definitions = Some(definitions);
    }

    /// Stored with the next checkpoint.
    pub async fn set_identity(&self, identity: String) {
        self.state.lock().await.identity = Some(identity);
    }

    /// Names tables of the source for its other readers, see [`listed`]; stored with the next checkpoint.
    pub async fn store_listed<'n>(&self, names: impl Iterator<Item = &'n TableName>) {
        self.state.lock().await.tables = Some(listed(names, self.target.max_packet()));
    }

    /// Writes now.
    pub async fn write(&self) -> Result<(), Failure> {
        let mut state = self.state.lock().await;
        // Never ahead of the executed set that is written with it.
        let low = self.target.low();
        let proof = self.proof.applied(&low).map(|proof| self.dm.settle(proof, &low));
        let (validated, count) = self.validation.take();
        let mut beside = self.dm.statements(&self.target.low(), &self.target.executed());
        beside.extend(validated);
        let changes = state.at_target.changes(state.definitions.as_ref(), self.target.max_packet());
        let mut update = CheckpointUpdate {
            source_identity: state.identity.clone(),
            position_proof: proof.map(|p| p.to_text()),
            tables: state.tables.clone(),
            // Neither is this; sets grow meanwhile.
            beside,
            ..CheckpointUpdate::default()
        };
        changes.fill(&mut update);
        self.target.checkpoint(update).await?;
        self.validation.sent(count);
        state.at_target.written(changes);
        (state.definitions, state.identity, state.tables) = (None, None, None);
        Ok(())
    }

    /// Waits until nothing is being written. While this is held, `run` may be dropped: a write that is cut in the middle
    /// costs the self.target.
    pub async fn pause(&self) -> impl Drop + '_ {
        self.state.lock().await
    }

    /// Writes for ever; gives the error that ends it.
    pub async fn run(&self, intervals: &Histogram, mut observe: impl FnMut()) -> Failure {
        let mut ticks = tokio::time::interval(EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut looks = tokio::time::interval(OBSERVE_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut written = None;
        loop {
            tokio::select! {
                _ = looks.tick() => observe(),
                _ = ticks.tick() => {
                    if let Err(error) = self.write().await {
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
