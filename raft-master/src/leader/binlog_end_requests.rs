//! Queues requests for the end positions of source binlogs until the worker's session sends them.
use std::collections::BTreeSet;

use dm_proto::worker::Question;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The pending binlog end requests of one session. They are merged into one message.
#[derive(Debug, Default)]
pub struct BinlogEndRequests {
    pending: Mutex<Pending>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Pending {
    /// The highest request ID so far.
    last_id: u64,
    sources: BTreeSet<String>,
}

impl BinlogEndRequests {
    /// Queues a request for the binlog end position of `source`. A response with this ID or a higher one
    /// satisfies it.
    pub fn push(&self, id: u64, source: &str) {
        let mut pending = self.pending.lock();
        pending.last_id = pending.last_id.max(id);
        pending.sources.insert(source.to_owned());
        self.added.notify_one();
    }

    /// Waits until a request is queued.
    pub async fn wait_for_request(&self) {
        self.added.notified().await;
    }

    /// Returns the message for all pending requests, or `None` if there are none.
    pub fn pending_message(&self) -> Option<Question> {
        let pending = self.pending.lock();
        if pending.sources.is_empty() {
            return None;
        }
        Some(Question { id: pending.last_id, sources: pending.sources.iter().cloned().collect() })
    }

    /// Records that `question`, a result of [`Self::pending_message`], was sent. Clears the pending requests,
    /// unless one with a higher ID was queued meanwhile: then all of them stay pending.
    pub fn mark_sent(&self, question: &Question) {
        let mut pending = self.pending.lock();
        if pending.last_id == question.id {
            pending.sources.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_queued_during_a_send_stays_pending() {
        let questions = BinlogEndRequests::default();
        assert_eq!(questions.pending_message(), None);
        questions.push(2, "b");
        questions.push(1, "a");
        let first = questions.pending_message().unwrap();
        assert_eq!((first.id, first.sources.len()), (2, 2));
        questions.push(3, "a");
        questions.mark_sent(&first);
        let second = questions.pending_message().unwrap();
        assert_eq!(second.id, 3);
        questions.mark_sent(&second);
        assert_eq!(questions.pending_message(), None);
    }
}
