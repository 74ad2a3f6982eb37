//! Tracks what a session has sent on its current stream and which pings the worker has acknowledged.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::leader::WorkerAssignment;

#[derive(Default)]
pub struct StreamState {
    /// The assignment that was sent last.
    pub assignment: Option<Arc<WorkerAssignment>>,
    /// Whether the worker caches the configurations that it has received.
    pub keeps_configs: bool,
    /// The revision of the last assignment that was sent or found too large, or 0 if there was none.
    pub revision: u64,
    /// The size of the last assignment if it was too large to send, otherwise 0.
    pub too_large: usize,
    /// Log index of the state whose assignment was handled last.
    pub computed: u64,
    pings: u64,
    last_ping: Option<Instant>,
    /// The ID and send time of the oldest unacknowledged ping.
    open: Option<(u64, Instant)>,
}

impl StreamState {
    /// Returns true if no ping was sent within `interval`.
    pub fn ping_due(&self, interval: Duration) -> bool {
        self.last_ping.is_none_or(|at| at.elapsed() >= interval)
    }

    pub fn next_ping(&self) -> u64 {
        self.pings + 1
    }

    /// Records that a ping was sent.
    pub fn pinged(&mut self) {
        self.pings += 1;
        let now = Instant::now();
        self.last_ping = Some(now);
        self.open.get_or_insert((self.pings, now));
    }

    /// Records that the worker has acknowledged ping `id`.
    pub fn answered(&mut self, id: u64) {
        if self.open.is_some_and(|(open, _)| id >= open) {
            // A later ping may be in flight. The timer then restarts with the next ping.
            self.open = None;
        }
    }

    /// Returns when the oldest unacknowledged ping was sent. This detects a worker that still sends reports
    /// but receives nothing.
    pub fn unanswered(&self) -> Option<Instant> {
        self.open.map(|(_, at)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_unacknowledged_ping_is_tracked() {
        let mut sent = StreamState::default();
        assert!(sent.ping_due(Duration::from_secs(1)) && sent.unanswered().is_none());
        sent.pinged();
        let first = sent.unanswered();
        assert!(first.is_some() && !sent.ping_due(Duration::from_secs(1)));
        sent.pinged();
        assert_eq!(sent.unanswered(), first);
        sent.answered(0);
        assert_eq!(sent.unanswered(), first, "the pong matches no pending ping");
        sent.answered(1);
        assert!(sent.unanswered().is_none());
        sent.pinged();
        assert!(sent.unanswered() > first);
        assert_eq!(sent.next_ping(), 4);
    }
}
