//! The last word on an incoming connection's life, whatever the protocol above it waits for.
use std::{io, pin::Pin, task::Context, time::Duration};

use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::slots::Slot;

/// After its deadline a connection has this long to close in order, and to take more of its last answer.
pub const GRACE: Duration = Duration::from_secs(10);

/// Fails reads and writes of a connection that was shed or is past its deadline.
pub struct Expiry {
    slot: Slot,
    shed: Pin<Box<WaitForCancellationFutureOwned>>,
    timer: Pin<Box<Sleep>>,
    written: Instant,
    /// When it is closed even if it is in use.
    end: Option<Instant>,
}

impl Expiry {
    /// `life` bounds the time that is left to it.
    pub fn new(slot: Slot, life: Option<Duration>) -> Self {
        let now = Instant::now();
        let shed = Box::pin(slot.activity.shed.clone().cancelled_owned());
        Self { slot, shed, timer: Box::pin(sleep_until(now)), written: now, end: life.map(|life| now + life) }
    }

    /// The other end has taken bytes.
    pub fn wrote(&mut self) {
        self.written = Instant::now();
    }

    /// An error when the connection has to close. Else the task is woken when that may have changed.
    pub fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let activity = &self.slot.activity;
        if activity.shed.is_cancelled() || self.shed.as_mut().poll(cx).is_ready() {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the connection has made room"));
        }
        while self.timer.as_mut().poll(cx).is_ready() {
            let deadline = activity.deadline();
            let deadline = if activity.has_asked() { deadline.max(self.written) } else { deadline } + GRACE;
            let deadline = self.end.map_or(deadline, |end| end.min(deadline));
            if deadline <= Instant::now() {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the connection is past its time limit"));
            }
            self.timer.as_mut().reset(deadline);
        }
        Ok(())
    }
}
