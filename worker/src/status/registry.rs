//! All statuses of this process. Reports to the leader and metrics are made from them.
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::worker::{Authority, Report, RowError, SourceReport, ValidatedTable};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::{mpsc, watch};

use super::{BinlogEndQuestions, ChangeSignal, DefinitionCall, RelayStatus, SubtaskStatus};

/// A source that is no longer ours stays in the reports for this long, so that the leader sees it released.
const KEEP_RELEASED: Duration = Duration::from_secs(30);

/// What one report may hold of rows that differ between source and target.
const ROW_ERROR_BYTES: usize = 256 << 10;
/// And of tables that are validated.
const TABLE_BYTES: usize = 512 << 10;

struct SubtaskEntry {
    status: Arc<SubtaskStatus>,
    /// To the subtask's actor.
    calls: mpsc::Sender<DefinitionCall>,
}

#[derive(Default)]
struct SourceEntry {
    epoch: u64,
    subtasks: BTreeMap<String, SubtaskEntry>,
    relay: Option<Arc<RelayStatus>>,
    questions: Option<Arc<BinlogEndQuestions>>,
    released_at: Option<Instant>,
}

#[derive(Default)]
struct Inner {
    obeyed: Option<Authority>,
    leaving: bool,
    sources: BTreeMap<String, SourceEntry>,
}

/// Every change wakes the sessions.
#[derive(Default)]
pub struct Statuses {
    inner: Mutex<Inner>,
    changes: ChangeSignal,
}

impl Statuses {
    /// Wakes on every change.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// What a status tells of its changes.
    pub fn changes(&self) -> ChangeSignal {
        self.changes.clone()
    }

    /// There is something new to report.
    pub fn notify(&self) {
        self.changes.notify();
    }

    pub fn set_obeyed(&self, authority: Authority) {
        self.change(|inner| inner.obeyed = Some(authority));
    }

    pub fn set_leaving(&self) {
        self.change(|inner| inner.leaving = true);
    }

    pub fn set_source(&self, source_id: &str, epoch: u64) {
        // Called at every look at the assignment: only a difference is a change.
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

    /// A subtask, and where its actor takes requests for table definitions.
    pub fn add_subtask(
        &self,
        source_id: &str,
        status: Arc<SubtaskStatus>,
        calls: mpsc::Sender<DefinitionCall>,
    ) {
        let (task, entry) = (status.task().to_owned(), SubtaskEntry { status, calls });
        self.change(|inner| {
            inner.sources.entry(source_id.to_owned()).or_default().subtasks.insert(task, entry);
        });
    }

    pub fn add_relay(&self, source_id: &str, status: Arc<RelayStatus>) {
        self.change(|inner| {
            inner.sources.entry(source_id.to_owned()).or_default().relay = Some(status);
        });
    }

    pub fn add_questions(&self, source_id: &str, questions: Arc<BinlogEndQuestions>) {
        self.change(|inner| {
            inner.sources.entry(source_id.to_owned()).or_default().questions = Some(questions);
        });
    }

    /// Where to ask a source that is bound here for the end of its binlog.
    pub fn questions(&self, source_id: &str) -> Option<Arc<BinlogEndQuestions>> {
        self.lock().sources.get(source_id)?.questions.clone()
    }

    /// The relay log of a source that is bound here.
    pub fn relay(&self, source_id: &str) -> Option<Arc<RelayStatus>> {
        self.lock().sources.get(source_id)?.relay.clone()
    }

    /// Sources that are bound here.
    pub fn sources(&self) -> Vec<String> {
        self.lock().sources.keys().cloned().collect()
    }

    /// Those of all subtasks of a source here.
    pub fn subtasks(&self, source_id: &str) -> Vec<Arc<SubtaskStatus>> {
        let inner = self.lock();
        let subtasks = inner.sources.get(source_id).into_iter().flat_map(|e| e.subtasks.values());
        subtasks.map(|subtask| Arc::clone(&subtask.status)).collect()
    }

    /// Where a subtask's actor takes requests for table definitions.
    pub fn definition_calls(&self, source_id: &str, task: &str) -> Option<mpsc::Sender<DefinitionCall>> {
        Some(self.lock().sources.get(source_id)?.subtasks.get(task)?.calls.clone())
    }

    pub fn remove_subtask(&self, source_id: &str, task: &str) {
        self.change(|inner| {
            if let Some(entry) = inner.sources.get_mut(source_id) {
                entry.subtasks.remove(task);
            }
        });
    }

    /// Forgets what a former binding of this source has left.
    pub fn forget_source(&self, source_id: &str) {
        self.change(|inner| {
            inner.sources.remove(source_id);
        });
    }

    /// The source is unbound here and everything of it has ended.
    pub fn release_source(&self, source_id: &str) {
        self.change(|inner| {
            if let Some(entry) = inner.sources.get_mut(source_id) {
                entry.released_at = Some(Instant::now());
            }
        });
    }

    /// Whether a full load runs here.
    pub fn loads(&self) -> bool {
        let inner = self.lock();
        inner.sources.values().flat_map(|e| e.subtasks.values()).any(|s| s.status.loads())
    }

    /// Everything observed, whole.
    pub fn report(&self) -> Report {
        let mut inner = self.lock();
        inner.sources.retain(|_, e| e.released_at.is_none_or(|at| at.elapsed() < KEEP_RELEASED));
        let mut report = Report {
            obeyed: inner.obeyed.clone(),
            leaving: inner.leaving,
            disk: None,
            sources: inner
                .sources
                .iter()
                .map(|(source_id, entry)| SourceReport {
                    source_id: source_id.clone(),
                    epoch: entry.epoch,
                    error: entry
                        .subtasks
                        .values()
                        .find_map(|s| s.status.source_unreachable())
                        .or_else(|| entry.relay.as_ref()?.source_unreachable()),
                    subtasks: entry.subtasks.values().map(|s| s.status.report()).collect(),
                    relay: entry.relay.as_ref().and_then(|relay| relay.report()),
                    end: entry.questions.as_ref().map(|questions| questions.report()),
                })
                .collect(),
        };
        shorten(&mut report);
        report
    }

    fn change(&self, with: impl FnOnce(&mut Inner)) {
        with(&mut self.lock());
        self.notify();
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

/// Tables and rows of the validation may be many, and the leader has to hear of everything else.
fn shorten(report: &mut Report) {
    let (mut tables, mut rows) = (TABLE_BYTES, ROW_ERROR_BYTES);
    let subtasks = report.sources.iter_mut().flat_map(|s| &mut s.subtasks);
    for validation in subtasks.filter_map(|s| s.validation.as_mut()) {
        // Those with a message stand first.
        let size = |table: &ValidatedTable| 4 + table.encoded_len();
        let kept = fitting(validation.tables.iter().map(size), &mut tables);
        validation.tables.truncate(kept);
        // The newest ones stay.
        let size = |e: &RowError| 64 + e.source_data.len() + e.target_data.len() + 2 * e.source.len();
        let kept = fitting(validation.rows.iter().rev().map(size), &mut rows);
        validation.rows.drain(..validation.rows.len() - kept);
    }
}

/// How many of these sizes fit into what is left.
fn fitting(sizes: impl Iterator<Item = usize>, left: &mut usize) -> usize {
    sizes
        .take_while(|size| {
            let rest = left.checked_sub(*size);
            *left = rest.unwrap_or(0);
            rest.is_some()
        })
        .count()
}
