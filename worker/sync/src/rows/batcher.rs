//! Collects complete transactions into batches.
use std::collections::HashMap;

use dm_proto::error::Code;
use dm_target::{Batch, PartMark, ResumeState, RoundTripTime, TxnId};
use dm_worker_core::{
    context::{SubtaskContext, lane_count},
    guards::loops::OriginMarker,
    status::SyncStats,
};
use dm_worker_db::failure::Failure;

use super::{changes::TransactionChanges, merge::Merger};
use crate::target::SyncTarget;

/// The lowest row limit of a batch, regardless of the task file. Each batch costs a fence check, a commit and
/// a wake-up on both sides.
const MIN_ROW_LIMIT: u64 = 1000;
/// The row limit for a fast target. It does not raise the number of transactions, which a rejection sends one by one.
const FAST_ROW_LIMIT: u64 = 4000;
/// The maximum size of a batch regardless of `max_allowed_packet`. It bounds the memory of a lane.
const MAX_BATCH_BYTES: usize = 8 << 20;
/// The size at which a batch takes no more transactions. It is small enough for several batches to fit into
/// the lanes' queue.
const COLLECT_BYTES: usize = 2 << 20;

/// The room in a request for the fence check and the progress record.
const OVERHEAD_BYTES: usize = 128 << 10;

/// The full batches per lane that may be in flight. In a longer queue, more batches conflict with each other, and
/// their conflict tokens no longer fit into the CPU's cache. Enlarged batches count twice.
const BATCHES_PER_LANE: u64 = 4;
/// The parts of a large transaction that may be in flight.
const PARTS_IN_FLIGHT: u64 = 3;
/// The size of each part after the first, for a target with low latency.
const PART_BYTES: usize = 1 << 20;

/// How many transactions are sent individually after the target has rejected a batch. It covers that batch
/// and all others in flight.
const UNBATCHED_RETRY_TRANSACTIONS: u64 = 10_000;

/// How many transactions are sent in batches of the base size after the target has rejected a batch that was
/// enlarged for high latency.
const BASE_SIZE_RETRY_TRANSACTIONS: u64 = 300_000;

/// Returns the maximum number of row changes in a batch for a target with low latency.
pub(crate) fn base_row_limit(context: &SubtaskContext) -> u64 {
    u64::from(context.subtask.syncer.batch).max(MIN_ROW_LIMIT)
}

/// The sizes at which a batch is full.
struct BatchLimits {
    transactions: u64,
    rows: u64,
    bytes: usize,
}

/// Collects transactions into batches. A batch holds one transaction while the task is caught up, and grows
/// to its limits while the task lags.
pub(crate) struct Batcher<'a> {
    target: SyncTarget<'a>,
    stats: &'a SyncStats,
    /// Transactions of the batch that is being collected.
    txns: Vec<TxnId>,
    merger: Merger,
    marker: OriginMarker,
    /// Whether a change that matches no row stops the task even in a table with a key.
    strict: bool,
    max_rows: u64,
    max_in_flight: u64,
    /// The latency to the target. Higher latency enlarges the batches.
    distance: RoundTripTime,
    /// The number of upcoming transactions whose batches are not enlarged.
    base_size_remaining: u64,
    max_bytes: usize,
    max_allowed_packet: usize,
    /// The progress of the large transactions that an earlier attempt has applied in part.
    applied_parts: HashMap<TxnId, PartMark>,
    /// The number of upcoming transactions that are sent individually, to find the one that the target
    /// rejects.
    unbatched_remaining: u64,
    /// Transactions that enter the executed set together with the next added transaction.
    attached_txns: Vec<TxnId>,
}

