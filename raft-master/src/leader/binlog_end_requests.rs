//! Queues requests for the end positions of source binlogs until the worker's session sends them.
use std::collections::BTreeSet;

use dm_proto::worker::Question;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The pending binlog end requests of one session. They are merged into one message.
#[derive(Debug, Default)]
pub struct BinlogEndRequests {
    /// The highest request ID so far, and the IDs of the sources with a pending request.
    pending: Mutex<(u64, BTreeSet<String>)>,
    added: Notify,
}

impl BinlogEndRequests {
    /// Queues a request for the binlog end position of `source`. A response with this ID or a higher one
    /// satisfies it.
    pub fn push(&self, id: u64, source: &str) {
        let mut pending = self.lock();
        pending.0 = pending.0.max(id);
        pending.1.insert(source.to_owned());
        self.added.notify_one();
    }

    /// Waits until a request is queued.
    pub async fn wait_for_request(&self) {
        self.added.notified().await;
    }

    /// Returns the message for all pending requests, or `None` if there are none.
    pub fn pending_message(&self) -> Option<Question> {
        let pending = self.lock();
        let question = Question { id: pending.0, sources: pending.1.iter().cloned().collect() };
        (!question.sources.is_empty()).then_some(question)
    }

    /// Records that `question`, a result of [`Self::pending_message`], was sent. Clears the pending requests,
    /// unless one with a higher ID was queued meanwhile: then all of them stay pending.
    pub fn mark_sent(&self, question: &Question) {
        let mut pending = self.lock();
        if pending.0 == question.id {
            pending.1.clear();
        }
    }

    fn lock(&self) -> MutexGuard<'_, (u64, BTreeSet<String>)> {
        self.pending.lock()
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
