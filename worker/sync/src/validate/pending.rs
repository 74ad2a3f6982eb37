//! Tracks the rows that have changed and are not validated yet. The module is pure: time is an argument.
use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use dm_binlog::BinlogPosition;
use dm_proto::worker::RowCounts;
use dm_schema::ROW_EXISTENCE_BIT;

use super::watermark::{Watermark, Watermarks};

/// The approximate memory that an entry needs in addition to its key.
const ENTRY_OVERHEAD_BYTES: usize = 200;

/// One row of the source: its table, and the condition that finds it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct RowId {
    /// Number of the table, see [`super::tables`].
    pub table: u32,
    pub condition: Box<[u8]>,
}

/// A row with the sequence number of its last change. A comparison says nothing about a later version.
#[derive(Debug, Clone)]
pub(super) struct VersionedRow {
    pub id: Arc<RowId>,
    pub version: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangeKind {
    Insert,
    Update,
    Delete,
}

/// One change of a row.
#[derive(Debug, Clone)]
pub(super) struct RowChanged {
    pub row: RowId,
    pub kind: ChangeKind,
    /// A bit mask of the changed columns. It includes [`ROW_EXISTENCE_BIT`] if the row was inserted or deleted.
    pub touched: u64,
}

#[derive(Debug)]
struct PendingRow {
    counts: RowCounts,
    /// The end of the first transaction whose change has not been compared.
    end: BinlogPosition,
    /// Whether the row is in the queue of unchecked rows.
    queued: bool,
    /// The sequence number of the row's last change.
    version: u64,
    /// The number of the watermark that the row pins.
    mark: u64,
    /// A bit mask of the columns that have changed since the last recheck began.
    touched: u64,
    /// Whether the row differed in its first comparison.
    suspect: bool,
    /// The time since which the row has differed in unchanged columns.
    differs_since: Option<Duration>,
}

/// The result of rechecking a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecheckOutcome {
    /// The row is equal, keeps changing, or has not differed for long enough.
    NoError,
    /// The row has differed in unchanged columns for the whole error delay.
    Error,
}

/// The rows that await validation.
#[derive(Debug, Default)]
pub(super) struct PendingRows {
    rows: HashMap<Arc<RowId>, PendingRow>,
    /// The rows that have not been compared since they changed, each once and in binlog order.
    unchecked: VecDeque<Arc<RowId>>,
    /// The rows that differed, in the order of their rechecks. Some may have been resolved since.
    suspects: VecDeque<Arc<RowId>>,
    marks: Watermarks,
    bytes: usize,
    version: u64,
    waiting: RowCounts,
    processed: RowCounts,
}

impl PendingRows {
    /// Creates an empty set, with all changes before `from` counted as processed.
    pub(super) fn new(from: Watermark, processed: RowCounts) -> Self {
        Self { marks: Watermarks::new(from), processed, ..Self::default() }
    }

    /// Records a row change of the transaction that ends at `end`.
    pub(super) fn record(&mut self, change: RowChanged, end: &BinlogPosition) {
        self.version += 1;
        let row = Arc::new(change.row);
        let mark = self.marks.pin();
        add_count(&mut self.waiting, change.kind, 1);

        if let Some(entry) = self.rows.get_mut(&row) {
            self.marks.unpin(entry.mark);
            add_count(&mut entry.counts, change.kind, 1);
            entry.mark = mark;
            entry.version = self.version;
            entry.touched |= change.touched;
            if entry.suspect || entry.queued {
                return;
            }
            entry.queued = true;
            entry.end.clone_from(end);
        } else {
            let mut counts = RowCounts::default();
            add_count(&mut counts, change.kind, 1);
            self.bytes += ENTRY_OVERHEAD_BYTES + row.condition.len();
            let entry = PendingRow {
                counts,
                end: end.clone(),
                queued: true,
                version: self.version,
                mark,
                touched: change.touched,
                suspect: false,
                differs_since: None,
            };
            self.rows.insert(Arc::clone(&row), entry);
        }
        self.unchecked.push_back(row);
    }

