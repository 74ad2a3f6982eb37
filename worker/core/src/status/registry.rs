//! The statuses of all sources and subtasks, from which reports and metrics are built.
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::worker::{Authority, CutoverReport, Report, RowError, SourceReport, ValidatedTable};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::{mpsc, watch};

use super::{BinlogEndRequests, ChangeSignal, DefinitionCall, RelayStatus, SubtaskStatus};

/// How long an unbound source stays in the reports, so that the leader sees that it was released.
const RELEASED_SOURCE_RETENTION: Duration = Duration::from_secs(30);

/// The size limit for validation row errors in one report.
const MAX_ROW_ERROR_BYTES: usize = 256 << 10;
/// The size limit for validated tables in one report.
const MAX_TABLE_BYTES: usize = 512 << 10;

struct SubtaskEntry {
    status: Arc<SubtaskStatus>,
    /// The channel to the subtask's actor.
    calls: mpsc::Sender<DefinitionCall>,
}

/// The report on a cutover that this worker coordinates.
struct CutoverEntry {
    coordinator_epoch: u64,
    report: CutoverReport,
}

#[derive(Default)]
struct SourceEntry {
    epoch: u64,
    subtasks: BTreeMap<String, SubtaskEntry>,
    relay: Option<Arc<RelayStatus>>,
    binlog_end_requests: Option<Arc<BinlogEndRequests>>,
    /// The cutovers by task.
    cutovers: BTreeMap<String, CutoverEntry>,
    released_at: Option<Instant>,
}

impl SourceEntry {
    fn report(&self, source_id: &str) -> SourceReport {
        let error = self
            .subtasks
            .values()
            .find_map(|subtask| subtask.status.source_unreachable())
            .or_else(|| self.relay.as_ref()?.source_unreachable());
        // The step of a deposed coordinator must not pass for its successor's, so only this epoch's cutovers are
        // reported.
        let cutovers = self.cutovers.values().filter(|cutover| cutover.coordinator_epoch == self.epoch);

        SourceReport {
            source_id: source_id.to_owned(),
            epoch: self.epoch,
            error,
            subtasks: self.subtasks.values().map(|subtask| subtask.status.report()).collect(),
            relay: self.relay.as_ref().and_then(|relay| relay.report()),
            cutovers: cutovers.map(|cutover| cutover.report.clone()).collect(),
            end: self.binlog_end_requests.as_ref().map(|requests| requests.report()),
        }
    }
}

#[derive(Default)]
struct Inner {
    obeyed: Option<Authority>,
    leaving: bool,
    sources: BTreeMap<String, SourceEntry>,
}

/// The statuses of this process. Every change triggers a report to the leader.
#[derive(Default)]
pub struct StatusRegistry {
    inner: Mutex<Inner>,
    /// Each running check holds a clone.
    running_checks: Arc<()>,
    changes: ChangeSignal,
}

impl StatusRegistry {
    /// Returns a receiver that wakes on every change.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Returns the signal through which a status announces its changes.
    pub fn changes(&self) -> ChangeSignal {
        self.changes.clone()
    }

    /// Makes the leader wait for a check, for as long as the returned value exists.
    pub fn announce_check(&self) -> Arc<()> {
        Arc::clone(&self.running_checks)
    }

    /// Triggers a status report to the leader.
    pub fn notify(&self) {
        self.changes.notify();
    }

    /// Records the authority of the last applied assignment.
    pub fn set_applied_authority(&self, authority: Authority) {
        self.update_and_notify(|inner| inner.obeyed = Some(authority));
    }

    /// Makes reports announce that the process is exiting.
    pub fn set_leaving(&self) {
        self.update_and_notify(|inner| inner.leaving = true);
    }

    /// Records that the source is bound to this worker in `epoch`.
    pub fn set_source(&self, source_id: &str, epoch: u64) {
        // Every reconciliation calls this, so notify only after a real change.
        let mut inner = self.lock();
        let entry = inner.sources.entry(source_id.to_owned()).or_default();
        let same = entry.epoch == epoch && entry.released_at.is_none();
        if !same {
            entry.epoch = epoch;
            entry.released_at = None;
            drop(inner);
            self.notify();
        }
    }

    /// Registers a subtask's status and the channel for its table definition requests.
    pub fn add_subtask(
        &self,
        source_id: &str,
        status: Arc<SubtaskStatus>,
        calls: mpsc::Sender<DefinitionCall>,
    ) {
        let task = status.task().to_owned();
        let entry = SubtaskEntry { status, calls };
        self.update_and_notify(|inner| {
            inner.sources.entry(source_id.to_owned()).or_default().subtasks.insert(task, entry);
        });
    }

    pub fn add_relay(&self, source_id: &str, status: Arc<RelayStatus>) {
        self.update_and_notify(|inner| {
            inner.sources.entry(source_id.to_owned()).or_default().relay = Some(status);
        });
    }

    pub fn add_binlog_end_requests(&self, source_id: &str, requests: Arc<BinlogEndRequests>) {
        self.update_and_notify(|inner| {
            inner.sources.entry(source_id.to_owned()).or_default().binlog_end_requests = Some(requests);
        });
    }

