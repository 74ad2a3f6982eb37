//! The timestamped events of a run.
use std::{io::Write as _, sync::Arc, time::Instant};

use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use serde::Serialize;

/// The step of a failover that an event represents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// The cluster detected the fault.
    Detected,
    /// A source was assigned to another worker.
    Reassigned,
    /// A worker took over the target.
    Fence,
    Other,
}

/// One event.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Event {
    /// Seconds from the beginning.
    pub at: f64,
    pub kind: Kind,
    pub what: String,
}

/// Events of one run.
#[derive(Debug, Clone)]
pub(crate) struct Timeline {
    began: Instant,
    pub date: DateTime<Utc>,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Timeline {
    pub(crate) fn start() -> Self {
        Self { began: Instant::now(), date: Utc::now(), events: Arc::default() }
    }

    /// Returns the seconds from the start of the run to `at`.
    pub(crate) fn seconds(&self, at: Instant) -> f64 {
        at.saturating_duration_since(self.began).as_secs_f64()
    }

    /// Records and prints an event at the current time.
    pub(crate) fn record(&self, what: String) {
        self.record_as(Kind::Other, what);
    }

    /// Records and prints an event of the given kind at the current time.
    pub(crate) fn record_as(&self, kind: Kind, what: String) {
        let at = self.seconds(Instant::now());
        // Ctrl-C also ends a `tee`. A panic at the closed pipe would leave the active fault in place, and the report
        // has the event anyway.
        let _ = writeln!(std::io::stdout(), "{at:>8.3} s  {what}");
        self.events.lock().push(Event { at, kind, what });
    }

    /// Returns all events recorded so far.
    pub(crate) fn events(&self) -> Vec<Event> {
        self.events.lock().clone()
    }
}