    /// Records a change only if its row is already pending, and returns whether it was. This is used when the
    /// set is full.
    pub(super) fn record_if_pending(&mut self, change: RowChanged, end: &BinlogPosition) -> bool {
        let known = self.rows.contains_key(&change.row);
        if known {
            self.record(change, end);
        }
        known
    }

    /// Marks all pending rows of `tables` (all tables if `None`) as changed. DDL and XA commits can change
    /// rows without row events.
    pub(super) fn touch_tables(&mut self, tables: Option<&[u32]>) {
        for (row, entry) in &mut self.rows {
            if tables.is_none_or(|tables| tables.contains(&row.table)) {
                entry.touched = !0;
            }
        }
    }

    /// Records that the binlog has been read up to `mark`.
    pub(super) fn advance_watermark(&mut self, mark: Watermark) {
        self.marks.push(mark);
    }

    /// Keeps the validated position from passing the latest watermark, as a prepared XA transaction requires.
    /// Returns the number to pass to [`Self::unpin_watermark`].
    pub(super) fn pin_watermark(&mut self) -> u64 {
        self.marks.pin()
    }

    /// Releases a watermark that [`Self::pin_watermark`] returned.
    pub(super) fn unpin_watermark(&mut self, mark: u64) {
        self.marks.unpin(mark);
    }

    /// Returns the watermark before which every change has been processed.
    pub(super) fn processed_up_to(&mut self) -> &Watermark {
        self.marks.oldest_pinned()
    }

    /// Returns the watermark up to which the binlog has been read.
    pub(super) fn read_up_to(&self) -> Option<&Watermark> {
        self.marks.latest()
    }

    /// Dequeues up to `limit` unchecked rows whose change `is_applied`, each with its current version.
    pub(super) fn take_unchecked(
        &mut self,
        limit: usize,
        is_applied: impl Fn(&BinlogPosition) -> bool,
    ) -> Vec<VersionedRow> {
        let mut taken = Vec::new();
        while taken.len() < limit {
            let Some(row) = self.unchecked.front() else { break };
            let version = match self.rows.get_mut(row) {
                Some(entry) if !is_applied(&entry.end) => break,
                Some(entry) => {
                    entry.queued = false;
                    Some(entry.version)
                }
                // The row has been removed since it was queued.
                None => None,
            };

            let id = self.unchecked.pop_front();
            if let (Some(id), Some(version)) = (id, version) {
                taken.push(VersionedRow { id, version });
            }
        }
        taken
    }

    /// Removes a row that was equal on both servers, unless it has changed since `version`.
    pub(super) fn mark_equal(&mut self, row: &RowId, version: u64) {
        if self.rows.get(row).is_some_and(|e| e.version == version) {
            self.remove(row);
        }
    }

    /// Queues a row for a recheck, because it differed or could not be read.
    pub(super) fn mark_suspect(&mut self, row: &RowId) {
        let Some((row, _)) = self.rows.get_key_value(row) else { return };
        let row = Arc::clone(row);
        if let Some(entry) = self.rows.get_mut(&row)
            && !entry.suspect
        {
            entry.suspect = true;
            self.suspects.push_back(row);
        }
    }

    /// Returns the number of rows that await a recheck.
    pub(super) fn suspect_count(&self) -> usize {
        self.suspects.len()
    }

    /// Returns up to `limit` suspect rows in round-robin order, and starts tracking their changes for
    /// [`Self::finish_recheck`].
    pub(super) fn begin_recheck(&mut self, limit: usize) -> Vec<VersionedRow> {
        let count = self.suspects.len().min(limit);
        let mut chosen = Vec::with_capacity(count);
        for row in self.suspects.drain(..count).collect::<Vec<_>>() {
            if let Some(entry) = self.rows.get_mut(&row).filter(|e| e.suspect) {
                entry.touched = 0;
                chosen.push(VersionedRow { id: Arc::clone(&row), version: entry.version });
                self.suspects.push_back(row);
            }
        }
        chosen
    }

