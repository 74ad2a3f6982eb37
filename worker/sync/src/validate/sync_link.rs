//! Connects the sync unit and its validator.

use dm_binlog::GtidSet;
use dm_replication::StartAt;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::watermark::Watermark;

const MAX_BYTES_PER_CHECKPOINT: usize = 256 << 10;

/// Where the sync unit started to read. This attempt has applied nothing before it.
#[derive(Debug, Clone)]
pub(crate) struct SyncOrigin {
    pub at: StartAt,
    /// The GTIDs before the start, or `None` if the source has no GTIDs.
    pub gtids: Option<GtidSet>,
}

impl SyncOrigin {
    pub(super) fn watermark(&self) -> Watermark {
        let position = match &self.at {
            StartAt::Position(position) => position.clone(),
            StartAt::Gtid(_) => Default::default(),
        };
        Watermark { position, gtids: self.gtids.clone() }
    }
}

#[derive(Debug, Default)]
struct Outbox {
    statements: Vec<String>,
    /// The progress update, which must not be written before `statements`.
    progress: Option<String>,
    /// The last progress update that was queued.
    last_progress: String,
    /// The number of statements that have been queued so far.
    total_queued: u64,
}

/// Passes the start position to the validator, and the validator's SQL to the checkpoints, for one attempt of
/// the sync unit.
#[derive(Debug)]
pub(crate) struct SyncLink {
    origin: watch::Sender<Option<SyncOrigin>>,
    outbox: Mutex<Outbox>,
    /// The number of statements that have been committed.
    committed: watch::Sender<u64>,
}

impl Default for SyncLink {
    fn default() -> Self {
        Self { origin: watch::Sender::new(None), outbox: Mutex::default(), committed: watch::Sender::new(0) }
    }
}

impl SyncLink {
    /// Publishes where the sync unit starts.
    pub(crate) fn set_origin(&self, origin: SyncOrigin) {
        self.origin.send_replace(Some(origin));
    }

    /// Waits until the sync unit has published where it starts.
    pub(crate) async fn wait_for_origin(&self) -> Option<SyncOrigin> {
        let mut origin = self.origin.subscribe();
        let known = origin.wait_for(Option::is_some).await;
        known.ok().and_then(|origin| origin.clone())
    }

    /// Queues statements for the next checkpoints, and returns how many have been queued so far.
    pub(crate) fn enqueue(&self, statements: impl IntoIterator<Item = String>) -> u64 {
        let mut outbox = self.lock();
        for statement in statements {
            outbox.statements.push(statement);
            outbox.total_queued += 1;
        }
        outbox.total_queued
    }

    /// Queues a progress update, which replaces any update that is not written yet.
    pub(crate) fn enqueue_progress(&self, statement: String) {
        let mut outbox = self.lock();
        if outbox.last_progress != statement {
            outbox.last_progress.clone_from(&statement);
            outbox.progress = Some(statement);
        }
    }

    /// Returns whether anything but a progress update waits for a checkpoint.
    pub(crate) fn has_statements(&self) -> bool {
        !self.lock().statements.is_empty()
    }

    /// Waits until all statements that have been queued so far are committed on the target.
    pub(crate) async fn wait_until_all_committed(&self) {
        let number = self.lock().total_queued;
        // The wait cannot fail, because `self` owns the sender.
        let _ = self.committed.subscribe().wait_for(|n| *n >= number).await;
    }

    /// Dequeues the statements for the next checkpoint, with the count to pass to [`Self::mark_committed`]
    /// afterwards.
    pub(crate) fn take_batch(&self) -> (Vec<String>, u64) {
        let mut outbox = self.lock();
        let mut bytes = 0;
        let mut count = 0;
        while count < outbox.statements.len() && bytes < MAX_BYTES_PER_CHECKPOINT {
            bytes += outbox.statements[count].len();
            count += 1;
        }

        let mut taken: Vec<String> = outbox.statements.drain(..count).collect();
        if outbox.statements.is_empty() {
            taken.extend(outbox.progress.take());
        }
        (taken, count as u64)
    }

    /// Records that `count` more statements are committed.
    pub(crate) fn mark_committed(&self, count: u64) {
        if count > 0 {
            self.committed.send_modify(|n| *n += count);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_never_written_before_what_it_covers() {
        let sync_link = SyncLink::default();
        assert_eq!(sync_link.enqueue(["a".repeat(MAX_BYTES_PER_CHECKPOINT), "b".to_owned()]), 2);
        sync_link.enqueue_progress("old".to_owned());
        sync_link.enqueue_progress("new".to_owned());
        let (first, count) = sync_link.take_batch();
        assert_eq!((first.len(), count), (1, 1));
        let (second, count) = sync_link.take_batch();
        assert_eq!((second, count), (vec!["b".to_owned(), "new".to_owned()], 1));
        assert!(sync_link.take_batch().0.is_empty());
    }
}
