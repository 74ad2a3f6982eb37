//! Tracks acknowledged batches in source order.

use std::collections::VecDeque;

use dm_binlog::BinlogPosition;
use tokio::sync::OwnedSemaphorePermit;

use crate::error::TargetError;
use crate::executed::ExecutedSet;
use crate::txn::TxnId;

#[derive(Debug)]
struct Slot {
    txns: Vec<TxnId>,
    acked: bool,
    /// The batch's share of the queue limit, released once it and all earlier batches are acknowledged.
    _permit: Option<OwnedSemaphorePermit>,
}

/// Derives the executed set from acknowledgements that arrive out of order.
#[derive(Debug)]
pub(crate) struct AckTracker {
    /// The number of the first batch in `window`.
    front: u64,
    /// The batches from the first unacknowledged one onwards.
    window: VecDeque<Slot>,
    /// The transactions before the first unacknowledged batch. It counts only commits that this attachment
    /// acknowledged or read during its takeover.
    low: ExecutedSet,
    /// All acknowledged transactions.
    acked: ExecutedSet,
}

impl AckTracker {
    /// Creates a tracker from the executed set that the takeover read.
    pub(crate) fn new(executed: ExecutedSet) -> Self {
        Self { front: 0, window: VecDeque::new(), low: executed.without_explicit(), acked: executed }
    }

    /// Replaces the executed set. All batches must be acknowledged.
    pub(crate) fn restart(&mut self, executed: ExecutedSet) {
        debug_assert!(self.window.is_empty());
        self.low = executed.without_explicit();
        self.acked = executed;
    }

    /// Registers the next batch in source order and returns its number. Fails if a transaction is already
    /// applied.
    pub(crate) fn push(
        &mut self,
        txns: Vec<TxnId>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<u64, TargetError> {
        if let Some(known) = txns.iter().find(|t| self.acked.contains(t)) {
            return Err(TargetError::Misuse {
                message: format!("transaction {known} was submitted although it is already applied"),
            });
        }

        self.window.push_back(Slot { txns, acked: false, _permit: permit });
        Ok(self.front + self.window.len() as u64 - 1)
    }

    /// Acknowledges the commit of batch `number` and returns its transaction count.
    pub(crate) fn ack(&mut self, number: u64) -> Result<u64, TargetError> {
        let index = number.checked_sub(self.front).and_then(|i| usize::try_from(i).ok());
        let slot = index.and_then(|i| self.window.get_mut(i)).filter(|s| !s.acked);
        let Some(slot) = slot else {
            return Err(TargetError::Misuse { message: format!("batch {number} was acknowledged twice") });
        };

        slot.acked = true;
        let count = slot.txns.len() as u64;

        // A batch that has overtaken an earlier one must not move the watermark.
        if number != self.front {
            for txn in &slot.txns {
                self.acked.insert(txn)?;
            }
        }

        while self.window.front().is_some_and(|s| s.acked) {
            let Some(slot) = self.window.pop_front() else { break };
            self.front += 1;
            for txn in &slot.txns {
                self.low.advance(txn)?;
                self.acked.advance(txn)?;
            }
        }
        Ok(count)
    }

    /// Marks `txn` as applied without implying anything about earlier transactions. Used for a DDL that a
    /// previous owner left unfinished.
    pub(crate) fn insert(&mut self, txn: &TxnId) -> Result<(), TargetError> {
        self.low.insert(txn)?;
        self.acked.insert(txn)
    }

    /// Keeps a prepared XA transaction or a concurrent DDL out of the executed set until it is acknowledged
    /// itself. Must be called before any later batch is pushed.
    pub(crate) fn mark_hole(&mut self, txn: &TxnId, start: &BinlogPosition) -> Result<(), TargetError> {
        self.low.mark_hole(txn, start)?;
        self.acked.mark_hole(txn, start)
    }

    /// Moves the watermark to `position` if all batches are acknowledged, and returns whether they are.
    pub(crate) fn advance_position(&mut self, position: &BinlogPosition) -> bool {
        if self.window.is_empty() {
            self.low.advance_position(position);
            self.acked.advance_position(position);
        }
        self.window.is_empty()
    }

    /// Returns the transactions before the first unacknowledged batch.
    pub(crate) fn low(&self) -> &ExecutedSet {
        &self.low
    }

    pub(crate) fn acked(&self) -> &ExecutedSet {
        &self.acked
    }

    /// Returns the number of batches from the first unacknowledged one onwards.
    #[cfg(test)]
    pub(crate) fn window_len(&self) -> usize {
        self.window.len()
    }
}

#[cfg(test)]
mod tests {
    use dm_binlog::{BinlogPosition, Gtid};
    use proptest::prelude::*;