    /// Decides whether a rechecked row is an error, and removes it if it is an error or equal.
    ///
    /// `differs` is the bit mask of differing columns. Columns that the binlog has changed since the recheck
    /// began, or that are in `changed_on_source`, do not count. Any other difference is an error once it has
    /// lasted for `delay`.
    pub(super) fn finish_recheck(
        &mut self,
        row: &RowId,
        version: u64,
        differs: u64,
        changed_on_source: u64,
        now: Duration,
        delay: Duration,
    ) -> RecheckOutcome {
        if differs == 0 {
            self.mark_equal(row, version);
            // A row that has changed since is still pending, and is rechecked.
            if let Some(entry) = self.rows.get_mut(row) {
                entry.differs_since = None;
            }
            return RecheckOutcome::NoError;
        }

        let Some(entry) = self.rows.get_mut(row) else { return RecheckOutcome::NoError };
        let differs_in_unchanged = differs & !(entry.touched | changed_on_source);
        if differs_in_unchanged == 0 {
            entry.differs_since = None;
            return RecheckOutcome::NoError;
        }

        let since = *entry.differs_since.get_or_insert(now);
        if now.saturating_sub(since) < delay {
            return RecheckOutcome::NoError;
        }
        self.remove(row);
        RecheckOutcome::Error
    }

    /// Removes a row that cannot be compared, and returns how many of its changes go unvalidated.
    pub(super) fn abandon(&mut self, row: &RowId) -> u64 {
        let Some(PendingRow { counts, .. }) = self.remove(row) else { return 0 };
        for (kind, n) in [
            (ChangeKind::Insert, counts.inserted),
            (ChangeKind::Update, counts.updated),
            (ChangeKind::Delete, counts.deleted),
        ] {
            subtract_count(&mut self.processed, kind, n);
        }
        counts.inserted + counts.updated + counts.deleted
    }

    /// Removes a row and counts its changes as processed.
    fn remove(&mut self, row: &RowId) -> Option<PendingRow> {
        let entry = self.rows.remove(row)?;
        self.bytes = self.bytes.saturating_sub(ENTRY_OVERHEAD_BYTES + row.condition.len());
        self.marks.unpin(entry.mark);
        for (kind, n) in [
            (ChangeKind::Insert, entry.counts.inserted),
            (ChangeKind::Update, entry.counts.updated),
            (ChangeKind::Delete, entry.counts.deleted),
        ] {
            add_count(&mut self.processed, kind, n);
            subtract_count(&mut self.waiting, kind, n);
        }
        Some(entry)
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the estimated memory of the pending rows.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of rows that await their first comparison.
    pub(super) fn unchecked_count(&self) -> usize {
        self.unchecked.len()
    }

    /// Returns whether some rows await their first comparison or are in it, so that the set may shrink soon.
    pub(super) fn awaits_first_results(&self) -> bool {
        !self.unchecked.is_empty() || self.rows.len() > self.suspects.len()
    }

    /// Returns the numbers of pending changes and of processed changes.
    pub(super) fn counts(&self) -> (RowCounts, RowCounts) {
        (self.waiting, self.processed)
    }
}

fn add_count(counts: &mut RowCounts, kind: ChangeKind, n: u64) {
    *counter_mut(counts, kind) += n;
}

fn subtract_count(counts: &mut RowCounts, kind: ChangeKind, n: u64) {
    let counter = counter_mut(counts, kind);
    *counter = counter.saturating_sub(n);
}

fn counter_mut(counts: &mut RowCounts, kind: ChangeKind) -> &mut u64 {
    match kind {
        ChangeKind::Insert => &mut counts.inserted,
        ChangeKind::Update => &mut counts.updated,
        ChangeKind::Delete => &mut counts.deleted,
    }
}

/// The difference mask of a row that exists on only one server.
pub(super) const ROW_MISSING: u64 = ROW_EXISTENCE_BIT;

#[cfg(test)]
mod tests;
