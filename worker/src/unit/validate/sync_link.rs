//! What the sync unit and its validation tell each other.

use dm_binlog::GtidSet;
use dm_replication::StartAt;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// Text that travels with one checkpoint, in bytes.
const AT_ONCE: usize = 256 << 10;

/// Where the sync unit began to read: nothing before it has been applied by this attempt.
#[derive(Debug, Clone)]
pub struct Origin {
    pub at: StartAt,
    /// Everything before it; `None` where the source has no GTIDs.
    pub gtids: Option<GtidSet>,
}

#[derive(Debug, Default)]
struct Outbox {
    statements: Vec<String>,
    /// How far everything is dealt with; it may not be written before what stands above.
    progress: Option<String>,
    /// The last one that was handed in.
    known: String,
    /// Statements handed in so far.
    last: u64,
}

/// Belongs to one attempt of the sync unit.
#[derive(Debug)]
pub struct SyncLink {
    origin: watch::Sender<Option<Origin>>,
    outbox: Mutex<Outbox>,
    /// So many of the statements are committed.
    written: watch::Sender<u64>,
}

impl Default for SyncLink {
    fn default() -> Self {
        Self { origin: watch::Sender::new(None), outbox: Mutex::default(), written: watch::Sender::new(0) }
    }
}

impl SyncLink {
    /// The sync unit begins there.
    pub fn begin(&self, origin: Origin) {
        self.origin.send_replace(Some(origin));
    }

    /// Waits for the beginning.
    pub async fn origin(&self) -> Option<Origin> {
        let mut origin = self.origin.subscribe();
        let known = origin.wait_for(Option::is_some).await;
        known.ok().and_then(|origin| origin.clone())
    }

    /// Hands in what has to be written to the target; gives the number to wait for.
    pub fn put(&self, statements: impl IntoIterator<Item = String>) -> u64 {
        let mut outbox = self.lock();
        for statement in statements {
            outbox.statements.push(statement);
            outbox.last += 1;
        }
        outbox.last
    }

    /// The same for the row that says how far everything is dealt with: the newest one counts.
    pub fn put_progress(&self, statement: String) {
        let mut outbox = self.lock();
        if outbox.known != statement {
            outbox.known.clone_from(&statement);
            outbox.progress = Some(statement);
        }
    }

    /// Waits until so many statements are committed at the target.
    pub async fn written(&self, number: u64) {
        // The sender lives as long as this.
        let _ = self.written.subscribe().wait_for(|n| *n >= number).await;
    }

    /// For the next checkpoint; [`Self::sent`] takes their number once they are committed.
    pub fn take(&self) -> (Vec<String>, u64) {
        let mut outbox = self.lock();
        let (mut bytes, mut count) = (0, 0);
        while count < outbox.statements.len() && bytes < AT_ONCE {
            bytes += outbox.statements[count].len();
            count += 1;
        }
        let mut taken: Vec<String> = outbox.statements.drain(..count).collect();
        if outbox.statements.is_empty() {
            taken.extend(outbox.progress.take());
        }
        (taken, count as u64)
    }

    /// So many more statements are committed.
    pub fn sent(&self, count: u64) {
        if count > 0 {
            self.written.send_modify(|n| *n += count);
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
        assert_eq!(sync_link.put(["a".repeat(AT_ONCE), "b".to_owned()]), 2);
        sync_link.put_progress("old".to_owned());
        sync_link.put_progress("new".to_owned());
        let (first, count) = sync_link.take();
        assert_eq!((first.len(), count), (1, 1));
        let (second, count) = sync_link.take();
        assert_eq!((second, count), (vec!["b".to_owned(), "new".to_owned()], 1));
        assert!(sync_link.take().0.is_empty());
    }
}
