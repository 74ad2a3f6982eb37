//! The state that all connections of an attachment share.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use dm_dial::error_number::ER_NET_PACKET_TOO_LARGE;
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt as _;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{
    conflict_detector::{BatchRef, ConflictDetector},
    ddl::DdlRecord,
    error::{ConnectionRole, ErrorContext, Operation, TargetError},
    executed::ExecutedSet,
    lane_progress::LaneProgress,
    link::{Link, StatementResult},
    meta_rows,
    names::MetaNames,
    read_ahead::queue::ReadQueue,
    request::Request,
    resume::TargetStats,
    round_trip::RoundTripTime,
    spec::TargetSpec,
    throughput::Throughput,
    times::ExecutionTimes,
    tracker::AckTracker,
    txn::TxnId,
};

/// How long a request is retried after lock conflicts before a warning is logged.
const LOCK_WARNING_DELAY: Duration = Duration::from_secs(5);

/// The large transaction that is being applied in parts.
#[derive(Debug)]
pub(crate) struct SplitTransaction {
    pub(crate) txn: TxnId,
    /// The lane whose row holds the mark.
    pub(crate) lane: u32,
    /// The latest part.
    pub(crate) latest: BatchRef,
}

/// The mutable state of an attachment. None of it survives a failure.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) tracker: AckTracker,
    pub(crate) detector: ConflictDetector,
    /// `done` of each lane as last acknowledged.
    pub(crate) lane_done: Vec<LaneProgress>,
    pub(crate) control_done: LaneProgress,
    /// The last acknowledged checkpoint.
    pub(crate) checkpointed: ExecutedSet,
    pub(crate) generation: u64,
    /// The value of [`crate::CheckpointRow::windows`].
    pub(crate) windows: String,
    /// The transactions, with their stored ids, of the done DDL records that no checkpoint covers yet.
    pub(crate) ddl_done: Vec<(TxnId, String)>,
    /// The next checkpoint must delete the lane rows beyond the current lane count.
    pub(crate) has_surplus_lanes: bool,
    pub(crate) split_transaction: Option<SplitTransaction>,
    /// The lane of each load chunk whose last batch has not been submitted yet.
    pub(crate) open_chunks: HashMap<u64, u32>,
    /// The number of load batches in flight on each lane.
    pub(crate) chunk_batches: HashMap<u32, usize>,
    /// The tables of the running concurrent DDL.
    pub(crate) ddl_tables: Vec<u64>,
    /// The marker of origins for each DDL transaction that is not applied yet.
    pub(crate) ddl_origins: HashMap<TxnId, Vec<u8>>,
    /// The caller is waiting for the concurrent DDL in order to run another.
    pub(crate) expects_ddl: bool,
    /// The executed statement whose done record the next control request has to carry.
    pub(crate) postponed_done: Option<DdlRecord>,
    /// The next statement, if a checkpoint has stored its intent and its session is set up.
    pub(crate) stored_intent: Option<DdlRecord>,
    /// A DDL statement with an unknown outcome must be resolved first.
    pub(crate) has_unfinished_ddl: bool,
    /// The transactions of the request that the target rejected.
    pub(crate) rejected_transactions: Vec<TxnId>,
    /// The [`crate::Batch::described_rows`] of all requests that the target rejected.
    pub(crate) rejected_rows: Vec<(u64, Vec<u8>)>,
    /// The index of the rejected statement in a multi-statement DDL.
    pub(crate) rejected_statement: usize,
    /// The number of index builds that were sent on their own connections, and have had no response.
    pub(crate) index_builds: usize,
    /// Whether the batches of load chunks are written with `sql_log_bin = 0`.
    pub(crate) skips_binlog_of_chunks: bool,
    /// The load has finished, and this attachment's lane rows are deleted.
    pub(crate) load_finished: bool,
    pub(crate) in_flight: u64,
    pub(crate) stats: TargetStats,
    pub(crate) times: ExecutionTimes,
}

impl State {
    /// Adds a transaction that no batch has applied to the executed set.
    pub(crate) fn add_applied(&mut self, txn: TxnId) -> Result<(), TargetError> {
        let number = self.tracker.push(vec![txn], None)?;
        self.tracker.ack(number)?;
        self.stats.transactions += 1;
        Ok(())
    }
}

/// The connection of lane -1.
pub(crate) struct ControlLane {
    pub(crate) link: Link,
    /// The last known `seq` of the control row.
    pub(crate) seq: u64,
    /// See [`crate::exclusive::Exclusive`].
    pub(crate) busy: bool,
}

