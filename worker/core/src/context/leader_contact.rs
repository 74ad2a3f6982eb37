//! Tracks the time of the last message from a leader, on the monotonic clock.
use std::time::{Duration, Instant};

use tokio::sync::watch;

/// A worker has no leader after this long without a message. An election takes much less.
pub const LEADER_SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
struct State {
    /// The number of accepted messages.
    messages: u64,
    last: Instant,
    grace: Duration,
    /// When `grace` began.
    grace_start: Instant,
    /// Whether a leader exists, but has not connected since this worker registered with it.
    is_unusable: bool,
}

/// Counts the accepted messages of leaders, and detects when the worker has lost all masters.
#[derive(Debug)]
pub struct LeaderContact {
    state: watch::Sender<State>,
}

impl Default for LeaderContact {
    fn default() -> Self {
        let state = State {
            messages: 0,
            last: Instant::now(),
            grace: Duration::from_secs(600),
            grace_start: Instant::now(),
            is_unusable: false,
        };
        Self { state: watch::Sender::new(state) }
    }
}

impl LeaderContact {
    /// Records a message from an accepted leader.
    pub fn record_message(&self) {
        self.state.send_modify(|s| {
            s.messages += 1;
            s.last = Instant::now();
            s.grace_start = s.last;
            s.is_unusable = false;
        });
    }

    /// Restarts `master-loss-grace` for a leader that has lost log entries. That leader moves no source, and replication
    /// continues until the operator has decided.
    pub fn extend_grace(&self) {
        self.state.send_modify(|s| s.grace_start = Instant::now());
    }

    /// Records that a leader exists but does not use this worker, unless it has sent a message since `registered_at`.
    pub fn record_unusable(&self, registered_at: Instant) {
        self.state.send_modify(|s| s.is_unusable = s.last < registered_at);
    }

    /// Returns whether a leader has sent this worker a message, and no leader is known to be unable to use the worker.
    pub fn is_usable(&self) -> bool {
        let state = self.state.borrow();
        state.messages > 0 && !state.is_unusable
    }

    /// Returns whether no leader has sent a message for [`LEADER_SILENCE_TIMEOUT`] while this process was running.
    pub fn is_silent(&self) -> bool {
        self.state.borrow().last.elapsed() >= LEADER_SILENCE_TIMEOUT
    }

    /// Sets how long the worker runs without a leader (`master_loss_grace_ms`). 0 means forever.
    pub fn set_grace(&self, grace_ms: u64) {
        self.state.send_modify(|s| s.grace = Duration::from_millis(grace_ms));
    }

    /// Waits for two more messages from a leader, which confirms that the current binding is still valid. The
    /// first message may have been in transit already.
    pub async fn wait_for_confirmation(&self) {
        let mut seen = self.state.subscribe();
        let from = seen.borrow().messages;
        // An error means that the process is ending; the caller is cancelled then.
        if seen.wait_for(|s| s.messages >= from + 2).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits until no leader has sent a message for `duration`, counted from this call at the earliest.
    pub async fn wait_for_silence(&self, duration: Duration) {
        let from = Instant::now();
        loop {
            let silence = self.state.borrow().last.max(from).elapsed();
            if silence >= duration {
                return;
            }
            tokio::time::sleep(duration - silence).await;
        }
    }

    /// Returns whether `master-loss-grace` has passed since the last message from a leader, or since the last
    /// [`Self::extend_grace`]. Always false if that period is 0.
    pub fn is_lost(&self) -> bool {
        let state = *self.state.borrow();
        !state.grace.is_zero() && state.grace_start.elapsed() > state.grace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn silence_counts_from_the_last_message_or_the_call() {
        let contact = LeaderContact::default();
        let bound = Duration::from_millis(200);
        let begun = Instant::now();
        let silence = contact.wait_for_silence(bound);
        contact.record_message();
        silence.await;
        let first = begun.elapsed();
        assert!(first >= bound, "{first:?}");
        // A second call waits again, so that a worker without a session does not register in a tight loop.
        contact.wait_for_silence(bound).await;
        assert!(begun.elapsed() >= first + bound);
    }
}
