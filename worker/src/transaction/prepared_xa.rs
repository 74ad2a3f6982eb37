//! XA transactions that are prepared at the source, until they are committed or rolled back there.
//!
//! Their rows are visible to others from the commit on, so they take the commit's place in order. Until then they are
//! holes of the executed set: after a restart reading begins before them.
use std::sync::Arc;

use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_target::TxnId;

use super::{
    assembler::Transaction,
    spool_space::SpoolSpace,
    xid::{Xa, Xid},
};
use crate::failure::Failure;

/// More than this are not held: each is a hole of the executed set, whose text travels with every packet.
const MOST: usize = 1024;
/// So many of them may have a file, which stays open.
const MOST_FILES: usize = 64;
/// A transaction above this gets a file: it may wait for long. So do all that come when those in memory take as much as
/// one that is being read may.
const SMALL_BYTES: u64 = 256 << 10;
/// So many are named in the status.
const SHOWN: usize = 4;

struct Prepared {
    xid: Xid,
    txn: TxnId,
    transaction: Transaction,
}

/// Those that are neither committed nor rolled back.
pub struct PreparedXa {
    /// In the order in which they were prepared.
    waiting: Vec<Prepared>,
    space: Arc<SpoolSpace>,
}

impl PreparedXa {
    pub fn new(space: Arc<SpoolSpace>) -> Self {
        Self { waiting: Vec::new(), space }
    }

    /// Keeps one until it is decided.
    pub fn hold(&mut self, xid: Xid, txn: TxnId, mut transaction: Transaction) -> Result<(), Failure> {
        if self.waiting.iter().any(|p| p.xid == xid) {
            return Err(Failure::new(
                Code::BinlogCorrupt,
                format!(
                    "the XA transaction {xid} is prepared a second time, and was neither committed nor rolled back before"
                ),
            ));
        }
        if self.waiting.len() >= MOST {
            return Err(self.too_many(&format!(
                "{MOST} XA transactions are prepared, and neither committed nor rolled back"
            )));
        }
        let held: u64 = self.waiting.iter().map(|p| p.transaction.events.memory_bytes()).sum();
        let bytes = transaction.events.memory_bytes();
        if bytes > SMALL_BYTES || held + bytes > self.space.memory_bytes() {
            transaction.events.spill(&self.space)?;
        }
        let files = self.waiting.iter().filter(|p| p.transaction.events.is_on_disk()).count();
        if transaction.events.is_on_disk() && files >= MOST_FILES {
            return Err(self.too_many(&format!(
                "{files} XA transactions that are too large for memory are prepared, and neither committed nor rolled back"
            )));
        }
        transaction.events.seal()?;
        self.waiting.push(Prepared { xid, txn, transaction });
        Ok(())
    }

    /// What helps: one that is decided makes space for the next.
    fn too_many(&self, what: &str) -> Failure {
        let first = self.waiting.first().map(|p| p.xid.to_string()).unwrap_or_default();
        Failure::new(Code::XaUndecided, format!("{what}, the first is {first}")).workaround(format!(
            "Please decide them at the source: `XA COMMIT {first}` or `XA ROLLBACK {first}` (`XA RECOVER` lists all), then execute `resume-task`."
        ))
    }

    /// Gives the transaction that decides one what it decides: the rows, and the name that joins the executed set with its own. `replaced`: an
    /// operator says what becomes of the deciding one.
    pub fn decide(
        &mut self,
        xa: &Xa,
        transaction: &mut Transaction,
        replaced: bool,
    ) -> Result<Option<TxnId>, Failure> {
        let (Xa::Prepare(xid) | Xa::Commit(xid) | Xa::Rollback(xid)) = xa;
        match (self.take(xid), xa) {
            (Some(prepared), Xa::Commit(_)) => {
                transaction.events = prepared.transaction.events;
                Ok(Some(prepared.txn))
            }
            (Some(prepared), _) => Ok(Some(prepared.txn)),
            // It was prepared before this stream began, and nothing of it is here.
            (None, Xa::Rollback(_)) => Ok(None),
            (None, _) if replaced => Ok(None),
            (None, _) => Err(Failure::new(
                Code::XaUndecided,
                format!(
                    "the XA transaction {xid} is committed here, and its rows are not known: it was prepared before the position where the task began, or its XA PREPARE was skipped"
                ),
            )
            .workaround("Please load the tables that it changed anew, or write its rows at the target by hand and skip it.")),
        }
    }

