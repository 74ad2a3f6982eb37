//! Distinguishes a duplicate create command from a client's retry after a lost response.
use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The recent create requests to which this leader has responded.
///
/// DM's dmctl retries a request without an ID if the connection breaks before the response. A retry gets a
/// successful response, whereas an operator who creates the same task or source twice gets an error. This
/// affects only the response, not the state.
#[derive(Default)]
pub struct AnsweredRequests {
    /// Name of a task or source, and its creation time in the state.
    created: Mutex<BTreeMap<String, u64>>,
}

/// A request does not count as a retry if it arrives later than this after the creation.
const RETRY_WINDOW_MS: u64 = 60_000;

impl AnsweredRequests {
    /// Returns true if a request to create the existing object `name` is a retry: the object is new, and this
    /// leader has not confirmed its creation.
    pub fn is_retry(&self, name: &str, created_at_ms: u64, now_ms: u64) -> bool {
        let created = self.created.lock();
        now_ms.saturating_sub(created_at_ms) < RETRY_WINDOW_MS && created.get(name) != Some(&created_at_ms)
    }

    /// Records that the creation of `name` is about to be confirmed to the client.
    pub fn record(&self, name: &str, created_at_ms: u64, now_ms: u64) {
        let mut created = self.created.lock();
        created.retain(|_, at| now_ms.saturating_sub(*at) < RETRY_WINDOW_MS);
        created.insert(name.to_owned(), created_at_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_unanswered_start_can_be_retried() {
        let answered = AnsweredRequests::default();
        assert!(answered.is_retry("t", 1000, 2000));
        assert!(!answered.is_retry("t", 1000, 1000 + RETRY_WINDOW_MS));
        answered.record("t", 1000, 2000);
        assert!(!answered.is_retry("t", 1000, 2001));
        assert!(answered.is_retry("t", 1500, 2001), "stopped and started again");
    }
}
