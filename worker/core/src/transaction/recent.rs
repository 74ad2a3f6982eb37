//! Remembers the positions of recent transactions, because the target may reject one after later ones have
//! been read.
use std::collections::VecDeque;

use dm_binlog::{BinlogPosition, Gtid};
use dm_target::TxnId;
use parking_lot::Mutex;

/// The number of remembered transactions, which exceeds the number of transactions that are sent individually.
const MAX_RECENT_TRANSACTIONS: usize = 16 << 10;

/// A DDL statement that runs in the background while the stream continues.
#[derive(Clone)]
pub struct OpenDdl {
    pub txn: TxnId,
    /// The statement that is executed on the target.
    pub sql: String,
    /// The binlog location in DM's format.
    pub location: String,
    /// The start of the statement's own event.
    pub start: BinlogPosition,
    pub transaction_start: BinlogPosition,
}

struct RecentTransaction {
    txn: TxnId,
    start: BinlogPosition,
    end_offset: u64,
}

/// The binlog ranges of recent transactions, and the latest background DDL.
#[derive(Default)]
pub struct RecentTransactions {
    /// The oldest transaction comes first.
    transactions: Mutex<VecDeque<RecentTransaction>>,
    background_ddl: Mutex<Option<OpenDdl>>,
}

impl RecentTransactions {
    /// Records the binlog range of a transaction, and evicts the oldest entry if the list is full.
    pub fn record(&self, txn: &TxnId, start: &BinlogPosition, end: u64) {
        let mut recent = self.transactions.lock();
        if recent.len() >= MAX_RECENT_TRANSACTIONS {
            recent.pop_front();
        }
        recent.push_back(RecentTransaction { txn: txn.clone(), start: start.clone(), end_offset: end });
    }

    /// Records `ddl` as the latest background DDL, replacing the previous one.
    pub fn begin_ddl(&self, ddl: OpenDdl) {
        *self.background_ddl.lock() = Some(ddl);
    }

    /// Returns the latest background DDL if it belongs to `txn`.
    pub fn ddl_of(&self, txn: &TxnId) -> Option<OpenDdl> {
        self.background_ddl.lock().clone().filter(|ddl| ddl.txn == *txn)
    }

    /// Returns whether some of the consecutive transactions `txns` may have been evicted.
    pub fn may_have_evicted(&self, txns: &[TxnId]) -> bool {
        let recent = self.transactions.lock();
        recent.len() >= MAX_RECENT_TRANSACTIONS
            && recent.front().is_some_and(|oldest| txns.contains(&oldest.txn))
    }

    /// Returns the start position of `txn`, if it is recent or is the latest background DDL.
    pub fn start_of(&self, txn: &TxnId) -> Option<BinlogPosition> {
        let recent = self.transactions.lock();
        match recent.iter().rev().find(|known| known.txn == *txn) {
            Some(known) => Some(known.start.clone()),
            None => self.ddl_of(txn).map(|ddl| ddl.start),
        }
    }

    /// Returns the binlog range of a recent transaction in DM's format.
    pub fn location_of(&self, txn: &TxnId, gtid: Option<&Gtid>) -> Option<String> {
        let recent = self.transactions.lock();
        let known = recent.iter().rev().find(|known| known.txn == *txn)?;
        let end = BinlogPosition::new(&known.start.file, known.end_offset);
        Some(super::location_text(&known.start, &end, gtid))
    }

    /// Returns the start of the latest background DDL's statement, and the start of its transaction.
    pub fn ddl_start(&self) -> Option<[BinlogPosition; 2]> {
        self.background_ddl.lock().as_ref().map(|ddl| [ddl.start.clone(), ddl.transaction_start.clone()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A DDL may take hours, and fail after many later transactions.
    #[test]
    fn position_of_a_background_ddl_is_not_evicted() {
        let txn = |pos| TxnId::Position { generation: 1, end: BinlogPosition::new("b.000001", pos) };
        let start = BinlogPosition { file: "b.000001".to_owned(), pos: 4 };
        let recent = RecentTransactions::default();
        recent.record(&txn(5), &start, 5);
        recent.begin_ddl(OpenDdl {
            txn: txn(5),
            sql: String::new(),
            location: String::new(),
            start: start.clone(),
            transaction_start: start.clone(),
        });
        for pos in 6..30_000 {
            recent.record(&txn(pos), &BinlogPosition { file: "b.000001".to_owned(), pos: pos - 1 }, pos);
        }
        assert_eq!(recent.start_of(&txn(5)), Some(start));
        assert_eq!(recent.start_of(&txn(7)), None);
    }
}
