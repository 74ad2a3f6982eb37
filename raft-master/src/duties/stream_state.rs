//! What a session has sent on its present stream, and what the worker has answered.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::leader::WorkerAssignment;

#[derive(Default)]
pub struct StreamState {
    /// The assignment that was sent last.
    pub assignment: Option<Arc<WorkerAssignment>>,
    /// The worker keeps the configurations that it was sent.
    pub keeps_configs: bool,
    /// Revision of the last assignment, sent or too large; 0 = none yet.
    pub revision: u64,
    /// Bytes of the last assignment, when it could not be sent.
    pub too_large: usize,
    /// Log index of the state whose assignment was handled last.
    pub computed: u64,
    pings: u64,
    last_ping: Option<Instant>,
    /// The oldest ping without an answer.
    open: Option<(u64, Instant)>,
}

impl StreamState {
    /// Whether it is time for the next ping.
    pub fn ping_due(&self, every: Duration) -> bool {
        self.last_ping.is_none_or(|at| at.elapsed() >= every)
    }

    /// The id that the next ping has.
    pub fn next_ping(&self) -> u64 {
        self.pings + 1
    }

    /// A ping was sent.
    pub fn pinged(&mut self) {
        self.pings += 1;
        let now = Instant::now();
        self.last_ping = Some(now);
        self.open.get_or_insert((self.pings, now));
    }

    /// The worker has answered this ping.
    pub fn answered(&mut self, id: u64) {
        if self.open.is_some_and(|(open, _)| id >= open) {
            // A later one may be on its way: then the next ping starts the count.
            self.open = None;
        }
    }

    /// When the oldest ping without an answer was sent. A worker that does not receive anything may still send reports.
    pub fn unanswered(&self) -> Option<Instant> {
        self.open.map(|(_, at)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_ping_without_an_answer_counts() {
        let mut sent = StreamState::default();
        assert!(sent.ping_due(Duration::from_secs(1)) && sent.unanswered().is_none());
        sent.pinged();
        let first = sent.unanswered();
        assert!(first.is_some() && !sent.ping_due(Duration::from_secs(1)));
        sent.pinged();
        assert_eq!(sent.unanswered(), first);
        sent.answered(0);
        assert_eq!(sent.unanswered(), first, "an answer of nothing that is open");
        sent.answered(1);
        assert!(sent.unanswered().is_none());
        sent.pinged();
        assert!(sent.unanswered() > first);
        assert_eq!(sent.next_ping(), 4);
    }
}