    /// Replaces the report on a cutover that this worker coordinates in `epoch`.
    pub fn set_cutover(&self, source_id: &str, epoch: u64, report: CutoverReport) {
        self.update_and_notify(|inner| {
            if let Some(entry) = inner.sources.get_mut(source_id) {
                entry.cutovers.insert(report.task.clone(), CutoverEntry { coordinator_epoch: epoch, report });
            }
        });
    }

    pub fn remove_cutover(&self, source_id: &str, task: &str) {
        self.update_and_notify(|inner| {
            if let Some(entry) = inner.sources.get_mut(source_id) {
                entry.cutovers.remove(task);
            }
        });
    }

    /// Returns the handle for requesting polls of a bound source's binlog position.
    pub fn binlog_end_requests(&self, source_id: &str) -> Option<Arc<BinlogEndRequests>> {
        self.lock().sources.get(source_id)?.binlog_end_requests.clone()
    }

    /// Returns the relay log status of a bound source.
    pub fn relay(&self, source_id: &str) -> Option<Arc<RelayStatus>> {
        self.lock().sources.get(source_id)?.relay.clone()
    }

    /// Returns the ids of the bound and the recently released sources.
    pub fn sources(&self) -> Vec<String> {
        self.lock().sources.keys().cloned().collect()
    }

    /// Returns the statuses of the source's subtasks.
    pub fn subtasks(&self, source_id: &str) -> Vec<Arc<SubtaskStatus>> {
        let inner = self.lock();
        let subtasks = inner.sources.get(source_id).into_iter().flat_map(|e| e.subtasks.values());
        subtasks.map(|subtask| Arc::clone(&subtask.status)).collect()
    }

    /// Returns the channel for a subtask's table definition requests.
    pub fn definition_calls(&self, source_id: &str, task: &str) -> Option<mpsc::Sender<DefinitionCall>> {
        Some(self.lock().sources.get(source_id)?.subtasks.get(task)?.calls.clone())
    }

    pub fn remove_subtask(&self, source_id: &str, task: &str) {
        self.update_and_notify(|inner| {
            if let Some(entry) = inner.sources.get_mut(source_id) {
                entry.subtasks.remove(task);
            }
        });
    }

    /// Removes the statuses of the source's previous binding.
    pub fn forget_source(&self, source_id: &str) {
        self.update_and_notify(|inner| {
            inner.sources.remove(source_id);
        });
    }

    /// Records that the source is unbound and all its actors have exited.
    pub fn release_source(&self, source_id: &str) {
        self.update_and_notify(|inner| {
            if let Some(entry) = inner.sources.get_mut(source_id) {
                entry.released_at = Some(Instant::now());
            }
        });
    }

    /// Returns whether any subtask is running a load or a dump.
    pub fn is_loading(&self) -> bool {
        let inner = self.lock();
        inner.sources.values().flat_map(|e| e.subtasks.values()).any(|s| s.status.is_loading())
    }

    /// Builds the complete report for the leader, and drops sources that were released long enough ago.
    pub fn report(&self) -> Report {
        let mut inner = self.lock();
        inner.sources.retain(|_, e| e.released_at.is_none_or(|at| at.elapsed() < RELEASED_SOURCE_RETENTION));

        let mut report = Report {
            obeyed: inner.obeyed.clone(),
            leaving: inner.leaving,
            runs_checks: Arc::strong_count(&self.running_checks) > 1,
            disk: None,
            storage_error: String::new(),
            sources: inner.sources.iter().map(|(source_id, entry)| entry.report(source_id)).collect(),
        };
        truncate_validation_details(&mut report);
        report
    }

    fn update_and_notify(&self, update: impl FnOnce(&mut Inner)) {
        update(&mut self.lock());
        self.notify();
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

/// Truncates the validation's table and row lists, so that they cannot make the report too large to deliver.
fn truncate_validation_details(report: &mut Report) {
    let mut table_budget = MAX_TABLE_BYTES;
    let mut row_budget = MAX_ROW_ERROR_BYTES;

    let subtasks = report.sources.iter_mut().flat_map(|s| &mut s.subtasks);
    for validation in subtasks.filter_map(|s| s.validation.as_mut()) {
        // Tables with a message are sorted first, so they are kept.
        let size = |table: &ValidatedTable| 4 + table.encoded_len();
        let kept = count_fitting(validation.tables.iter().map(size), &mut table_budget);
        validation.tables.truncate(kept);

        // Keep the newest row errors.
        let size = |e: &RowError| 64 + e.source_data.len() + e.target_data.len() + 2 * e.source.len();
        let kept = count_fitting(validation.rows.iter().rev().map(size), &mut row_budget);
        validation.rows.drain(..validation.rows.len() - kept);
    }
}

/// Returns how many leading `sizes` fit into `budget`, and deducts them. A size that does not fit exhausts
/// the budget.
fn count_fitting(sizes: impl Iterator<Item = usize>, budget: &mut usize) -> usize {
    let mut count = 0;
    for size in sizes {
        if size > *budget {
            *budget = 0;
            break;
        }
        *budget -= size;
        count += 1;
    }
    count
}
