//! Reads the source's binlog ahead of the applier, bounded in bytes.
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::feed::Feed;
use crate::failure::Failure;

/// Bytes of events that wait for the applier.
const QUEUE_BYTES: usize = 8 << 20;
const QUEUE_EVENTS: usize = 16 << 10;

/// One event, which counts in the queue until it is taken out.
type Item = (Result<Bytes, Failure>, Option<OwnedSemaphorePermit>);

/// The reading task and its queue.
pub struct Reader {
    queue: mpsc::Receiver<Item>,
    stop: CancellationToken,
    task: Option<JoinHandle<()>>,
    relayed: Arc<AtomicBool>,
    /// Its first event came from the relay log.
    pub began_relayed: bool,
}

impl Reader {
    /// Starts reading ahead.
    pub fn start(mut feed: Feed) -> Self {
        let (sender, queue) = mpsc::channel(QUEUE_EVENTS);
        let budget = Arc::new(Semaphore::new(QUEUE_BYTES));
        let stop = CancellationToken::new();
        let began_relayed = feed.is_relayed();
        let relayed = Arc::new(AtomicBool::new(false));
        let task = tokio::spawn({
            let (stop, relayed) = (stop.clone(), Arc::clone(&relayed));
            async move {
                let reading = async {
                    loop {
                        let event = feed.next().await;
                        relayed.store(feed.is_relayed(), Ordering::Relaxed);
                        let failed = event.is_err();
                        let weight = event.as_ref().map_or(1, |b| b.len().clamp(1, QUEUE_BYTES));
                        let weight = u32::try_from(weight).unwrap_or(u32::MAX);
                        let permit = Arc::clone(&budget).acquire_many_owned(weight).await.ok();
                        if sender.send((event, permit)).await.is_err() || failed {
                            break;
                        }
                    }
                };
                tokio::select! {
                    () = reading => {}
                    () = stop.cancelled() => {}
                }
                feed.close().await;
            }
            .in_current_span()
        });
        Self { queue, stop, task: Some(task), relayed, began_relayed }
    }

    /// Events come from the relay log, which looks after the source by itself.
    pub fn is_relayed(&self) -> bool {
        self.relayed.load(Ordering::Relaxed)
    }

    /// The next event, only if it is at hand.
    pub fn try_next(&mut self) -> Option<Result<Bytes, Failure>> {
        self.queue.try_recv().ok().map(|(event, _)| event)
    }

    /// Waits for the next event.
    pub async fn next(&mut self) -> Result<Bytes, Failure> {
        match self.queue.recv().await {
            Some((event, _)) => event,
            None => Err(Failure::internal("the reader has ended without saying why")),
        }
    }

    /// Ends the connection and waits until it is closed.
    pub async fn stop(mut self) {
        self.stop.cancel();
        self.queue.close();
        if let Some(task) = self.task.take() {
            // A panic of the task has been logged by the runtime.
            let _ = task.await;
        }
    }
}

impl Drop for Reader {
    /// Where the unit is dropped in the middle, the task still ends at once, and with it the connection.
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
