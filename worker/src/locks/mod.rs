//! Detects that a subtask is waiting for a lock on the target, and finds the session that holds the lock.
//!
//! The target is queried only while a request of the subtask is overdue.
mod holders;
mod inspect;
mod sessions;
mod watch;

pub(crate) use watch::watch_locks;
