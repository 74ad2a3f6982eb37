//! What happened when, from the run's beginning.
use std::{sync::Arc, time::Instant};

use parking_lot::Mutex;
use serde::Serialize;

/// What an event means for the fault before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The cluster has noticed it.
    Detected,
    /// A source has another worker.
    Reassigned,
    /// The target has another owner.
    Fence,
    Other,
}

/// One event.
#[derive(Debug, Clone, Serialize)]
pub struct Event {
    /// Seconds from the beginning.
    pub at: f64,
    pub kind: Kind,
    pub what: String,
}

/// Events of one run.
#[derive(Debug, Clone)]
pub struct Timeline {
    began: Instant,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Timeline {
    pub fn start() -> Self {
        Self { began: Instant::now(), events: Arc::default() }
    }

    /// Seconds from the beginning.
    pub fn seconds(&self, at: Instant) -> f64 {
        at.saturating_duration_since(self.began).as_secs_f64()
    }

    /// Notes and prints an event of now.
    pub fn note(&self, what: String) {
        self.note_as(Kind::Other, what);
    }

    /// The same for one that says how far the failover is.
    pub fn note_as(&self, kind: Kind, what: String) {
        let at = self.seconds(Instant::now());
        println!("{at:>8.3} s  {what}");
        self.events.lock().push(Event { at, kind, what });
    }

    /// Everything so far.
    pub fn events(&self) -> Vec<Event> {
        self.events.lock().clone()
    }
}
