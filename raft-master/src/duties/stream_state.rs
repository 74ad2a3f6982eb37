//! Tracks what a session has sent on its current stream and which pings the worker has acknowledged.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::worker::LoginState;

use crate::leader::{PingState, WorkerAssignment, WorkerShares};

#[derive(Default)]
pub(super) struct StreamState {
    /// The assignment that was sent last.
    pub assignment: Option<Arc<WorkerAssignment>>,
    /// Whether the worker caches the configurations that it has received.
    pub keeps_configs: bool,
    /// The revision of the last assignment that was sent or found too large, or 0 if there was none.
    pub revision: u64,
    /// The size of the last assignment if it was too large to send, otherwise 0.
    pub oversized_bytes: usize,
    /// Log index of the state whose assignment was handled last.
    pub computed_index: u64,
    /// The masters' addresses that were sent last.
    pub masters: Vec<String>,
    /// The number of revoked keys that were sent last. The list only grows.
    pub revoked_keys: usize,
    /// The shares of the background verification that were sent last.
    pub shares: Arc<WorkerShares>,
    /// The records and turns of logins that were sent last.
    pub logins: Option<LoginState>,
    pings: u64,
    last_ping: Option<Instant>,
    /// The ID and send time of the oldest unacknowledged ping.
    pending_ping: Option<(u64, Instant)>,
}

impl StreamState {
    /// Returns true if no ping was sent within `interval`.
    pub(super) fn ping_due(&self, interval: Duration) -> bool {
        self.last_ping.is_none_or(|at| at.elapsed() >= interval)
    }

    pub(super) fn next_ping_id(&self) -> u64 {
        self.pings + 1
    }

    /// Records that a ping was sent.
    pub(super) fn record_ping(&mut self) {
        self.pings += 1;
        let now = Instant::now();
        self.last_ping = Some(now);
        self.pending_ping.get_or_insert((self.pings, now));
    }

    /// Records that the worker has acknowledged ping `id`. Clears the pending ping unless that was sent
    /// later.
    pub(super) fn record_pong(&mut self, id: u64) -> PingState {
        // A later ping may be in flight. The timer then restarts with the next ping.
        match self.pending_ping.take_if(|(pending, _)| id >= *pending) {
            Some((_, sent)) => PingState::Acknowledged(sent),
            None => self.ping_state(),
        }
    }

    /// Returns the oldest unacknowledged ping. This detects a worker that still sends reports but receives nothing.
    pub(super) fn ping_state(&self) -> PingState {
        self.pending_ping.map_or(PingState::Idle, |(_, sent)| PingState::Pending(sent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_unacknowledged_ping_is_tracked() {
        let mut sent = StreamState::default();
        assert!(sent.ping_due(Duration::MAX) && sent.ping_state() == PingState::Idle);
        sent.record_ping();
        let PingState::Pending(first) = sent.ping_state() else { panic!("no ping is pending") };
        assert!(!sent.ping_due(Duration::MAX));
        sent.record_ping();
        assert_eq!(sent.record_pong(0), PingState::Pending(first), "the pong matches no pending ping");
        assert_eq!(sent.record_pong(1), PingState::Acknowledged(first));
        assert_eq!(sent.record_pong(2), PingState::Idle);
        sent.record_ping();
        assert!(matches!(sent.ping_state(), PingState::Pending(third) if third > first));
        assert_eq!(sent.next_ping_id(), 4);
    }
}
