//! Distinguishes a person who creates something twice from a tool that sends a request again because the answer was lost.
use std::collections::BTreeMap;

use parking_lot::Mutex;

/// DM's own dmctl sends the same request again when its connection broke before the answer, without an id. Such a repetition is answered
/// with success; a person who creates the same task or source again is told that it exists. Only the answer depends on this, not what is done.
#[derive(Default)]
pub struct AnsweredRequests {
    /// Name of a task or source, and its creation time in the state.
    created: Mutex<BTreeMap<String, u64>>,
}

/// A request that comes later is no repetition.
const REPEAT_WINDOW_MS: u64 = 60_000;

impl AnsweredRequests {
    /// Whether a request for something that exists already, created then, is a repetition.
    pub fn is_repetition(&self, name: &str, created_at_ms: u64, now_ms: u64) -> bool {
        let created = self.created.lock();
        now_ms.saturating_sub(created_at_ms) < REPEAT_WINDOW_MS && created.get(name) != Some(&created_at_ms)
    }

    /// The request is about to be answered.
    pub fn record(&self, name: &str, created_at_ms: u64, now_ms: u64) {
        let mut created = self.created.lock();
        created.retain(|_, at| now_ms.saturating_sub(*at) < REPEAT_WINDOW_MS);
        created.insert(name.to_owned(), created_at_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unanswered_start_may_be_repeated_for_a_while_and_an_answered_one_not() {
        let answered = AnsweredRequests::default();
        assert!(answered.is_repetition("t", 1000, 2000));
        assert!(!answered.is_repetition("t", 1000, 1000 + REPEAT_WINDOW_MS));
        answered.record("t", 1000, 2000);
        assert!(!answered.is_repetition("t", 1000, 2001));
        assert!(answered.is_repetition("t", 1500, 2001), "stopped and started again");
    }
}