/// The DDL connection. Its user lock lets the next owner verify that no earlier DDL is running.
pub(crate) struct DdlLink {
    pub(crate) link: Link,
    /// See [`crate::exclusive::Exclusive`].
    pub(crate) busy: bool,
}

/// The state that all connections of an attachment share.
pub(crate) struct Shared {
    pub(crate) spec: TargetSpec,
    pub(crate) names: MetaNames,
    pub(crate) attempt: u64,
    /// The target's `max_allowed_packet`.
    pub(crate) max_packet: usize,
    state: Mutex<State>,
    failure: Mutex<Option<TargetError>>,
    /// Cancelled when the attachment fails or is closed. Every task then closes its connection.
    pub(crate) dead: CancellationToken,
    pub(crate) in_flight: watch::Sender<u64>,
    /// Per lane: number of the last acknowledged batch plus one.
    pub(crate) lane_acked: Vec<watch::Sender<u64>>,
    pub(crate) queue: Arc<Semaphore>,
    /// The total number of permits in `queue`.
    pub(crate) queue_bytes: usize,
    pub(crate) round_trip_time: RoundTripTime,
    pub(crate) throughput: Throughput,
    pub(crate) read_ahead: ReadQueue,
    pub(crate) last_lock_timeout: watch::Sender<Option<Instant>>,
    /// Serialises the operations that must happen in source order.
    pub(crate) order: tokio::sync::Mutex<()>,
    pub(crate) control: tokio::sync::Mutex<ControlLane>,
    /// Must be locked before `control`, never after it.
    pub(crate) ddl: tokio::sync::Mutex<DdlLink>,
    /// Whether a concurrent DDL is running.
    pub(crate) ddl_open: watch::Sender<bool>,
    /// See [`crate::Attachment::closed_gracefully`].
    pub(crate) closed_gracefully: Arc<AtomicBool>,
}

