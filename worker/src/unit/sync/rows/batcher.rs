//! Whole transactions to batches.
use std::collections::HashMap;

use dm_proto::error::Code;
use dm_target::{Batch, Distance, PartMark, Resume, TxnId};

use super::{changes::Changes, merge::Merger};
use crate::{
    context::SubtaskContext, failure::Failure, guards::loops::Marker, status::SyncStats,
    unit::sync::target::Target,
};

/// Least row bound of a batch while behind, whatever the task file says. The fence, the commit and the wake-ups of both sides
/// are paid once for a batch.
const LEAST_ROWS: u64 = 1000;
/// No batch is larger than this, however large packets may be: it bounds what a lane holds.
const MOST_BYTES: usize = 8 << 20;
/// Transactions are collected up to here only: what waits for the lanes has to be several batches.
const COLLECT_BYTES: usize = 2 << 20;

/// Parts that are sent or wait for it: one runs, one is ready.
const PARTS_IN_FLIGHT: u64 = 2;

/// More transactions than a refused batch may have had, with those in flight beside it.
const CAREFUL: u64 = 10_000;

/// The same where batches had grown for a distant target.
const CAREFUL_GROWN: u64 = 300_000;

/// Row changes of a batch for a target nearby.
pub fn usual_rows(context: &SubtaskContext) -> u64 {
    u64::from(context.subtask.syncer.batch).max(LEAST_ROWS)
}

/// Collects transactions; caught up a batch is one, behind it grows to its bounds.
pub struct Batcher<'a> {
    target: Target<'a>,
    sync: &'a SyncStats,
    /// Transactions of the batch that is being collected.
    txns: Vec<TxnId>,
    merger: Merger,
    marker: Marker,
    /// A change that matches no row stops the task, also where a key says which row is meant.
    strict: bool,
    max_rows: u64,
    /// Batches grow with it.
    distance: Distance,
    /// So many of the next transactions travel in batches that have not grown.
    usual: u64,
    max_bytes: usize,
    packet: usize,
    /// Parts that are applied of a transaction that is not.
    parts: HashMap<TxnId, PartMark>,
    /// So many of the next transactions travel alone: the target has refused a batch, and which of it is not known.
    alone: u64,
    /// They join the set with the next transaction.
    joins: Vec<TxnId>,
}

/// What has to be known of parts that were applied before.
pub type Applied<'a> = Option<&'a PartMark>;

impl<'a> Batcher<'a> {
    pub fn new(target: Target<'a>, context: &'a SubtaskContext, resume: &Resume) -> Self {
        let (sync, syncer) = (&context.status.sync, &context.subtask.syncer);
        let packet = resume.max_allowed_packet;
        Self {
            target,
            sync,
            txns: Vec::new(),
            merger: Merger::default(),
            marker: Marker::default(),
            strict: syncer.strict,
            max_rows: usual_rows(context),
            distance: target.distance(),
            usual: if context.lessons.take_usual_batches() { CAREFUL_GROWN } else { 0 },
            max_bytes: context.lessons.batch_bytes((packet / 2).min(MOST_BYTES)),
            packet,
            parts: resume.parts.iter().map(|p| (p.txn.clone(), p.clone())).collect(),
            alone: if context.lessons.take_one_by_one() { CAREFUL } else { 0 },
            joins: Vec::new(),
        }
    }

    /// The part of this transaction that is applied already.
    pub fn applied_part(&self, txn: &TxnId) -> Applied<'_> {
        self.parts.get(txn)
    }

    pub fn is_empty(&self) -> bool {
        self.txns.is_empty()
    }

    /// True when the changes of one transaction are more than one packet may hold; once it is `cut`, its parts are smaller,
    /// since each of them is held in several copies.
    pub fn too_large(&self, changes: &Changes, cut: bool) -> bool {
        changes.sql_bytes() > if cut { self.max_bytes.min(COLLECT_BYTES) } else { self.max_bytes }
    }

    /// The target would end the connection at such a packet, again and again: said before it is sent.
    pub fn check_fits(&self, changes: &Changes) -> Result<(), Failure> {
        // What the fence and the record of a batch add to it.
        const REST: usize = 128 << 10;
        if changes.sql_bytes().saturating_add(REST) <= self.packet {
            return Ok(());
        }
        Err(Failure::new(
            Code::TargetFull,
            format!(
                "rows of one event are {} bytes of text, more than the target's max_allowed_packet of {} takes",
                changes.sql_bytes(),
                self.packet
            ),
        )
        .workaround("Please set max_allowed_packet of the target to 1G and resume the task."))
    }

    /// Hands over one part of a large transaction; its commit event has been read.
    pub async fn part(&mut self, txn: &TxnId, changes: &mut Changes) -> Result<(), Failure> {
        self.flush().await?;
        self.target.below(PARTS_IN_FLIGHT).await;
        let mut batch = Batch::new();
        batch.part =
            Some(PartMark { txn: txn.clone(), ordinal: changes.ordinal, checksum: changes.checksum });
        batch.origins = Marker { origins: changes.origins.clone(), ..Marker::default() }.encode();
        let mut merger = Merger::default();
        merger.add(changes, 0);
        merger.move_into(&mut batch, self.strict);
        self.target.submit(batch).await
    }

    /// A transaction that joins the set with the next one that is added.
    pub fn join(&mut self, txn: TxnId) {
        self.joins.push(txn);
    }

    /// Adds a whole transaction, or the rest of one; `rows` is how many changes it had.
    pub async fn add(&mut self, txn: TxnId, changes: &mut Changes, rows: u64) -> Result<(), Failure> {
        let distance = if self.usual > 0 { Distance::default() } else { self.distance };
        self.usual = self.usual.saturating_sub(1);
        let max_rows = self.max_rows.max(distance.rows());
        if self.merger.bytes() + changes.sql_bytes() > self.max_bytes.min(COLLECT_BYTES * distance.growth()) {
            self.flush().await?;
        }
        self.txns.append(&mut self.joins);
        self.marker.origins.extend(&changes.origins);
        self.merger.add(changes, self.txns.len());
        let large = self.parts.remove(&txn).is_some();
        self.txns.push(txn);
        self.sync.added(rows);
        let alone = self.alone > 0;
        self.alone = self.alone.saturating_sub(1);
        if alone || large || self.merger.rows() >= max_rows || self.txns.len() as u64 >= max_rows {
            self.flush().await?;
        }
        Ok(())
    }

    /// Hands over what is there.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        if self.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.txns = std::mem::take(&mut self.txns);
        batch.txns.first().into_iter().for_each(|txn| self.sync.submitted(txn));
        batch.origins = std::mem::take(&mut self.marker).encode();
        self.merger.move_into(&mut batch, self.strict);
        self.target.submit(batch).await
    }
}

/// Compares what is skipped of a transaction with what its part's record says.
pub fn check_part(part: &PartMark, changes: &Changes) -> Result<(), Failure> {
    if part.ordinal == changes.ordinal && part.checksum == changes.checksum {
        return Ok(());
    }
    Err(Failure::new(
        Code::SourceLacksTransactions,
        format!(
            "transaction {} was applied up to its row change {}, and the source now gives other changes for it",
            part.txn, part.ordinal
        ),
    ))
}