    use super::AckTracker;
    use crate::executed::{ExecutedSet, ResumePoint};
    use crate::txn::{TxnId, TxnIdMode};

    fn txn(i: usize) -> TxnId {
        TxnId::Position { generation: 1, end: at(i as u64 + 1) }
    }

    fn at(pos: u64) -> BinlogPosition {
        BinlogPosition::new("b.000001", pos)
    }

    proptest! {
        /// In any order of acknowledgements, `low` contains only acknowledged transactions, and `acked`
        /// contains all of them.
        #[test]
        fn low_counts_only_acknowledged_commits(
            sizes in prop::collection::vec(0_usize..4, 1..40),
            order in prop::collection::vec(any::<prop::sample::Index>(), 40),
        ) {
            let mut tracker = AckTracker::new(ExecutedSet::empty(TxnIdMode::Position, 1));
            let mut next = 0;
            let mut open = Vec::new();
            for size in &sizes {
                let members: Vec<usize> = (next..next + size).collect();
                next += size;
                let number = tracker.push(members.iter().map(|&i| txn(i)).collect(), None).unwrap();
                open.push((number, members));
            }
            let mut acked = vec![false; next];
            for index in &order {
                if open.is_empty() {
                    break;
                }
                let (number, members) = open.remove(index.index(open.len()));
                tracker.ack(number).unwrap();
                prop_assert!(tracker.ack(number).is_err());
                for i in members {
                    acked[i] = true;
                }
                let prefix = acked.iter().take_while(|a| **a).count();
                for (i, &is_acked) in acked.iter().enumerate() {
                    prop_assert_eq!(tracker.acked().contains(&txn(i)), is_acked);
                    prop_assert!(!tracker.low().contains(&txn(i)) || i < prefix);
                }
            }
            prop_assert_eq!(tracker.window_len(), 0);
        }
    }

    /// An unfinished DDL is resolved before the binlog is read again, so an earlier prepared XA transaction
    /// is seen only afterwards.
    #[test]
    fn ddl_resolved_early_does_not_cover_a_hole() {
        let txn = |seq| TxnId::Gtid(Gtid::MariaDb { domain: 0, server: 1, seq });
        let mut tracker = AckTracker::new(ExecutedSet::parse("mariadb=0-1-4;0-1-6:8").unwrap());
        tracker.insert(&txn(9)).unwrap();
        tracker.mark_hole(&txn(5), &at(4)).unwrap();
        let number = tracker.push(vec![txn(10)], None).unwrap();
        tracker.ack(number).unwrap();
        for set in [tracker.low(), tracker.acked()] {
            assert!(!set.contains(&txn(5)) && set.contains(&txn(9)) && set.contains(&txn(10)), "{set}");
        }
        let number = tracker.push(vec![txn(5), txn(11)], None).unwrap();
        tracker.ack(number).unwrap();
        assert_eq!(tracker.acked().to_string(), "mariadb=0-1-11");
    }

    /// The last event in the binlog may belong to a prepared XA transaction.
    #[test]
    fn idle_source_advances_the_position_without_covering_a_hole() {
        let mut tracker = AckTracker::new(ExecutedSet::up_to_position(1, at(4)));
        let number = tracker.push(vec![txn(9)], None).unwrap();
        assert!(!tracker.advance_position(&at(10)), "a batch is in flight");
        tracker.ack(number).unwrap();
        tracker.mark_hole(&txn(19), &at(10)).unwrap();
        let next = BinlogPosition::new("b.000002", 4);
        assert!(tracker.advance_position(&at(20)) && tracker.advance_position(&next));
        for set in [tracker.low(), tracker.acked()] {
            assert!(!set.contains(&txn(19)), "{set}");
            assert_eq!(set.resume_point(), ResumePoint::Position(Some(at(10))));
        }
        let number = tracker.push(vec![txn(19)], None).unwrap();
        tracker.ack(number).unwrap();
        assert_eq!(tracker.acked().resume_point(), ResumePoint::Position(Some(next)));
    }

    #[test]
    fn applied_transaction_is_rejected() {
        let mut tracker = AckTracker::new(ExecutedSet::up_to_position(1, at(10)));
        assert!(tracker.push(vec![txn(3)], None).is_err());
        assert!(tracker.push(vec![txn(30)], None).is_ok());
    }
}
