//! Buffers prepared XA transactions until the source commits them or rolls them back.
//!
//! Their rows become visible at the commit, so they are applied in the order of the commits. Until then each
//! is a gap in the executed set, and a restarted stream begins before it.
use std::sync::Arc;

use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_target::TxnId;
use dm_worker_db::failure::Failure;

use super::{
    Transaction,
    spool_space::SpoolSpace,
    xid::{XaStep, Xid},
};

/// The number of prepared transactions is limited, because each is a gap in the executed set, whose text is sent with
/// every request to the target.
const MAX_PREPARED: usize = 1024;
/// The number of transactions that have spilled to disk is limited, because each keeps a file open.
const MAX_SPILLED: usize = 64;
/// A larger transaction spills to disk, because it may wait for a long time. Smaller transactions spill when
/// together they exceed the memory limit of one spool.
const SPILL_THRESHOLD_BYTES: u64 = 256 << 10;
const MAX_LISTED_IN_STATUS: usize = 4;

struct PreparedTransaction {
    xid: Xid,
    txn: TxnId,
    transaction: Transaction,
}

/// The XA transactions that are prepared, but neither committed nor rolled back.
pub struct PreparedXa {
    /// The transactions in the order in which they were prepared.
    waiting: Vec<PreparedTransaction>,
    space: Arc<SpoolSpace>,
}

impl PreparedXa {
    pub fn new(space: Arc<SpoolSpace>) -> Self {
        Self { waiting: Vec::new(), space }
    }

    /// Buffers a prepared transaction until it is resolved. Fails on a duplicate XID, or if too many are
    /// buffered.
    pub fn insert(&mut self, xid: Xid, txn: TxnId, mut transaction: Transaction) -> Result<(), Failure> {
        if self.waiting.iter().any(|p| p.xid == xid) {
            return Err(Failure::new(
                Code::BinlogCorrupt,
                format!(
                    "the XA transaction {xid} is prepared a second time, and was neither committed nor rolled back before"
                ),
            ));
        }
        if self.waiting.len() >= MAX_PREPARED {
            return Err(self.limit_exceeded_error(&format!(
                "{MAX_PREPARED} XA transactions are prepared, and neither committed nor rolled back"
            )));
        }

        let held: u64 = self.waiting.iter().map(|p| p.transaction.events.memory_bytes()).sum();
        let bytes = transaction.events.memory_bytes();
        if bytes > SPILL_THRESHOLD_BYTES || held + bytes > self.space.memory_limit_bytes() {
            transaction.events.spill(&self.space)?;
        }

        let files = self.waiting.iter().filter(|p| p.transaction.events.is_on_disk()).count();
        if transaction.events.is_on_disk() && files >= MAX_SPILLED {
            return Err(self.limit_exceeded_error(&format!(
                "{files} XA transactions that are too large for memory are prepared, and neither committed nor rolled back"
            )));
        }

        transaction.events.seal()?;
        self.waiting.push(PreparedTransaction { xid, txn, transaction });
        Ok(())
    }

    /// Returns the error for an exceeded limit, with the advice to resolve the oldest transaction.
    fn limit_exceeded_error(&self, what: &str) -> Failure {
        let first = self.waiting.first().map(|p| p.xid.to_string()).unwrap_or_default();
        Failure::new(
            Code::XaUndecided,
            format!(
                "cannot buffer another prepared XA transaction: on the source, {what}; the oldest is {first}"
            ),
        )
        .workaround(format!(
            "Resolve the transactions on the source with `XA COMMIT {first}` or `XA ROLLBACK {first}` \
             (`XA RECOVER` lists them all), then run `resume-task`."
        ))
    }

    /// Removes the prepared transaction that `xa` commits or rolls back, and returns its id, which joins the
    /// executed set together with `transaction`. A commit moves the prepared rows into `transaction`.
    ///
    /// For an unknown XID, a rollback returns `None`. A commit fails, unless it `needs_no_rows`.
    pub fn resolve(
        &mut self,
        xa: &XaStep,
        transaction: &mut Transaction,
        needs_no_rows: bool,
    ) -> Result<Option<TxnId>, Failure> {
        let xid = xa.xid();
        match (self.take(xid), xa) {
            (Some(prepared), XaStep::Commit(_)) => {
                transaction.events = prepared.transaction.events;
                transaction.has_migrated_rows = prepared.transaction.has_migrated_rows;
                Ok(Some(prepared.txn))
            }
            (Some(prepared), _) => Ok(Some(prepared.txn)),
            // The transaction was prepared before the stream started, so there is nothing to discard.
            (None, XaStep::Rollback(_)) => Ok(None),
            (None, _) if needs_no_rows => Ok(None),
            (None, _) => Err(Failure::new(
                Code::XaUndecided,
                format!(
                    "cannot apply the commit of XA transaction {xid}, because its rows are not known: it \
                     was prepared before the task's start position, or its XA PREPARE was skipped"
                ),
            )
            .workaround(
                "Skip the commit with `binlog skip`, then run `dmctl diff --repair` to write its rows.",
            )),
        }
    }

    fn take(&mut self, xid: &Xid) -> Option<PreparedTransaction> {
        let at = self.waiting.iter().position(|p| p.xid == *xid)?;
        Some(self.waiting.remove(at))
    }

