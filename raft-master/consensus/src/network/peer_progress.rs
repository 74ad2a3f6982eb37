//! Logs the changes in a peer's condition once, instead of each failed request.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

/// How often a lasting failure is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

/// The results of this member's Raft requests, by member id.
#[derive(Debug, Default)]
pub(crate) struct PeerProgress {
    peers: Mutex<BTreeMap<u64, PeerRecord>>,
    reversions: AtomicU64,
}

#[derive(Debug, Default)]
struct PeerRecord {
    failure_logged_at: Option<Instant>,
    is_logged_as_failing: bool,
    /// A term of this leader, and the last index that the peer has acknowledged in it.
    acknowledged: Option<(u64, u64)>,
}

impl PeerProgress {
    pub(crate) fn record_failure(&self, id: u64, master: &str, address: &str, error: &str) {
        let is_due = self.update(id, |peer| {
            let is_due = peer.failure_logged_at.is_none_or(|at| at.elapsed() >= REMINDER_INTERVAL);
            if is_due {
                peer.failure_logged_at = Some(Instant::now());
                peer.is_logged_as_failing = true;
            }
            is_due
        });
        if is_due {
            tracing::warn!(master, address, error, "Raft requests to a master are failing");
        }
    }

    pub(crate) fn record_success(&self, id: u64, master: &str) {
        let was_failing = self.update(id, |peer| {
            let was_failing = peer.is_logged_as_failing;
            peer.is_logged_as_failing = false;
            was_failing
        });
        if was_failing {
            tracing::info!(master, "the master responds to Raft requests again");
        }
    }

    /// Returns whether the peer has acknowledged entry `index` to the leader of `term`.
    pub(crate) fn has_acknowledged(&self, id: u64, term: u64, index: u64) -> bool {
        let acknowledged = self.update(id, |peer| peer.acknowledged);
        acknowledged.is_some_and(|(last_term, last_index)| last_term == term && last_index >= index)
    }

    pub(crate) fn record_acknowledged(&self, id: u64, term: u64, index: u64) {
        self.update(id, |peer| peer.acknowledged = peer.acknowledged.max(Some((term, index))));
    }

    /// Records that the peer lacks an entry that it had acknowledged.
    pub(crate) fn record_reversion(&self, id: u64, master: &str) {
        if let Some((_, index)) = self.update(id, |peer| peer.acknowledged.take()) {
            self.reversions.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(
                master,
                index,
                "a master has lost acknowledged entries, so its disk was probably restored; sending them again"
            );
        }
    }

    pub(crate) fn reversions(&self) -> u64 {
        self.reversions.load(Ordering::Relaxed)
    }

    fn update<R>(&self, id: u64, change: impl FnOnce(&mut PeerRecord) -> R) -> R {
        change(self.peers.lock().entry(id).or_default())
    }
}
