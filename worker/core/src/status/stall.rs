//! Reports that a running subtask makes no progress, and why.
use std::time::Duration;

use dm_proto::error::{Code, Error};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A subtask is stalled after this time without progress.
pub const STALL_TIME: Duration = Duration::from_secs(30);

/// The waits of one subtask that have no short timeout.
#[derive(Default)]
pub struct StallStatus {
    /// The cause for which the binlog stream waits, and the start of that wait.
    stream: Mutex<Option<(String, Instant)>>,
    load: Mutex<Option<String>>,
}

/// Ends a wait of the stream when it is dropped.
#[must_use]
pub struct StreamWait<'a>(&'a StallStatus);

impl Drop for StreamWait<'_> {
    fn drop(&mut self) {
        *self.0.stream.lock() = None;
    }
}

impl StallStatus {
    /// Records that no table is replicated. The `cause` completes a sentence after "because".
    pub fn begin_stream_wait(&self, cause: String) -> StreamWait<'_> {
        *self.stream.lock() = Some((cause, Instant::now()));
        StreamWait(self)
    }

    /// Sets or clears the cause for which the load makes no progress.
    pub fn set_load_stall(&self, cause: Option<String>) {
        *self.load.lock() = cause;
    }

    /// Returns the finding of a stalled subtask. A load depends on its stream, so the stream's cause comes first.
    pub(super) fn finding(&self, is_loading: bool) -> Option<Error> {
        let load = if is_loading { self.load.lock().clone() } else { None };
        let message = match &*self.stream.lock() {
            Some((cause, since)) if load.is_some() || since.elapsed() >= STALL_TIME => {
                format!("replication makes no progress, because {cause}")
            }
            _ => format!("the load makes no progress, because {}", load?),
        };
        Some(Code::NoProgress.error(message))
    }
}
