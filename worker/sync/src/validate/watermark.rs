//! Tracks the binlog position up to which all row changes are validated.
use std::collections::VecDeque;

use dm_binlog::{BinlogPosition, GtidSet};

/// A point between two transactions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Watermark {
    pub position: BinlogPosition,
    /// The GTIDs before the position, or `None` if the source has no GTIDs.
    pub gtids: Option<GtidSet>,
}

impl Watermark {
    /// Returns whether the watermark has a position or GTID set at which a stream can start.
    pub(super) fn is_known(&self) -> bool {
        !self.position.file.is_empty() || self.gtids.is_some()
    }
}

#[derive(Debug)]
struct PinnedMark {
    mark: Watermark,
    /// The number of pending rows and prepared XA transactions that pin the watermark.
    pins: usize,
}

/// Watermarks in binlog order.
#[derive(Debug)]
pub(super) struct Watermarks {
    marks: VecDeque<PinnedMark>,
    /// The sequence number of the first watermark.
    first: u64,
}

impl Default for Watermarks {
    fn default() -> Self {
        Self::new(Watermark::default())
    }
}

impl Watermarks {
    pub(super) fn new(mark: Watermark) -> Self {
        Self { marks: VecDeque::from([PinnedMark { mark, pins: 0 }]), first: 0 }
    }

    /// Appends a later watermark. It replaces the last one if that is not pinned.
    pub(super) fn push(&mut self, mark: Watermark) {
        match self.marks.back_mut() {
            Some(last) if last.mark.position == mark.position => {}
            Some(last) if last.pins == 0 => last.mark = mark,
            _ => self.marks.push_back(PinnedMark { mark, pins: 0 }),
        }
    }

    /// Keeps [`Self::oldest_pinned`] from passing the latest watermark, and returns the number to pass to
    /// [`Self::unpin`].
    pub(super) fn pin(&mut self) -> u64 {
        if let Some(last) = self.marks.back_mut() {
            last.pins += 1;
        }
        self.first + self.marks.len() as u64 - 1
    }

    /// Returns the watermark up to which the binlog has been read.
    pub(super) fn latest(&self) -> Option<&Watermark> {
        self.marks.back().map(|last| &last.mark)
    }

    pub(super) fn unpin(&mut self, number: u64) {
        let index = usize::try_from(number.saturating_sub(self.first)).unwrap_or(usize::MAX);
        if let Some(mark) = self.marks.get_mut(index) {
            mark.pins = mark.pins.saturating_sub(1);
        }
    }

    /// Returns the oldest pinned watermark, or the latest if none is pinned, and drops all earlier ones.
    pub(super) fn oldest_pinned(&mut self) -> &Watermark {
        while self.marks.len() > 1 && self.marks[0].pins == 0 {
            self.marks.pop_front();
            self.first += 1;
        }
        &self.marks[0].mark
    }
}
