//! Rows that have changed and are not compared yet. Pure: time comes in as an argument.
use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use dm_binlog::BinlogPosition;
use dm_proto::worker::RowCounts;
use dm_schema::ROW_ITSELF;

use super::watermark::{Watermark, Watermarks};

/// About what an entry takes beside its key, in bytes.
const ENTRY_BYTES: usize = 200;

/// One row of the source: its table, and the condition that finds it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RowId {
    /// Number of the table, see [`super::tables`].
    pub table: u32,
    pub condition: Box<[u8]>,
}

/// What a change did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    Insert,
    Update,
    Delete,
}

/// One change of a row.
#[derive(Debug, Clone)]
pub struct RowChanged {
    pub row: RowId,
    pub kind: ChangeKind,
    /// Columns that it changed; [`ROW_ITSELF`] where the row came or went.
    pub touched: u64,
}

#[derive(Debug)]
struct Entry {
    counts: RowCounts,
    /// Where the first transaction ends that nobody has looked after.
    end: BinlogPosition,
    /// It stands in the queue of fresh rows.
    queued: bool,
    /// Of its last change.
    version: u64,
    mark: u64,
    /// What was changed since the last look began.
    touched: u64,
    /// It differed when it was looked at.
    suspect: bool,
    /// Since when it has differed without having been touched.
    differs_since: Option<Duration>,
}

/// What a proof says of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Judgement {
    /// It is the same, or changes all the time: nothing is known against it.
    Open,
    /// It has stood still, differed, and did so for long enough.
    Error,
}

/// Everything that waits, by row.
#[derive(Debug, Default)]
pub struct Pending {
    rows: HashMap<Arc<RowId>, Entry>,
    /// Rows that nobody has looked at since they changed, each once, in the binlog's order.
    fresh: VecDeque<Arc<RowId>>,
    /// Rows that differed, in the order in which they are looked at again; some may be settled meanwhile.
    suspects: VecDeque<Arc<RowId>>,
    marks: Watermarks,
    bytes: usize,
    version: u64,
    waiting: RowCounts,
    processed: RowCounts,
}

impl Pending {
    /// Begins there; everything before it has been dealt with.
    pub fn new(from: Watermark, processed: RowCounts) -> Self {
        Self { marks: Watermarks::new(from), processed, ..Self::default() }
    }

