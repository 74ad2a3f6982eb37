//! Tracks the requests of an incoming connection, to decide when it times out and whether it can be evicted.
use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The time allowed between accepting a connection and receiving the headers of its first request.
pub(crate) const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time allowed between a response and the headers of the next request. It exceeds the idle timeout of
/// Prometheus, so that the client closes first.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(6 * 60);

/// Classifies a connection for eviction from a full port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionState {
    /// The client has not sent its first request, or is in the middle of a request body.
    Silent,
    /// All requests have been answered.
    Idle,
    /// A request is being processed, or the peer is a cluster member.
    InUse,
}

/// The state of a connection, and the time of its last change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastState {
    pub state: ConnectionState,
    pub since: Instant,
}

/// The request activity of one connection, shared by the listener, the connection and its requests.
#[derive(Debug)]
pub(crate) struct Activity {
    state: Mutex<State>,
    /// Cancelled when the connection is evicted.
    pub evicted: CancellationToken,
}

#[derive(Debug)]
struct State {
    has_sent_request: bool,
    is_member: bool,
    /// The number of requests in progress.
    requests: usize,
    /// The number of requests that are waiting for more body data.
    awaited_bodies: usize,
    /// The time of the last change.
    since: Instant,
}

impl Activity {
    /// Starts tracking a newly accepted connection.
    pub(crate) fn new() -> Arc<Self> {
        let state = State {
            has_sent_request: false,
            is_member: false,
            requests: 0,
            awaited_bodies: 0,
            since: Instant::now(),
        };
        Arc::new(Self { state: Mutex::new(state), evicted: CancellationToken::new() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Classifies the connection for eviction.
    pub(crate) fn last_state(&self) -> LastState {
        let state = self.state();
        let connection_state = if state.is_member || state.requests > state.awaited_bodies {
            ConnectionState::InUse
        } else if state.has_sent_request && state.requests == 0 {
            ConnectionState::Idle
        } else {
            ConnectionState::Silent
        };
        LastState { state: connection_state, since: state.since }
    }

    /// Returns when the connection times out if there is no further activity. The deadline never moves
    /// earlier.
    pub(crate) fn deadline(&self) -> Instant {
        let state = self.state();
        if state.is_member || state.requests > 0 {
            Instant::now() + IDLE_TIMEOUT
        } else if state.has_sent_request {
            state.since + IDLE_TIMEOUT
        } else {
            state.since + FIRST_REQUEST_TIMEOUT
        }
    }

    /// Returns whether the client has sent at least one request.
    pub(crate) fn has_sent_request(&self) -> bool {
        self.state().has_sent_request
    }

    /// Returns whether the peer is a master or worker.
    pub(crate) fn is_member(&self) -> bool {
        self.state().is_member
    }

    /// Marks the peer as a cluster member, whose connection times out only if HTTP/2 pings go unanswered.
    pub(crate) fn set_member(&self) {
        self.state().is_member = true;
    }

    /// Counts a request as in progress until the guard is dropped.
    pub(crate) fn begin_request(self: &Arc<Self>) -> ActivityGuard {
        self.state().has_sent_request = true;
        ActivityGuard::new(self, |state| &mut state.requests)
    }

    /// Counts a request as waiting for body data until the guard is dropped.
    pub(crate) fn begin_body_wait(self: &Arc<Self>) -> ActivityGuard {
        ActivityGuard::new(self, |state| &mut state.awaited_bodies)
    }
}

/// Increments a counter of an [`Activity`] for as long as it lives.
pub(crate) struct ActivityGuard {
    activity: Arc<Activity>,
    counter: fn(&mut State) -> &mut usize,
}

impl ActivityGuard {
    fn new(activity: &Arc<Activity>, counter: fn(&mut State) -> &mut usize) -> Self {
        let mut state = activity.state();
        *counter(&mut state) += 1;
        state.since = Instant::now();
        Self { activity: Arc::clone(activity), counter }
    }
}

impl Drop for ActivityGuard {
    fn drop(&mut self) {
        let mut state = self.activity.state();
        *(self.counter)(&mut state) -= 1;
        state.since = Instant::now();
    }
}