impl<'a> Batcher<'a> {
    pub(crate) fn new(target: SyncTarget<'a>, context: &'a SubtaskContext, resume: &ResumeState) -> Self {
        let syncer = &context.subtask.syncer;
        let max_allowed_packet = resume.max_allowed_packet;
        let max_bytes = (max_allowed_packet / 2).min(MAX_BATCH_BYTES).min(context.profile.max_batch_bytes());

        Self {
            target,
            stats: &context.status.sync,
            txns: Vec::new(),
            merger: Merger::default(),
            marker: OriginMarker::default(),
            strict: syncer.strict,
            max_in_flight: BATCHES_PER_LANE * u64::from(lane_count(syncer.worker_count)),
            max_rows: base_row_limit(context),
            distance: target.distance(),
            base_size_remaining: if context.retry_hints.take_usual_batches() {
                BASE_SIZE_RETRY_TRANSACTIONS
            } else {
                0
            },
            max_bytes: context.retry_hints.batch_bytes(max_bytes),
            max_allowed_packet,
            applied_parts: resume.parts.iter().map(|part| (part.txn.clone(), part.clone())).collect(),
            unbatched_remaining: if context.retry_hints.take_one_by_one() {
                UNBATCHED_RETRY_TRANSACTIONS
            } else {
                0
            },
            attached_txns: Vec::new(),
        }
    }

    /// Returns how far an earlier attempt has applied a large transaction, if it has started it.
    pub(crate) fn applied_part(&self, txn: &TxnId) -> Option<&PartMark> {
        self.applied_parts.get(txn)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.txns.is_empty() && self.merger.row_count() == 0
    }

    /// Returns whether a transaction's changes must be submitted as a separate part. The limit is lower once the
    /// transaction `is_split`, because each part is held in memory in several copies. Changes that scan a table keep
    /// the higher limit, because each part costs another scan.
    pub(crate) fn exceeds_batch_size(&self, changes: &TransactionChanges, is_split: bool) -> bool {
        let part_bytes = COLLECT_BYTES.min(PART_BYTES * self.distance.size_factor());
        let limit =
            if is_split && !changes.has_scans { self.max_bytes.min(part_bytes) } else { self.max_bytes };
        changes.sql_bytes() > limit
    }

    /// Returns whether the changes so far must be submitted before an event of `event_bytes` is added to them. Escaping
    /// can double the size of its values.
    pub(crate) fn may_exceed_packet(&self, changes: &TransactionChanges, event_bytes: usize) -> bool {
        !changes.encoded.is_empty()
            && changes.sql_bytes() + 2 * event_bytes + OVERHEAD_BYTES > self.max_allowed_packet
    }

    /// Fails if the changes exceed the target's `max_allowed_packet`. The target would otherwise close the
    /// connection on every retry.
    pub(crate) fn check_max_allowed_packet(&self, changes: &TransactionChanges) -> Result<(), Failure> {
        if changes.sql_bytes().saturating_add(OVERHEAD_BYTES) <= self.max_allowed_packet {
            return Ok(());
        }
        Err(Failure::new(
            Code::TargetFull,
            format!(
                "cannot write the rows of one event to the target: their {} bytes of SQL do not fit into \
                 its max_allowed_packet of {}",
                changes.sql_bytes(),
                self.max_allowed_packet
            ),
        )
        .workaround(dm_worker_core::target_server::RAISE_PACKET_LIMIT_WORKAROUND))
    }

    /// Submits `changes` as one part of a large transaction. The transaction's commit event must have been
    /// read.
    pub(crate) async fn submit_part(
        &mut self,
        txn: &TxnId,
        changes: &mut TransactionChanges,
    ) -> Result<(), Failure> {
        self.flush().await?;
        self.target.wait_for_in_flight_below(PARTS_IN_FLIGHT).await;

        let mut batch = Batch::new();
        batch.part =
            Some(PartMark { txn: txn.clone(), ordinal: changes.ordinal, checksum: changes.checksum });
        batch.origins = OriginMarker { origins: changes.origins.clone(), ..OriginMarker::default() }.encode();
        self.merger.add_changes(changes, 0);
        self.submit(batch).await
    }

    /// Makes a transaction, such as an XA PREPARE, enter the executed set atomically with the next added
    /// transaction.
    pub(crate) fn attach_to_next(&mut self, txn: TxnId) {
        self.attached_txns.push(txn);
    }

