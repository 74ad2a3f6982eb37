//! Requests to poll the end position of a source's binlog, and their outcome.
use std::time::{Duration, Instant};

use dm_proto::worker::SourceEnd;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

#[derive(Default)]
struct State {
    /// The number of the latest request whose poll has started.
    started: u64,
    /// The number of the latest completed request.
    completed: u64,
    took: Duration,
    read_at: Option<Instant>,
    error: String,
}

/// Coalesces the requests of sessions and status queries for a source's single poller.
#[derive(Default)]
pub struct BinlogEndRequests {
    requested: watch::Sender<u64>,
    state: Mutex<State>,
}

impl BinlogEndRequests {
    /// Requests a poll and returns the request's number. Requests whose poll has not started share one
    /// number.
    pub fn request_poll(&self) -> u64 {
        let state = self.lock();
        if *self.requested.borrow() == state.started {
            self.requested.send_modify(|n| *n += 1);
        }
        *self.requested.borrow()
    }

    /// Returns a receiver that wakes the poller for each new request.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.requested.subscribe()
    }

    /// Marks the start of a poll, and returns the number of the latest request that it serves.
    pub fn start_poll(&self) -> u64 {
        let mut state = self.lock();
        state.started = *self.requested.borrow();
        state.started
    }

    /// Stores the time and duration of a successful poll, or its error.
    pub fn set_result(&self, result: Result<Instant, String>, took: Duration) {
        let mut state = self.lock();
        match result {
            Ok(read_at) => {
                state.took = took;
                state.read_at = Some(read_at);
                state.error.clear();
            }
            Err(error) => {
                state.took = Duration::ZERO;
                state.error = error;
            }
        }
    }

    /// Marks all requests up to `request` as completed.
    pub fn complete(&self, request: u64) {
        self.lock().completed = request;
    }

    /// Returns whether a poll that started after `request` has completed.
    pub fn is_completed(&self, request: u64) -> bool {
        self.lock().completed >= request
    }

    /// Returns the duration, age and error of the last poll for a report.
    pub fn report(&self) -> SourceEnd {
        let state = self.lock();
        SourceEnd {
            question: 0,
            took_ms: millis(state.took),
            age_ms: state.read_at.map_or(0, |at| millis(at.elapsed())),
            known: state.read_at.is_some(),
            error: state.error.clone(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_coalesced_but_never_served_by_an_earlier_poll() {
        let requests = BinlogEndRequests::default();
        let first = requests.request_poll();
        assert_eq!(requests.request_poll(), first);
        assert_eq!(requests.start_poll(), first);
        let second = requests.request_poll();
        assert!(second > first && requests.request_poll() == second);
        requests.complete(first);
        assert!(requests.is_completed(first) && !requests.is_completed(second));
    }
}
