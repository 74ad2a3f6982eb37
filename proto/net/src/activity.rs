//! What an incoming connection is doing. That decides when it is closed, and which one makes room for another.
use std::{sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// From the accept to the end of the first request's headers.
pub const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// From an answer to the end of the next request's headers. Longer than Prometheus keeps an idle connection, so that the client closes first.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(6 * 60);

/// What is lost when a connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It owes a request, or the rest of one.
    Silent,
    /// It has had its answers.
    Idle,
    /// It waits for an answer, or is a member's.
    Needed,
}

/// Shared by the port, the connection and its requests.
#[derive(Debug)]
pub struct Activity {
    state: Mutex<State>,
    /// Cancelled when the connection has to make room.
    pub shed: CancellationToken,
}

#[derive(Debug)]
struct State {
    has_asked: bool,
    is_member: bool,
    /// Requests without an answer.
    requests: usize,
    /// Those of them that wait for more of their body.
    awaited_bodies: usize,
    /// The last change.
    since: Instant,
}

impl Activity {
    /// Of a connection that was just accepted.
    pub fn new() -> Arc<Self> {
        let state = State {
            has_asked: false,
            is_member: false,
            requests: 0,
            awaited_bodies: 0,
            since: Instant::now(),
        };
        Arc::new(Self { state: Mutex::new(state), shed: CancellationToken::new() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Its standing, and since when.
    pub fn standing(&self) -> (Standing, Instant) {
        let state = self.state();
        let standing = if state.is_member || state.requests > state.awaited_bodies {
            Standing::Needed
        } else if state.has_asked && state.requests == 0 {
            Standing::Idle
        } else {
            Standing::Silent
        };
        (standing, state.since)
    }

    /// When it is to be closed unless something happens. This only ever moves to later.
    pub fn deadline(&self) -> Instant {
        let state = self.state();
        match (state.is_member || state.requests > 0, state.has_asked) {
            (true, _) => Instant::now() + IDLE_TIMEOUT,
            (false, true) => state.since + IDLE_TIMEOUT,
            (false, false) => state.since + FIRST_REQUEST_TIMEOUT,
        }
    }

    /// Whether it has sent a request.
    pub fn has_asked(&self) -> bool {
        self.state().has_asked
    }

    /// Whether a master or worker is at the other end.
    pub fn is_member(&self) -> bool {
        self.state().is_member
    }

    /// From now on only unanswered HTTP/2 pings end it.
    pub fn set_member(&self) {
        self.state().is_member = true;
    }

    /// A request is being served until the result is dropped.
    pub fn request(self: &Arc<Self>) -> Counted {
        self.state().has_asked = true;
        Counted::new(self, |state| &mut state.requests)
    }

    /// A request waits for its body until the result is dropped.
    pub fn awaited_body(self: &Arc<Self>) -> Counted {
        Counted::new(self, |state| &mut state.awaited_bodies)
    }
}

/// Counts as one until it is dropped.
pub struct Counted {
    activity: Arc<Activity>,
    counter: fn(&mut State) -> &mut usize,
}

impl Counted {
    fn new(activity: &Arc<Activity>, counter: fn(&mut State) -> &mut usize) -> Self {
        let mut state = activity.state();
        *counter(&mut state) += 1;
        state.since = Instant::now();
        Self { activity: Arc::clone(activity), counter }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut state = self.activity.state();
        *(self.counter)(&mut state) -= 1;
        state.since = Instant::now();
    }
}
