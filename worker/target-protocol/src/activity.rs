//! Records in memory which connections of a subtask are waiting for the target, so that a lock can be noticed without
//! polling the server.

use std::sync::{Arc, Weak};
use std::time::Instant;

use dm_dial::{ServerErrorClass, classify_server_error, error_number::ER_LOCK_WAIT_TIMEOUT};
use mysql_async::Error;
use parking_lot::Mutex;

/// The open connections of one subtask. Clones share the list.
#[derive(Debug, Clone, Default)]
pub struct TargetActivity(Arc<Mutex<Vec<Weak<ConnectionActivity>>>>);

impl TargetActivity {
    /// Adds the connection that has this id on the server. It is listed until the result is dropped.
    pub fn register(&self, id: u32) -> Arc<ConnectionActivity> {
        let connection = Arc::new(ConnectionActivity { id: id.into(), pending: Arc::default() });

        let mut all = self.0.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&connection));

        connection
    }

    /// Returns the open connections. A returned value keeps its last state after its connection has closed.
    pub fn connections(&self) -> Vec<ConnectionActivity> {
        self.0.lock().iter().filter_map(Weak::upgrade).map(Arc::unwrap_or_clone).collect()
    }
}

/// A request that has not succeeded yet.
#[derive(Debug, Clone, Copy)]
pub struct PendingRequest {
    /// When the request was first sent. Retries do not change this time.
    pub since: Instant,
    /// Whether the server has answered the request with a lock wait timeout.
    pub lock_timed_out: bool,
}

/// The state of one connection.
#[derive(Debug, Clone)]
pub struct ConnectionActivity {
    /// The connection's id on the server.
    pub id: u64,
    pending: Arc<Mutex<Option<PendingRequest>>>,
}

impl ConnectionActivity {
    /// Returns the request that the connection is waiting for, if any.
    pub fn pending(&self) -> Option<PendingRequest> {
        *self.pending.lock()
    }

    /// Records that a request is being sent or retried.
    pub fn begin_request(&self) {
        self.pending
            .lock()
            .get_or_insert_with(|| PendingRequest { since: Instant::now(), lock_timed_out: false });
    }

    /// Records the server's response. After a lock wait timeout or a lost connection, the request stays pending.
    pub fn end_request(&self, error: Option<&Error>) {
        let mut pending = self.pending.lock();
        match (error, pending.as_mut()) {
            (Some(Error::Server(e)), Some(request)) if e.code == ER_LOCK_WAIT_TIMEOUT => {
                request.lock_timed_out = true
            }
            (Some(Error::Server(e)), _)
                if classify_server_error(e.code, &e.message) == ServerErrorClass::OutcomeUnknown => {}
            (Some(Error::Server(_)) | None, _) => *pending = None,
            (Some(_), _) => {}
        }
    }
}
