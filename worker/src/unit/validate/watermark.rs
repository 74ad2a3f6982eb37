//! Points of the binlog, and how many rows wait that changed after each of them.
use std::collections::VecDeque;

use dm_binlog::{BinlogPosition, GtidSet};

/// A point between two transactions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Watermark {
    pub position: BinlogPosition,
    /// Everything before it; `None` where the source has no GTIDs.
    pub gtids: Option<GtidSet>,
}

impl Watermark {
    /// A stream can begin there.
    pub fn is_known(&self) -> bool {
        !self.position.file.is_empty() || self.gtids.is_some()
    }
}

/// Watermarks in order; the first one with rows behind it is how far everything is dealt with.
#[derive(Debug)]
pub(super) struct Watermarks {
    marks: VecDeque<(Watermark, usize)>,
    /// Number of the first one.
    first: u64,
}

impl Default for Watermarks {
    fn default() -> Self {
        Self::new(Watermark::default())
    }
}

impl Watermarks {
    pub fn new(mark: Watermark) -> Self {
        Self { marks: VecDeque::from([(mark, 0)]), first: 0 }
    }

    /// A later point; the last one gives way to it where nothing waits behind that.
    pub fn push(&mut self, mark: Watermark) {
        match self.marks.back_mut() {
            Some(last) if last.0.position == mark.position => {}
            Some(last) if last.1 == 0 => last.0 = mark,
            _ => self.marks.push_back((mark, 0)),
        }
    }

    /// One more waits behind the last mark; gives its number.
    pub fn take(&mut self) -> u64 {
        if let Some(last) = self.marks.back_mut() {
            last.1 += 1;
        }
        self.first + self.marks.len() as u64 - 1
    }

    pub fn give_back(&mut self, number: u64) {
        let index = usize::try_from(number.saturating_sub(self.first)).unwrap_or(usize::MAX);
        if let Some(mark) = self.marks.get_mut(index) {
            mark.1 = mark.1.saturating_sub(1);
        }
    }

    pub fn least(&mut self) -> &Watermark {
        while self.marks.len() > 1 && self.marks[0].1 == 0 {
            self.marks.pop_front();
            self.first += 1;
        }
        &self.marks[0].0
    }
}
