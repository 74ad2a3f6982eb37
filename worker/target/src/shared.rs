//! What all connections of an attachment share.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::RngExt as _;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::detector::Detector;
use crate::distance::Distance;
use crate::error::{ConnectionRole, ErrorContext, Operation, TargetError};
use crate::executed::ExecutedSet;
use crate::link::{Answer, Link};
use crate::marks::Done;
use crate::names::Names;
use crate::packet::Packet;
use crate::resume::TargetStats;
use crate::rows;
use crate::spec::TargetSpec;
use crate::times::Times;
use crate::tracker::Tracker;
use crate::txn::TxnId;

/// A packet that conflicts for so long is worth a warning.
const LONG_WAIT: Duration = Duration::from_secs(5);

/// A load chunk of which pieces are on their way.
#[derive(Debug)]
pub(crate) struct OpenChunk {
    pub(crate) lane: u32,
    /// Numbers of its last batches, as many as may be on their way at once.
    pub(crate) last: VecDeque<u64>,
}

/// Memory of one attachment; forgotten as a whole when it dies.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) tracker: Tracker,
    pub(crate) detector: Detector,
    /// `done` of each lane as last acknowledged.
    pub(crate) lane_done: Vec<Done>,
    pub(crate) control_done: Done,
    /// The last acknowledged checkpoint.
    pub(crate) checkpointed: ExecutedSet,
    pub(crate) generation: u64,
    /// As the checkpoint has them.
    pub(crate) windows: String,
    /// Executed DDL records that no checkpoint covers yet: transaction and its text in the table.
    pub(crate) ddl_done: Vec<(TxnId, String)>,
    /// Lane rows above our number of lanes wait for the next checkpoint to be retired.
    pub(crate) retire: bool,
    /// Lane of the large transaction that is being applied in parts.
    pub(crate) part_lane: Option<(TxnId, u32)>,
    /// Load chunks that are being written in pieces.
    pub(crate) open_chunks: HashMap<u64, OpenChunk>,
    /// Tables of the DDL that is executed beside rows of others.
    pub(crate) ddl_tables: Vec<u64>,
    /// The marker of origins for each DDL transaction that is not applied yet.
    pub(crate) ddl_origins: HashMap<TxnId, Vec<u8>>,
    /// An unfinished DDL has to be settled first.
    pub(crate) unfinished: bool,
    /// Transactions of the batch whose packet was refused.
    pub(crate) refused: Vec<TxnId>,
    /// Which statement it was, of a DDL that has several and was refused.
    pub(crate) refused_statement: usize,
    /// The load has finished: this attachment's lanes have no rows any more.
    pub(crate) load_finished: bool,
    pub(crate) in_flight: u64,
    pub(crate) stats: TargetStats,
    pub(crate) times: Times,
}

/// The connection of lane -1.
pub(crate) struct ControlLane {
    pub(crate) link: Link,
    /// seq of its row as last acknowledged or read at take-over.
    pub(crate) seq: u64,
    /// See [`crate::exclusive::Exclusive`].
    pub(crate) busy: bool,
}

/// The DDL connection. It holds the lock by which a taker knows that no DDL of a former attempt is running.
pub(crate) struct DdlLink {
    pub(crate) link: Link,
    /// See [`crate::exclusive::Exclusive`].
    pub(crate) busy: bool,
}

/// What all connections of an attachment share.
pub(crate) struct Shared {
    pub(crate) spec: TargetSpec,
    pub(crate) names: Names,
    pub(crate) attempt: u64,
    /// The target's `max_allowed_packet`.
    pub(crate) max_packet: usize,
    state: Mutex<State>,
    failure: Mutex<Option<TargetError>>,
    /// Cancelled when the attachment is dead: every task closes its connection then.
    pub(crate) dead: CancellationToken,
    pub(crate) in_flight: watch::Sender<u64>,
    /// Per lane: number of the last acknowledged batch plus one.
    pub(crate) lane_acked: Vec<watch::Sender<u64>>,
    pub(crate) queue: Arc<Semaphore>,
    /// All of its permits.
    pub(crate) queue_bytes: usize,
    pub(crate) distance: Distance,
    /// Held by whoever brings the next piece of the source's order.
    pub(crate) order: tokio::sync::Mutex<()>,
    pub(crate) control: tokio::sync::Mutex<ControlLane>,
    /// Taken before lane -1, never after it.
    pub(crate) ddl: tokio::sync::Mutex<DdlLink>,
    /// A DDL is executed beside rows of other tables.
    pub(crate) ddl_open: watch::Sender<bool>,
    /// See [`crate::Attachment::closed_in_order`].
    pub(crate) in_order: Arc<AtomicBool>,
}

