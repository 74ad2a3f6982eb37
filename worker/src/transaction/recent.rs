//! Where the last transactions began: the target may refuse one after later ones were read.
use std::collections::VecDeque;

use dm_binlog::{BinlogPosition, Gtid};
use dm_target::TxnId;
use parking_lot::Mutex;

/// Places of the last transactions are kept for this many, which is more than are sent one by one.
const RECENT: usize = 16 << 10;

/// A DDL that is executed while the stream goes on.
#[derive(Clone)]
pub struct OpenDdl {
    pub txn: TxnId,
    /// What is executed at the target.
    pub sql: String,
    /// In DM's form.
    pub place: String,
    /// Where its statement begins, and where its transaction does.
    pub start: BinlogPosition,
    pub head: BinlogPosition,
}

/// Where the last transactions began and ended, by name; and the last DDL.
#[derive(Default)]
pub struct RecentTransactions(Mutex<VecDeque<(TxnId, BinlogPosition, u64)>>, Mutex<Option<OpenDdl>>);

impl RecentTransactions {
    pub fn note(&self, txn: &TxnId, start: &BinlogPosition, end: u64) {
        let mut recent = self.0.lock();
        if recent.len() >= RECENT {
            recent.pop_front();
        }
        recent.push_back((txn.clone(), start.clone(), end));
    }

    pub fn begin_ddl(&self, ddl: OpenDdl) {
        *self.1.lock() = Some(ddl);
    }

    /// The last DDL that was begun while the stream went on, if it is of this transaction.
    pub fn ddl_of(&self, txn: &TxnId) -> Option<OpenDdl> {
        self.1.lock().clone().filter(|ddl| ddl.txn == *txn)
    }

    /// Whether some of these transactions, which follow each other, may have been noted and forgotten since.
    pub fn may_lack(&self, txns: &[TxnId]) -> bool {
        let recent = self.0.lock();
        recent.len() >= RECENT && recent.front().is_some_and(|(oldest, ..)| txns.contains(oldest))
    }

    pub fn start_of(&self, txn: &TxnId) -> Option<BinlogPosition> {
        let recent = self.0.lock();
        let noted = recent.iter().rev().find(|(known, ..)| known == txn).map(|(_, place, _)| place.clone());
        noted.or_else(|| self.ddl_of(txn).map(|ddl| ddl.start))
    }

    /// Where it begins and ends, in DM's form.
    pub fn location_of(&self, txn: &TxnId, gtid: Option<&Gtid>) -> Option<String> {
        let recent = self.0.lock();
        let (_, start, end) = recent.iter().rev().find(|(known, ..)| known == txn)?;
        Some(super::location_text(start, &BinlogPosition::new(&start.file, *end), gtid))
    }

    /// Where the last DDL that was begun while the stream went on begins.
    pub fn ddl_start(&self) -> Option<[BinlogPosition; 2]> {
        self.1.lock().as_ref().map(|ddl| [ddl.start.clone(), ddl.head.clone()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A DDL may take hours, and fail after many later transactions.
    #[test]
    fn the_place_of_a_ddl_is_known_while_it_is_executed() {
        let txn = |pos| TxnId::Position { generation: 1, end: BinlogPosition::new("b.000001", pos) };
        let start = BinlogPosition { file: "b.000001".to_owned(), pos: 4 };
        let recent = RecentTransactions::default();
        recent.note(&txn(5), &start, 5);
        recent.begin_ddl(OpenDdl {
            txn: txn(5),
            sql: String::new(),
            place: String::new(),
            start: start.clone(),
            head: start.clone(),
        });
        for pos in 6..30_000 {
            recent.note(&txn(pos), &BinlogPosition { file: "b.000001".to_owned(), pos: pos - 1 }, pos);
        }
        assert_eq!(recent.start_of(&txn(5)), Some(start));
        assert_eq!(recent.start_of(&txn(7)), None);
    }
}
