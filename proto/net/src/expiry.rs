//! Enforces the deadline of an incoming connection at the I/O level, whatever the protocol above is waiting
//! for.
use std::{io, pin::Pin, task::Context, time::Duration};

use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::slots::Slot;

/// The time after its deadline in which a connection can close gracefully or receive more of its last
/// response.
pub(crate) const CLOSE_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Fails the reads and writes of a connection that has been evicted or has timed out.
pub(crate) struct Expiry {
    slot: Slot,
    evicted: Pin<Box<WaitForCancellationFutureOwned>>,
    timer: Pin<Box<Sleep>>,
    last_write: Instant,
    /// When the connection is closed even if it is in use.
    hard_deadline: Option<Instant>,
}

impl Expiry {
    /// Starts tracking the connection in `slot`. It is closed after `max_lifetime`, if set, regardless of
    /// activity.
    pub(crate) fn new(slot: Slot, max_lifetime: Option<Duration>) -> Self {
        let now = Instant::now();
        let evicted = Box::pin(slot.activity.evicted.clone().cancelled_owned());
        Self {
            slot,
            evicted,
            timer: Box::pin(sleep_until(now)),
            last_write: now,
            hard_deadline: max_lifetime.map(|max_lifetime| now + max_lifetime),
        }
    }

    /// Records a successful write, which extends the deadline while a response is being sent.
    pub(crate) fn record_write(&mut self) {
        self.last_write = Instant::now();
    }

    /// Fails if the connection has been evicted or has timed out. Otherwise arranges for the task to be woken
    /// when that happens.
    pub(crate) fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let activity = &self.slot.activity;
        if activity.evicted.is_cancelled() || self.evicted.as_mut().poll(cx).is_ready() {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the connection was closed because the port reached its connection limit",
            ));
        }

        while self.timer.as_mut().poll(cx).is_ready() {
            let deadline = self.deadline();
            if deadline <= Instant::now() {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the connection timed out"));
            }
            self.timer.as_mut().reset(deadline);
        }
        Ok(())
    }

    fn deadline(&self) -> Instant {
        let activity = &self.slot.activity;
        let mut deadline = activity.deadline();
        if activity.has_sent_request() {
            // The client may still be receiving a long response.
            deadline = deadline.max(self.last_write);
        }
        deadline += CLOSE_GRACE_PERIOD;

        self.hard_deadline.map_or(deadline, |hard_deadline| hard_deadline.min(deadline))
    }
}