impl Shared {
    pub(crate) fn new(
        spec: TargetSpec,
        names: Names,
        attempt: u64,
        (max_packet, distance): (usize, Distance),
        state: State,
        control: ControlLane,
        ddl: Link,
    ) -> Self {
        let queue_bytes = spec.limits.queue_bytes.saturating_mul(distance.growth());
        let queue_bytes = queue_bytes.clamp(1, Semaphore::MAX_PERMITS.min(u32::MAX as usize));
        Self {
            lane_acked: state.lane_done.iter().map(|_| watch::Sender::new(0)).collect(),
            queue: Arc::new(Semaphore::new(queue_bytes)),
            queue_bytes,
            distance,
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
            in_order: Arc::default(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The attachment dies as a whole; the first reason stays.
    pub(crate) fn fail(&self, error: TargetError) {
        let mut failure = self.failure.lock();
        if failure.is_none() {
            if error.is_refusal() {
                tracing::warn!(
                    source = %self.spec.source_id, task = %self.spec.task, epoch = self.spec.epoch, %error,
                    "the target's fence refused a write"
                );
            } else if error != TargetError::Closed {
                tracing::warn!(
                    source = %self.spec.source_id, task = %self.spec.task, epoch = self.spec.epoch, %error,
                    "an error ends all connections to the target"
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

    /// The reason of death, for those who found the attachment dead.
    pub(crate) fn reason(&self) -> TargetError {
        self.failure().unwrap_or(TargetError::Closed)
    }

    pub(crate) fn check_alive(&self) -> Result<(), TargetError> {
        if self.dead.is_cancelled() { Err(self.reason()) } else { Ok(()) }
    }

    /// Waits until nothing is in flight, nor a DDL beside it.
    pub(crate) async fn drained(&self) -> Result<(), TargetError> {
        self.ddl_ended().await?;
        let mut in_flight = self.in_flight.subscribe();
        tokio::select! {
            biased;
            () = self.dead.cancelled() => Err(self.reason()),
            waited = in_flight.wait_for(|n| *n == 0) => waited.map(drop).map_err(|_| TargetError::Closed),
        }
    }

    pub(crate) fn set_in_flight(&self, state: &mut State, count: u64) {
        state.in_flight = count;
        self.in_flight.send_replace(count);
    }

    /// A lock of somebody else's holds the task up; nothing else shows why until the retries are over.
    pub(crate) fn warn_of_lock(&self, link: &Link, waiting: &str, error: &TargetError) {
        tracing::warn!(
            source = %self.spec.source_id, task = %self.spec.task, connection = %link.role, waiting, %error,
            "waits for a lock at the target; SHOW PROCESSLIST there lists the sessions that may hold it"
        );
    }

    /// Sends a packet; the same again with jitter after a deadlock or a lock wait. Any other error is the end.
    pub(crate) async fn send(&self, link: &mut Link, packet: &Packet) -> Result<Vec<Answer>, TargetError> {
        if packet.text.len() >= self.max_packet {
            // The server would only close the connection, again and again.
            return Err(TargetError::Sql {
                code: 1153,
                state: "08S01".to_owned(),
                message: format!(
                    "a packet of {} bytes is larger than max_allowed_packet ({})",
                    packet.text.len(),
                    self.max_packet
                ),
                context: ErrorContext::new(link.role, Operation::Execute),
            });
        }
        let begun = Instant::now();
        let mut pause = Duration::from_millis(5);
        let mut warned = false;
        loop {
            match link.packet(&packet.text, &packet.lines, self.spec.limits.packet).await {
                Ok(answers) if answers.len() == packet.statements() => return Ok(answers),
                Ok(answers) => {
                    return Err(TargetError::FenceNotHeld {
                        what: format!("{} answers to {} statements", answers.len(), packet.statements()),
                    });
                }
                Err(e)
                    if e.error.is_conflict()
                        // A trigger or a view of the target may lead to a table that a DDL has: its end is waited for.
                        && (begun.elapsed() < self.spec.limits.retry || *self.ddl_open.borrow()) =>
                {
                    self.state().stats.retries += 1;
                    tracing::debug!(connection = %link.role, error = %e.error, "sending the packet again");
                    // Deadlocks come and go, and the task's own DDL is shown as such.
                    if !warned && begun.elapsed() >= LONG_WAIT && !*self.ddl_open.borrow() {
                        self.warn_of_lock(link, "a batch of rows", &e.error);
                        warned = true;
                    }
                    let jitter = rand::rng().random_range(0.5..1.5);
                    tokio::time::sleep(pause.mul_f64(jitter)).await;
                    pause = (pause * 2).min(Duration::from_millis(500));
                }
                Err(e) => {
                    let error = packet.classify(e, link.role);
                    return Err(self.explain(error).await);
                }
            }
        }
    }

    /// Looks who owns the target after a refusal.
    pub(crate) async fn explain(&self, error: TargetError) -> TargetError {
        if !matches!(error, TargetError::Refused1242 { .. }) {
            return error;
        }
        tracing::warn!(
            source = %self.spec.source_id, task = %self.spec.task, epoch = self.spec.epoch, %error,
            "packet refused by the target's fence (error 1242)"
        );
        let Ok(mut link) = Link::open(&self.spec, ConnectionRole::OwnerCheck).await else { return error };
        let row = rows::control_row(&mut link, &self.spec, &self.names).await;
        link.close().await;
        match row {
            Ok(row) if row.epoch > self.spec.epoch => {
                TargetError::Fenced { epoch: self.spec.epoch, epoch_found: row.epoch }
            }
            _ => error,
        }
    }
}