impl Shared {
    pub(crate) fn new(
        spec: TargetSpec,
        names: MetaNames,
        attempt: u64,
        (max_packet, round_trip_time): (usize, RoundTripTime),
        state: State,
        control: ControlLane,
        ddl: Link,
    ) -> Self {
        // On a target that tracks writesets, a load writes entire chunks as batches. Four of them must fit into the
        // queue, so the queue is at least doubled.
        let has_large_batches = spec.loads && spec.profile.writeset_history.is_some();
        let factor = round_trip_time.size_factor().max(if has_large_batches { 2 } else { 1 });
        let queue_bytes = spec.limits.queue_bytes.saturating_mul(factor);
        let queue_bytes = queue_bytes.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));

        Self {
            lane_acked: state.lane_done.iter().map(|_| watch::Sender::new(0)).collect(),
            queue: Arc::new(Semaphore::new(queue_bytes)),
            queue_bytes,
            round_trip_time,
            throughput: Throughput::default(),
            read_ahead: ReadQueue::new(spec.profile.buffer_pool_pages),
            last_lock_timeout: watch::Sender::new(None),
            names,
            attempt,
            max_packet,
            spec,
            state: Mutex::new(state),
            failure: Mutex::new(None),
            dead: CancellationToken::new(),
            in_flight: watch::Sender::new(0),
            order: tokio::sync::Mutex::new(()),
            control: tokio::sync::Mutex::new(control),
            ddl: tokio::sync::Mutex::new(DdlLink { link: ddl, busy: false }),
            ddl_open: watch::Sender::new(false),
            closed_gracefully: Arc::default(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Fails the attachment, which closes all its connections. Only the first error is kept.
    pub(crate) fn fail(&self, error: TargetError) {
        let mut failure = self.failure.lock();
        if failure.is_none() {
            if error.is_fence_rejection() {
                tracing::warn!(
                    source = %self.spec.source_id, task = %self.spec.task, epoch = self.spec.epoch, %error,
                    "the target's fence rejected a write"
                );
            } else if error != TargetError::Closed {
                tracing::warn!(
                    source = %self.spec.source_id, task = %self.spec.task, epoch = self.spec.epoch, %error,
                    "closing all connections to the target after an error"
                );
            }
            *failure = Some(error);
        }
        drop(failure);

        self.dead.cancel();
        self.queue.close();
    }

    pub(crate) fn failure(&self) -> Option<TargetError> {
        self.failure.lock().clone()
    }

    /// Returns the error that failed the attachment, or [`TargetError::Closed`] if there is none.
    pub(crate) fn failure_reason(&self) -> TargetError {
        self.failure().unwrap_or(TargetError::Closed)
    }

    pub(crate) fn check_alive(&self) -> Result<(), TargetError> {
        if self.dead.is_cancelled() { Err(self.failure_reason()) } else { Ok(()) }
    }

    /// Waits until no batch is in flight and no concurrent DDL is running.
    pub(crate) async fn drained(&self) -> Result<(), TargetError> {
        self.wait_for_ddl().await?;
        let mut in_flight = self.in_flight.subscribe();
        tokio::select! {
            biased;
            () = self.dead.cancelled() => Err(self.failure_reason()),
            waited = in_flight.wait_for(|n| *n == 0) => waited.map(drop).map_err(|_| TargetError::Closed),
        }
    }

    /// Returns whether a statement of this attachment may hold a lock for hours.
    fn runs_long_ddl(&self) -> bool {
        let is_open = *self.ddl_open.borrow();
        is_open || self.state().index_builds > 0
    }

    pub(crate) fn set_in_flight(&self, state: &mut State, count: u64) {
        state.in_flight = count;
        self.in_flight.send_replace(count);
    }

    /// Logs that another session's lock blocks the task.
    pub(crate) fn warn_of_lock(&self, link: &Link, waiting: &str, error: &TargetError) {
        tracing::warn!(
            source = %self.spec.source_id, task = %self.spec.task, connection = %link.role, waiting, %error,
            "waiting for a lock on the target"
        );
    }

    /// Sends a request, retrying with jittered backoff after a deadlock or lock wait timeout. Other errors
    /// are returned at once.
    pub(crate) async fn send(
        &self,
        link: &mut Link,
        request: &Request,
    ) -> Result<Vec<StatementResult>, TargetError> {
        if request.text.len() >= self.max_packet {
            // The server would close the connection on every retry, so return its error without sending the request.
            return Err(TargetError::Sql {
                code: ER_NET_PACKET_TOO_LARGE,
                state: "08S01".to_owned(),
                message: format!(
                    "a request of {} bytes is larger than max_allowed_packet ({})",
                    request.text.len(),
                    self.max_packet
                ),
                context: ErrorContext::new(link.role, Operation::Execute),
            });
        }

        let started = Instant::now();
        let mut pause = Duration::from_millis(5);
        let mut warned = false;
        loop {
            match link.send_request(&request.text, &request.infile_data, request.time_limit).await {
                Ok(results) => return request.check_complete(&results).map(|()| results),
                Err(e)
                    if e.error.is_conflict()
                        // A trigger or view on the target may use the table of a concurrent DDL, so retry
                        // until that DDL ends.
                        && (started.elapsed() < self.spec.limits.retry || self.runs_long_ddl()) =>
                {
                    self.record_conflict(&e.error);
                    tracing::debug!(connection = %link.role, error = %e.error, "retrying the request after a lock conflict");
                    // Brief deadlocks are normal, and the status already shows the task's own DDL, so neither is
                    // worth a warning.
                    if !warned && started.elapsed() >= LOCK_WARNING_DELAY && !self.runs_long_ddl() {
                        self.warn_of_lock(link, "a batch of rows", &e.error);
                        warned = true;
                    }

                    let jitter = rand::rng().random_range(0.5..1.5);
                    tokio::time::sleep(pause.mul_f64(jitter)).await;
                    pause = (pause * 2).min(Duration::from_millis(500));
                }
                Err(e) => {
                    let error = request.classify(e, link.role);
                    return Err(self.diagnose_fence_rejection(error).await);
                }
            }
        }
    }

    /// Converts a fence rejection to [`TargetError::Fenced`] if the target has a higher epoch. Returns other
    /// errors unchanged.
    pub(crate) async fn diagnose_fence_rejection(&self, error: TargetError) -> TargetError {
        if !matches!(error, TargetError::Refused1242 { .. }) {
            return error;
        }

        tracing::warn!(
            source = %self.spec.source_id, task = %self.spec.task, epoch = self.spec.epoch, %error,
            "request rejected by the target's fence (error 1242)"
        );

        let Ok(mut link) = Link::open(&self.spec, ConnectionRole::OwnerCheck).await else { return error };
        let row = meta_rows::read_control_row(&mut link, &self.spec, &self.names).await;
        link.close().await;
        match row {
            Ok(row) if row.epoch > self.spec.epoch => {
                TargetError::Fenced { epoch: self.spec.epoch, epoch_found: row.epoch }
            }
            _ => error,
        }
    }
}