    /// Stops buffering a transaction, and returns its id.
    pub fn remove(&mut self, xid: &Xid) -> Option<TxnId> {
        self.take(xid).map(|prepared| prepared.txn)
    }

    /// Returns the buffered transactions that change no migrated table.
    pub fn without_migrated_rows(&self) -> impl Iterator<Item = (&Xid, &Transaction)> {
        let excluded = self.waiting.iter().filter(|prepared| {
            !prepared.transaction.has_migrated_rows && prepared.transaction.statement_changes.is_empty()
        });
        excluded.map(|prepared| (&prepared.xid, &prepared.transaction))
    }

    /// Returns the buffered transactions.
    pub fn transactions(&self) -> impl Iterator<Item = &Transaction> {
        self.waiting.iter().map(|p| &p.transaction)
    }

    /// Returns the binlog position at which a prepared transaction starts.
    pub fn start_of(&self, xid: &Xid) -> Option<&BinlogPosition> {
        self.waiting.iter().find(|p| p.xid == *xid).map(|p| &p.transaction.start)
    }

    /// Returns the binlog positions at which the prepared transactions start.
    pub fn start_positions(&self) -> impl Iterator<Item = &BinlogPosition> + Clone {
        self.waiting.iter().map(|p| &p.transaction.start)
    }

    /// Describes the oldest prepared transactions, and how to resolve them, for the task's status.
    pub fn status_text(&self) -> String {
        let each = self.waiting.iter().take(MAX_LISTED_IN_STATUS).map(|p| {
            let xid = &p.xid;
            let start = p.transaction.start.text();
            format!(
                "XA transaction {xid}, prepared at {start}, waits for `XA COMMIT {xid}` or `XA ROLLBACK \
                 {xid}` on the source"
            )
        });

        let mut text = each.collect::<Vec<_>>().join("; ");
        if self.waiting.len() > MAX_LISTED_IN_STATUS {
            text.push_str(&format!("; and {} more", self.waiting.len() - MAX_LISTED_IN_STATUS));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::transaction::spool::{SpooledEvent, SpooledRows, tests::table};

    fn space(memory: u64) -> (tempfile::TempDir, Arc<SpoolSpace>) {
        let dir = tempfile::tempdir().unwrap();
        let space = SpoolSpace::new(dir.path().to_owned(), 1 << 30, memory, Arc::default(), Arc::default());
        (dir, Arc::new(space))
    }

    /// Prepares another transaction with one event of `bytes` bytes.
    fn hold(prepared: &mut PreparedXa, number: usize, bytes: usize) -> Result<(), Failure> {
        let gtrid = number.to_string().into_bytes();
        let xid = Xid { format_id: 1, gtrid, bqual: Vec::new() };
        let mut transaction = Transaction::default();
        transaction.events.push(
            SpooledEvent::Rows(SpooledRows {
                resets_omitted: false,
                table: table(0),
                event: Bytes::from(vec![0; bytes]),
            }),
            &prepared.space,
        )?;
        let txn = TxnId::Position { generation: 1, end: BinlogPosition::new("b.000001", number as u64) };
        prepared.insert(xid, txn, transaction)
    }

    fn memory(prepared: &PreparedXa) -> u64 {
        prepared.waiting.iter().map(|p| p.transaction.events.memory_bytes()).sum()
    }

    #[test]
    fn small_transactions_spill_once_the_memory_limit_is_reached() {
        let (_dir, space) = space(1 << 20);
        let mut prepared = PreparedXa::new(Arc::clone(&space));
        for number in 0..10 {
            hold(&mut prepared, number, 200 << 10).unwrap();
        }
        assert!((800 << 10..=1 << 20).contains(&memory(&prepared)), "{}", memory(&prepared));
        assert_eq!(prepared.waiting.iter().filter(|p| p.transaction.events.is_on_disk()).count(), 5);
        // Resolving a transaction frees its memory.
        prepared.take(&prepared.waiting[0].xid.clone()).unwrap();
        hold(&mut prepared, 10, 200 << 10).unwrap();
        assert!(!prepared.waiting.last().unwrap().transaction.events.is_on_disk());
    }

    #[test]
    fn exceeding_a_limit_fails_with_advice() {
        let (_dir, space) = space(16 << 20);
        let mut prepared = PreparedXa::new(Arc::clone(&space));
        for number in 0..MAX_PREPARED {
            hold(&mut prepared, number, 10).unwrap();
        }
        let failure = hold(&mut prepared, MAX_PREPARED, 10).unwrap_err();
        assert!(failure.error.is(Code::XaUndecided));
        assert!(failure.error.message.contains("1024 XA transactions are prepared"), "{failure}");
        assert!(failure.error.workaround.contains("`XA COMMIT X'30',X'',1`"), "{failure:?}");
        let mut prepared = PreparedXa::new(Arc::clone(&space));
        for number in 0..MAX_SPILLED {
            hold(&mut prepared, number, 300 << 10).unwrap();
            assert!(prepared.waiting[number].transaction.events.is_on_disk());
        }
        let failure = hold(&mut prepared, MAX_SPILLED, 300 << 10).unwrap_err();
        assert!(failure.error.message.contains("64 XA transactions that are too large"), "{failure}");
        // A small transaction needs no file.
        hold(&mut prepared, MAX_SPILLED, 10).unwrap();
    }
}
