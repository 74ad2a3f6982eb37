//! Keeps the leader's own pauses from expiring the leases of healthy workers.
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::warn;

use crate::{leader::LeaderState, node::Node};

const TICK_INTERVAL: Duration = Duration::from_millis(50);
/// A longer gap between two ticks means that this process was stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(200);
/// Shorter stalls are common on a busy machine, and are not logged.
const LOGGED_STALL: Duration = Duration::from_secs(1);

/// Stops the workers' leases while the leader sends no pings, because it is stalled or has no quorum.
pub(super) struct LeaseClock<'a> {
    node: &'a Node,
    leader: &'a LeaderState,
    last_tick: Mutex<Instant>,
}

impl<'a> LeaseClock<'a> {
    pub(super) fn new(node: &'a Node, leader: &'a LeaderState) -> Self {
        Self { node, leader, last_tick: Mutex::new(Instant::now()) }
    }

    /// Ticks until the future is dropped, so that the wait for a slow commit does not count as a stall.
    pub(super) async fn run(&self) {
        loop {
            tokio::time::sleep(TICK_INTERVAL).await;
            self.now();
        }
    }

    /// Returns the current time, after postponing the leases by any pause since the last tick.
    pub(super) fn now(&self) -> Instant {
        let now = Instant::now();
        let last_tick = std::mem::replace(&mut *self.last_tick.lock(), now);
        let pause = now.duration_since(last_tick);
        if pause > LOGGED_STALL {
            warn!(pause_ms = pause.as_millis(), "this process was stalled, extending the worker leases");
        }
        if pause > STALL_THRESHOLD || !self.node.consensus.quorum_fresh() {
            self.leader.workers.postpone_leases(pause, now);
        }
        now
    }
}
