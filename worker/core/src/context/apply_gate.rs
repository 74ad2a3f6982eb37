//! Lets a diff hold the sync unit between two transactions for a moment.
//!
//! A hold makes a snapshot of the target match a snapshot of the source. It only saves work: the diff reads from the
//! target what is really applied, and the fence protects its repairs. The sync unit may therefore end a hold at any time.
use std::sync::Arc;

use dm_binlog::{BinlogPosition, Gtid, GtidSet};
use dm_schema::TableName;
use tokio::sync::{Mutex, MutexGuard, mpsc, watch};

/// The known bounds of the transactions in a snapshot of the source.
#[derive(Debug, Clone, Default)]
pub struct SnapshotBounds {
    /// The snapshot contains every transaction up to this position, if one is known.
    pub lower: Option<BinlogPosition>,
    /// The snapshot contains these transactions, if the task uses MySQL's GTIDs.
    pub gtids: Option<GtidSet>,
    /// The snapshot contains no transaction after this position.
    pub upper: BinlogPosition,
}

impl SnapshotBounds {
    /// Returns whether the snapshot is certain to contain the transaction that ends at `end`.
    pub fn contains(&self, gtid: Option<&Gtid>, end: &BinlogPosition) -> bool {
        self.lower.as_ref().is_some_and(|lower| end <= lower)
            || self.gtids.as_ref().zip(gtid).is_some_and(|(gtids, gtid)| gtids.contains(gtid))
    }
}

/// Where the sync unit is held, with all its batches committed.
#[derive(Debug, Clone)]
pub struct HeldAt {
    /// The identity of the source server that the sync unit reads.
    pub server: String,
    /// A position before which every transaction is applied, if one is known. The exceptions are prepared XA
    /// transactions, which no snapshot contains, and the DDL of `altering`.
    pub applied: Option<BinlogPosition>,
    /// The target tables of a DDL statement that is still running.
    pub altering: Vec<TableName>,
}

/// Asks the sync unit to stop.
#[derive(Debug)]
pub struct HoldRequest {
    /// The sync unit first applies the transactions of this snapshot. Without one, it stops immediately.
    pub after: Option<SnapshotBounds>,
    pub reply: mpsc::Sender<HeldAt>,
}

/// Passes one hold at a time to whichever attempt of the sync unit is running.
#[derive(Debug, Default)]
pub struct ApplyGate {
    request: watch::Sender<Option<Arc<HoldRequest>>>,
    turn: Mutex<()>,
}

impl ApplyGate {
    /// Waits until no other hold exists. The sync unit continues until [`Hold::stop`] is called.
    pub async fn hold(&self) -> Hold<'_> {
        Hold { _turn: self.turn.lock().await, gate: self }
    }

    /// Returns the current and future requests, for the sync unit.
    pub fn requests(&self) -> watch::Receiver<Option<Arc<HoldRequest>>> {
        self.request.subscribe()
    }

    /// Withdraws the current request, so that the sync unit continues.
    pub fn open(&self) {
        self.request.send_replace(None);
    }
}

/// The right to stop the sync unit. Dropping it lets the sync unit continue.
pub struct Hold<'a> {
    gate: &'a ApplyGate,
    _turn: MutexGuard<'a, ()>,
}

impl Hold<'_> {
    /// Waits until the sync unit has stopped, either immediately or `after` a snapshot's transactions. Returns `None`
    /// if the sync unit has ended the hold. The caller must apply a timeout, because no sync unit may be running.
    pub async fn stop(&self, after: Option<SnapshotBounds>) -> Option<HeldAt> {
        let (reply, mut replies) = mpsc::channel(1);
        self.gate.request.send_replace(Some(Arc::new(HoldRequest { after, reply })));
        replies.recv().await
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.gate.open();
    }
}
