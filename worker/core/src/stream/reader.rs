//! Reads binlog events ahead of the consumer, into a queue that is bounded in bytes.
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use dm_worker_db::failure::Failure;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::feed::BinlogFeed;

const MAX_QUEUED_BYTES: usize = 8 << 20;
const MAX_QUEUED_EVENTS: usize = 16 << 10;

/// An event with its share of the byte budget, which is released when the event is dequeued.
struct QueuedEvent {
    event: Result<Bytes, Failure>,
    _permit: Option<OwnedSemaphorePermit>,
}

/// A background task that reads binlog events, and the queue that it fills.
pub struct BinlogReader {
    queue: mpsc::Receiver<QueuedEvent>,
    /// The events that [`Self::peek`] has moved out of the queue. They keep their share of the budget.
    peeked: VecDeque<QueuedEvent>,
    stop: CancellationToken,
    task: Option<JoinHandle<()>>,
    relayed: Arc<AtomicBool>,
    /// Whether the first event came from the relay log.
    pub started_from_relay: bool,
}

impl BinlogReader {
    /// Spawns the task that reads ahead from `feed`.
    pub fn start(mut feed: BinlogFeed) -> Self {
        let (sender, queue) = mpsc::channel(MAX_QUEUED_EVENTS);
        let stop = CancellationToken::new();
        let started_from_relay = feed.is_relayed();
        let relayed = Arc::new(AtomicBool::new(false));

        let task = tokio::spawn({
            let stop = stop.clone();
            let relayed = Arc::clone(&relayed);
            async move {
                tokio::select! {
                    () = fill_queue(&mut feed, &sender, &relayed) => {}
                    () = stop.cancelled() => {}
                }
                feed.close().await;
            }
            .in_current_span()
        });

        Self { queue, peeked: VecDeque::new(), stop, task: Some(task), relayed, started_from_relay }
    }

    /// Returns whether events come from the relay log, which monitors the source by itself.
    pub fn is_relayed(&self) -> bool {
        self.relayed.load(Ordering::Relaxed)
    }

    /// Returns the next event if it is already queued.
    pub fn try_next(&mut self) -> Option<Result<Bytes, Failure>> {
        let queued = self.peeked.pop_front().or_else(|| self.queue.try_recv().ok())?;
        Some(queued.event)
    }

    /// Returns the events that are already queued, without consuming them.
    pub fn peek(&mut self) -> impl Iterator<Item = &Bytes> {
        while self.peeked.len() < MAX_QUEUED_EVENTS
            && let Ok(event) = self.queue.try_recv()
        {
            self.peeked.push_back(event);
        }
        self.peeked.iter().map_while(|queued| queued.event.as_ref().ok())
    }

    /// Waits for the next event.
    pub async fn next(&mut self) -> Result<Bytes, Failure> {
        if let Some(queued) = self.peeked.pop_front() {
            return queued.event;
        }
        match self.queue.recv().await {
            Some(queued) => queued.event,
            None => Err(Failure::internal("the binlog reader exited unexpectedly")),
        }
    }

    /// Stops reading and waits until the connection is closed.
    pub async fn stop(mut self) {
        self.stop.cancel();
        self.queue.close();
        if let Some(task) = self.task.take() {
            // A panic of the task has been logged by the runtime.
            let _ = task.await;
        }
    }
}

/// Moves events from `feed` into the queue, until the feed fails or the queue is closed.
async fn fill_queue(feed: &mut BinlogFeed, queue: &mpsc::Sender<QueuedEvent>, relayed: &AtomicBool) {
    let budget = Arc::new(Semaphore::new(MAX_QUEUED_BYTES));
    loop {
        let event = feed.next().await;
        relayed.store(feed.is_relayed(), Ordering::Relaxed);
        let failed = event.is_err();

        // An event that is larger than the budget takes all of it. It would otherwise wait forever.
        let weight = event.as_ref().map_or(1, |bytes| bytes.len().clamp(1, MAX_QUEUED_BYTES));
        let weight = u32::try_from(weight).unwrap_or(u32::MAX);
        let permit = Arc::clone(&budget).acquire_many_owned(weight).await.ok();

        let sent = queue.send(QueuedEvent { event, _permit: permit }).await;
        if sent.is_err() || failed {
            break;
        }
    }
}

impl Drop for BinlogReader {
    /// Stops the task, and thereby closes the connection, if the unit is dropped while it runs.
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