    /// Adds a complete transaction, or its last part, to the batch, and submits the batch if it is full.
    /// `rows` is the transaction's total number of changes.
    pub(crate) async fn add_transaction(
        &mut self,
        txn: TxnId,
        changes: &mut TransactionChanges,
        rows: u64,
    ) -> Result<(), Failure> {
        let limits = self.current_limits();
        self.base_size_remaining = self.base_size_remaining.saturating_sub(1);
        if self.merger.sql_bytes() + changes.sql_bytes() > limits.bytes {
            self.flush().await?;
        }

        self.txns.append(&mut self.attached_txns);
        self.marker.origins.extend(&changes.origins);
        self.merger.add_changes(changes, self.txns.len());
        let was_applied_in_part = self.applied_parts.remove(&txn).is_some();
        self.txns.push(txn);
        self.stats.add_to_batch(rows);

        let is_sent_alone = self.unbatched_remaining > 0;
        self.unbatched_remaining = self.unbatched_remaining.saturating_sub(1);

        let is_full = self.merger.row_count() >= limits.rows || self.txns.len() as u64 >= limits.transactions;
        if is_full && self.merger.row_count() > 0 {
            let is_enlarged = self.merger.row_count() > limits.transactions;
            let max_in_flight = if is_enlarged { self.max_in_flight / 2 } else { self.max_in_flight };
            self.target.wait_for_in_flight_below(max_in_flight).await;
        }
        if is_sent_alone || was_applied_in_part || is_full {
            self.flush().await?;
        }
        Ok(())
    }

    /// Returns the limits that suit the target's latency and its recent speed.
    fn current_limits(&self) -> BatchLimits {
        let distance = if self.base_size_remaining > 0 { RoundTripTime::default() } else { self.distance };

        // An overloaded target also has a long round trip, but cannot apply large batches quickly.
        let affordable_rows = self.target.rows_per_request();
        let transactions = self.max_rows.max(distance.batch_rows().min(affordable_rows));
        let rows = transactions.max(FAST_ROW_LIMIT.min(affordable_rows));

        // A batch normally has only as many rows as can be read ahead. A distant target keeps its larger batches,
        // because small ones would cost it more than the pages that it has to read twice.
        let max_read_rows = self.target.max_read_ahead_rows().unwrap_or(u64::MAX).max(distance.batch_rows());

        BatchLimits {
            transactions,
            rows: rows.min(max_read_rows),
            bytes: self.max_bytes.min(COLLECT_BYTES * distance.size_factor()),
        }
    }

    /// Adds changes whose transactions were submitted without them.
    pub(crate) async fn add_deferred(&mut self, changes: &mut TransactionChanges) -> Result<(), Failure> {
        self.check_max_allowed_packet(changes)?;
        if self.merger.row_count() >= self.max_rows
            || self.merger.sql_bytes() + changes.sql_bytes() > self.max_bytes.min(COLLECT_BYTES)
        {
            self.flush().await?;
        }

        self.marker.origins.extend(&changes.origins);
        self.merger.add_changes(changes, 0);
        Ok(())
    }

    /// Submits the collected transactions to the target as one batch, without waiting for the commit.
    pub(crate) async fn flush(&mut self) -> Result<(), Failure> {
        if self.is_empty() {
            return Ok(());
        }

        let mut batch = Batch::new();
        batch.txns = std::mem::take(&mut self.txns);
        if let Some(first) = batch.txns.first() {
            self.stats.record_batch_submitted(first);
        }
        batch.origins = std::mem::take(&mut self.marker).encode();
        self.submit(batch).await
    }

    /// Moves the merged changes into `batch`, and queues it on a lane.
    async fn submit(&mut self, mut batch: Batch) -> Result<(), Failure> {
        if let Some(in_flight) = self.target.tokens_in_flight(self.merger.tokens()) {
            self.merger.find_independent_changes(in_flight, batch.part.is_some());
        }
        if self.target.wants_reads(self.merger.row_count()) {
            batch.reads = self.merger.page_reads();
        }

        self.merger.move_into(&mut batch, self.strict);
        self.target.submit(batch).await
    }
}

/// Checks that the skipped row changes of a partly applied transaction match the count and the checksum
/// recorded on the target.
pub(crate) fn check_applied_part(part: &PartMark, changes: &TransactionChanges) -> Result<(), Failure> {
    if part.ordinal == changes.ordinal && part.checksum == changes.checksum {
        return Ok(());
    }
    Err(Failure::new(
        Code::SourceLacksTransactions,
        format!(
            "cannot resume transaction {}: its first {} row changes were already applied, but the source \
             now sends different changes for it",
            part.txn, part.ordinal
        ),
    ))
}