    fn take(&mut self, xid: &Xid) -> Option<Prepared> {
        let at = self.waiting.iter().position(|p| p.xid == *xid)?;
        Some(self.waiting.remove(at))
    }

    /// Where they begin.
    pub fn starts(&self) -> impl Iterator<Item = &BinlogPosition> + Clone {
        self.waiting.iter().map(|p| &p.transaction.start)
    }

    /// For people: which they are, and what decides them.
    pub fn text(&self) -> String {
        let each = self.waiting.iter().take(SHOWN).map(|p| {
            let (xid, start) = (&p.xid, p.transaction.start.text());
            format!(
                "XA transaction {xid}, prepared at {start}, waits for `XA COMMIT {xid}` or `XA ROLLBACK {xid}` at the source"
            )
        });
        let mut text = each.collect::<Vec<_>>().join("; ");
        if self.waiting.len() > SHOWN {
            text.push_str(&format!("; and {} more", self.waiting.len() - SHOWN));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::transaction::spool::{Held, HeldRows, tests::table};

    fn space(memory: u64) -> (tempfile::TempDir, Arc<SpoolSpace>) {
        let dir = tempfile::tempdir().unwrap();
        let space = SpoolSpace::new(dir.path().to_owned(), 1 << 30, memory, Arc::default(), Arc::default());
        (dir, Arc::new(space))
    }

    /// Holds one more, of so many bytes.
    fn hold(prepared: &mut PreparedXa, number: usize, bytes: usize) -> Result<(), Failure> {
        let gtrid = number.to_string().into_bytes();
        let xid = Xid { format_id: 1, gtrid, bqual: Vec::new() };
        let mut transaction = Transaction::default();
        transaction.events.push(
            Held::Rows(HeldRows {
                resets_omitted: false,
                table: table(0),
                event: Bytes::from(vec![0; bytes]),
            }),
            &prepared.space,
        )?;
        let txn = TxnId::Position { generation: 1, end: BinlogPosition::new("b.000001", number as u64) };
        prepared.hold(xid, txn, transaction)
    }

    fn memory(prepared: &PreparedXa) -> u64 {
        prepared.waiting.iter().map(|p| p.transaction.events.memory_bytes()).sum()
    }

    #[test]
    fn small_ones_wait_in_memory_up_to_its_bound_and_then_on_disk() {
        let (_dir, space) = space(1 << 20);
        let mut prepared = PreparedXa::new(Arc::clone(&space));
        for number in 0..10 {
            hold(&mut prepared, number, 200 << 10).unwrap();
        }
        assert!((800 << 10..=1 << 20).contains(&memory(&prepared)), "{}", memory(&prepared));
        assert_eq!(prepared.waiting.iter().filter(|p| p.transaction.events.is_on_disk()).count(), 5);
        // Room is made by a decision.
        prepared.take(&prepared.waiting[0].xid.clone()).unwrap();
        hold(&mut prepared, 10, 200 << 10).unwrap();
        assert!(!prepared.waiting.last().unwrap().transaction.events.is_on_disk());
    }

    #[test]
    fn what_is_one_too_many_stops_with_what_to_do() {
        let (_dir, space) = space(16 << 20);
        let mut prepared = PreparedXa::new(Arc::clone(&space));
        for number in 0..MOST {
            hold(&mut prepared, number, 10).unwrap();
        }
        let failure = hold(&mut prepared, MOST, 10).unwrap_err();
        assert!(failure.error.is(Code::XaUndecided));
        assert!(failure.error.message.contains("1024 XA transactions are prepared"), "{failure}");
        assert!(failure.error.workaround.contains("`XA COMMIT X'30',X'',1`"), "{failure:?}");
        let mut prepared = PreparedXa::new(Arc::clone(&space));
        for number in 0..MOST_FILES {
            hold(&mut prepared, number, 300 << 10).unwrap();
            assert!(prepared.waiting[number].transaction.events.is_on_disk());
        }
        let failure = hold(&mut prepared, MOST_FILES, 300 << 10).unwrap_err();
        assert!(failure.error.message.contains("64 XA transactions that are too large"), "{failure}");
        // A small one needs none.
        hold(&mut prepared, MOST_FILES, 10).unwrap();
    }
}
