//! The observed state of a source's relay log.
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use dm_binlog::BinlogPosition;
use dm_proto::worker::{ProcessError, RelayReport, Stage};
use dm_relay::{RelayAvailability, RelayLog};
use dm_worker_db::failure::Failure;
use parking_lot::{Mutex, MutexGuard};

use super::ChangeSignal;

#[derive(Default)]
struct State {
    stage: Stage,
    resume_serial: u64,
    errors: Vec<ProcessError>,
    log: Option<Arc<RelayLog>>,
    gtids: String,
    /// The source's binlog position at the last poll.
    source: BinlogPosition,
    source_gtids: String,
}

/// Shared between the relay unit, the subtasks that read what it writes, and the reports.
pub struct RelayStatus {
    state: Mutex<State>,
    /// The number of heartbeats, which the source sends when it has no events.
    heartbeats: AtomicU64,
    changes: ChangeSignal,
}

impl RelayStatus {
    pub fn new(changes: ChangeSignal) -> Self {
        Self { state: Mutex::default(), heartbeats: AtomicU64::new(0), changes }
    }

    /// Returns the relay log if it has been opened.
    pub fn log(&self) -> Option<Arc<RelayLog>> {
        self.lock().log.clone()
    }

    /// Waits until the relay log's directory is open. The caller must apply a timeout.
    pub async fn wait_for_log(&self) -> Arc<RelayLog> {
        const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(50);
        loop {
            if let Some(log) = self.log() {
                return log;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub fn set_log(&self, log: Option<Arc<RelayLog>>) {
        self.lock().log = log;
    }

    /// Sets the stage and the last error, and triggers a report to the leader if anything changed.
    pub fn set_stage(&self, stage: Stage, resume_serial: u64, failure: Option<&Failure>) {
        let errors: Vec<ProcessError> = failure.iter().map(|f| (&f.error).into()).collect();

        let mut state = self.lock();
        let same = state.stage == stage && state.resume_serial == resume_serial && state.errors == errors;
        state.stage = stage;
        state.resume_serial = resume_serial;
        state.errors = errors;
        drop(state);

        if !same {
            self.changes.notify();
        }
    }

    /// Returns the connection error while the source is unreachable and tasks read what the relay log already
    /// has.
    pub fn source_unreachable(&self) -> Option<ProcessError> {
        let state = self.lock();
        let unreachable = state
            .log
            .as_ref()
            .is_some_and(|log| log.head().availability == RelayAvailability::SourceUnreachable);
        if unreachable { state.errors.first().cloned() } else { None }
    }

    pub fn count_heartbeat(&self) {
        self.heartbeats.fetch_add(1, Ordering::Relaxed);
    }

    pub fn heartbeats(&self) -> u64 {
        self.heartbeats.load(Ordering::Relaxed)
    }

    /// Records the GTID set that has been written to the relay log.
    pub fn set_gtids(&self, gtids: String) {
        self.lock().gtids = gtids;
    }

    /// Records the source's current binlog position and GTID set.
    pub fn set_source(&self, end: BinlogPosition, gtids: String) {
        let mut state = self.lock();
        state.source = end;
        state.source_gtids = gtids;
    }

    /// Returns the position up to which the relay log is durable.
    pub fn position(&self) -> BinlogPosition {
        let head = self.log().map(|log| log.head()).unwrap_or_default();
        head.end
    }

    /// Returns the relay log's report, or `None` if it is disabled.
    pub fn report(&self) -> Option<RelayReport> {
        let position = self.position();
        let state = self.lock();
        if matches!(state.stage, Stage::Invalid | Stage::Stopped) {
            return None;
        }

        let folder = state.log.as_ref().map(|log| log.head().subdir).unwrap_or_default();
        Some(RelayReport {
            stage: state.stage.into(),
            errors: state.errors.clone(),
            source_binlog: state.source.text(),
            source_binlog_gtid: state.source_gtids.clone(),
            folder,
            relay_binlog: position.text(),
            relay_binlog_gtid: state.gtids.clone(),
            // The source's position is unknown before the first poll.
            caught_up: !state.source.file.is_empty() && position.has_reached(&state.source),
            resume_serial: state.resume_serial,
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