    /// A change was read; its transaction ends at `end`.
    pub fn note(&mut self, change: RowChanged, end: &BinlogPosition) {
        self.version += 1;
        let row = Arc::new(change.row);
        let mark = self.marks.take();
        count(&mut self.waiting, change.kind, 1);
        if let Some(entry) = self.rows.get_mut(&row) {
            self.marks.give_back(entry.mark);
            count(&mut entry.counts, change.kind, 1);
            (entry.mark, entry.version) = (mark, self.version);
            entry.touched |= change.touched;
            if entry.suspect || entry.queued {
                return;
            }
            entry.queued = true;
            entry.end.clone_from(end);
        } else {
            let mut counts = RowCounts::default();
            count(&mut counts, change.kind, 1);
            self.bytes += ENTRY_BYTES + row.condition.len();
            let entry = Entry {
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
        self.fresh.push_back(row);
    }

    /// As [`Self::note`], where there is room for no other rows than those that wait already; false for them.
    pub fn note_if_known(&mut self, change: RowChanged, end: &BinlogPosition) -> bool {
        let known = self.rows.contains_key(&change.row);
        if known {
            self.note(change, end);
        }
        known
    }

    /// Something was read that may change rows without naming them: a DDL, or the commit of an XA transaction. `tables`: their numbers;
    /// `None` for all.
    pub fn touch(&mut self, tables: Option<&[u32]>) {
        for (row, entry) in &mut self.rows {
            if tables.is_none_or(|tables| tables.contains(&row.table)) {
                entry.touched = !0;
            }
        }
    }

    /// Everything up to here has been read.
    pub fn mark(&mut self, mark: Watermark) {
        self.marks.push(mark);
    }

    /// Keeps the present mark until it is given back: rows that are not visible yet.
    pub fn hold_mark(&mut self) -> u64 {
        self.marks.take()
    }

    /// See [`Self::hold_mark`].
    pub fn release_mark(&mut self, mark: u64) {
        self.marks.give_back(mark);
    }

    /// Every change before this one is dealt with.
    pub fn done_to(&mut self) -> &Watermark {
        self.marks.least()
    }

    /// Rows that have a change which `is_applied`, at most so many, with the version that is looked at.
    pub fn take_fresh(
        &mut self,
        most: usize,
        is_applied: impl Fn(&BinlogPosition) -> bool,
    ) -> Vec<(Arc<RowId>, u64)> {
        let mut taken = Vec::new();
        while taken.len() < most {
            let Some(row) = self.fresh.front() else { break };
            let entry = self.rows.get_mut(row);
            if entry.as_ref().is_some_and(|e| !is_applied(&e.end)) {
                break;
            }
            let version = entry.map(|entry| {
                entry.queued = false;
                entry.version
            });
            taken.extend(self.fresh.pop_front().zip(version));
        }
        taken
    }

    /// The row is the same at both ends, which counts for the version that was looked at.
    pub fn same(&mut self, row: &RowId, version: u64) {
        if self.rows.get(row).is_some_and(|e| e.version == version) {
            self.remove(row);
        }
    }

    /// It is not, or could not be looked at: a proof has to say more.
    pub fn suspect(&mut self, row: &RowId) {
        if let Some((row, entry)) =
            self.rows.get_key_value(row).map(|(row, _)| Arc::clone(row)).and_then(|row| {
                let entry = self.rows.get_mut(&row).filter(|e| !e.suspect)?;
                Some((row, entry))
            })
        {
            entry.suspect = true;
            self.suspects.push_back(row);
        }
    }

    /// So many rows wait for a proof.
    pub fn suspects(&self) -> usize {
        self.suspects.len()
    }

    /// Begins a proof: what touches these rows from now on is seen in the judgement.
    pub fn begin_proof(&mut self, most: usize) -> Vec<(Arc<RowId>, u64)> {
        let count = self.suspects.len().min(most);
        let mut chosen = Vec::with_capacity(count);
        for row in self.suspects.drain(..count).collect::<Vec<_>>() {
            if let Some(entry) = self.rows.get_mut(&row).filter(|e| e.suspect) {
                entry.touched = 0;
                chosen.push((Arc::clone(&row), entry.version));
                self.suspects.push_back(row);
            }
        }
        chosen
    }

    /// `differs`: bits of what was not the same. Only what has stood still since the proof began counts: what no change has touched, and
    /// what had not `moved` when the source was asked again.
    pub fn judge(
        &mut self,
        row: &RowId,
        version: u64,
        differs: u64,
        moved: u64,
        now: Duration,
        delay: Duration,
    ) -> Judgement {
        if differs == 0 {
            self.same(row, version);
            // Changed since: it is looked at again.
            if let Some(entry) = self.rows.get_mut(row) {
                entry.differs_since = None;
            }
            return Judgement::Open;
        }
        let Some(entry) = self.rows.get_mut(row) else { return Judgement::Open };
        if differs & !(entry.touched | moved) == 0 {
            entry.differs_since = None;
            return Judgement::Open;
        }
        let since = *entry.differs_since.get_or_insert(now);
        if now.saturating_sub(since) < delay {
            return Judgement::Open;
        }
        self.remove(row);
        Judgement::Error
    }

    /// Nobody can look at this row; gives how many changes of it are left out.
    pub fn give_up(&mut self, row: &RowId) -> u64 {
        let Some(Entry { counts, .. }) = self.remove(row) else { return 0 };
        for (kind, n) in [
            (ChangeKind::Insert, counts.inserted),
            (ChangeKind::Update, counts.updated),
            (ChangeKind::Delete, counts.deleted),
        ] {
            uncount(&mut self.processed, kind, n);
        }
        counts.inserted + counts.updated + counts.deleted
    }

    fn remove(&mut self, row: &RowId) -> Option<Entry> {
        let entry = self.rows.remove(row)?;
        self.bytes = self.bytes.saturating_sub(ENTRY_BYTES + row.condition.len());
        self.marks.give_back(entry.mark);
        for (kind, n) in [
            (ChangeKind::Insert, entry.counts.inserted),
            (ChangeKind::Update, entry.counts.updated),
            (ChangeKind::Delete, entry.counts.deleted),
        ] {
            count(&mut self.processed, kind, n);
            uncount(&mut self.waiting, kind, n);
        }
        Some(entry)
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Estimate of the memory that they take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// So many rows are still to be looked at for the first time: room will be made.
    pub fn fresh(&self) -> usize {
        self.fresh.len()
    }

    /// Changes that wait, and changes that are dealt with.
    pub fn counts(&self) -> (RowCounts, RowCounts) {
        (self.waiting, self.processed)
    }
}

fn count(counts: &mut RowCounts, kind: ChangeKind, n: u64) {
    *of(counts, kind) += n;
}

fn uncount(counts: &mut RowCounts, kind: ChangeKind, n: u64) {
    let counter = of(counts, kind);
    *counter = counter.saturating_sub(n);
}

fn of(counts: &mut RowCounts, kind: ChangeKind) -> &mut u64 {
    match kind {
        ChangeKind::Insert => &mut counts.inserted,
        ChangeKind::Update => &mut counts.updated,
        ChangeKind::Delete => &mut counts.deleted,
    }
}

/// What a row that is at one end only differs in.
pub const MISSING: u64 = ROW_ITSELF;

#[cfg(test)]
mod tests;
