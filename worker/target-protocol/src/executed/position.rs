//! Executed set of file positions.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dm_binlog::BinlogPosition;

/// The applied transactions of one generation: all up to the watermark `low` except holes, and explicit
/// members above it.
///
/// A transaction is identified by the end position of its commit event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PositionExecuted {
    generation: u64,
    low: Option<BinlogPosition>,
    done: BTreeSet<BinlogPosition>,
    /// Maps the end of each pending transaction to its start. A hole is not a member, even below `low`.
    holes: BTreeMap<BinlogPosition, BinlogPosition>,
}

impl PositionExecuted {
    /// Creates an empty set.
    pub fn new(generation: u64) -> Self {
        Self { generation, low: None, done: BTreeSet::new(), holes: BTreeMap::new() }
    }

    /// Creates the set of all transactions up to `position`.
    pub fn up_to(generation: u64, position: BinlogPosition) -> Self {
        Self { low: Some(position), ..Self::new(generation) }
    }

    /// Returns the generation that the positions belong to.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns the low watermark, or `None` if none is set. Every transaction up to this position is applied,
    /// except those marked as pending (prepared XA transactions and running DDL).
    pub fn low(&self) -> Option<&BinlogPosition> {
        self.low.as_ref()
    }

    /// Returns the position at which reading must resume: the watermark, or the start of a pending
    /// transaction if that is earlier.
    pub(super) fn first_missing(&self) -> Option<&BinlogPosition> {
        self.holes.values().chain(&self.low).min()
    }

    /// Marks the transaction from `start` to `end` as pending.
    pub(super) fn mark_hole(&mut self, end: BinlogPosition, start: BinlogPosition) {
        self.holes.insert(end, start);
    }

    pub(crate) fn with_generation(&self, generation: u64) -> Self {
        Self { generation, ..self.clone() }
    }

    /// Returns a copy without the members above the watermark.
    pub(super) fn low_only(&self) -> Self {
        Self { done: BTreeSet::new(), ..self.clone() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.low.is_none() && self.done.is_empty()
    }

    /// Returns whether `end` is at or before the watermark.
    fn below_low(&self, end: &BinlogPosition) -> bool {
        self.low.as_ref().is_some_and(|low| end <= low)
    }

    pub(super) fn contains(&self, end: &BinlogPosition) -> bool {
        self.done.contains(end) || (self.below_low(end) && !self.holes.contains_key(end))
    }

    /// Returns whether a transaction that ends after `position` is applied.
    pub fn reaches_past(&self, position: &BinlogPosition) -> bool {
        self.low.iter().chain(self.done.last()).any(|end| end > position)
    }

    pub(super) fn insert(&mut self, end: &BinlogPosition) {
        self.holes.remove(end);
        if !self.below_low(end) {
            self.done.insert(end.clone());
        }
    }

    /// Adds the transaction that ends at `end` and moves the watermark to it.
    pub(super) fn advance(&mut self, end: &BinlogPosition) {
        self.holes.remove(end);
        self.advance_position(end);
    }

    /// Moves the watermark to `position`, but never backwards. Pending transactions stay pending, including
    /// one that ends exactly there.
    pub(super) fn advance_position(&mut self, position: &BinlogPosition) {
        if !self.below_low(position) {
            self.low = Some(position.clone());
            self.drop_below_low();
        }
    }

    fn drop_below_low(&mut self) {
        if let Some(low) = &self.low {
            self.done = self.done.split_off(low);
            self.done.remove(low);
        }
    }

    /// Adds all members of `other`. If the generations differ, only the newer set is kept.
    pub(super) fn merge(&mut self, other: &Self) {
        match self.generation.cmp(&other.generation) {
            Ordering::Less => *self = other.clone(),
            Ordering::Greater => {}
            Ordering::Equal => {
                let mut holes = other.holes.clone();
                holes.retain(|end, _| !self.contains(end));
                self.holes.retain(|end, _| !other.contains(end));
                self.holes.append(&mut holes);

                if other.low > self.low {
                    self.low.clone_from(&other.low);
                }
                self.done.extend(other.done.iter().cloned());
                self.drop_below_low();
            }
        }
    }

    /// Removes the transactions above the watermark that `covered` contains, if both sets have the same
    /// generation.
    pub(super) fn prune(&mut self, covered: &Self) {
        if covered.generation == self.generation {
            self.done.retain(|end| !covered.contains(end));
        }
    }

    /// Parses the stored form, `generation;low file:pos;file:pos,pos,...;file:...;!file:pos=file:pos`. Holes
    /// come last, as `!end=start`. File names must not contain `;`, `:` or `=`, or begin with `!`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut parts = text.split(';');
        let generation = parts.next().and_then(|x| x.parse().ok()).ok_or("invalid generation")?;
        let mut set = Self::new(generation);

        let low = parts.next().unwrap_or_default();
        if !low.is_empty() {
            set.low = Some(BinlogPosition::parse(low).ok_or("invalid low watermark")?);
        }

        for part in parts {
            if let Some(hole) = part.strip_prefix('!') {
                let (end, start) = hole.split_once('=').ok_or("invalid hole")?;
                let end = BinlogPosition::parse(end).ok_or("invalid hole")?;
                let start = BinlogPosition::parse(start).ok_or("invalid hole")?;
                set.mark_hole(end, start);
                continue;
            }

            let (file, positions) = part.rsplit_once(':').ok_or("invalid file")?;
            for pos in positions.split(',') {
                set.insert(&BinlogPosition::new(file, pos.parse().map_err(|_| "invalid position")?));
            }
        }
        Ok(set)
    }
}

impl fmt::Display for PositionExecuted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{};", self.generation)?;
        if let Some(low) = &self.low {
            write!(f, "{low}")?;
        }

        let mut file = None;
        for end in &self.done {
            if file == Some(&end.file) {
                write!(f, ",{}", end.pos)?;
            } else {
                write!(f, ";{end}")?;
                file = Some(&end.file);
            }
        }

        for (end, start) in &self.holes {
            write!(f, ";!{end}={start}")?;
        }
        Ok(())
    }
}
