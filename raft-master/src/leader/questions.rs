//! Questions where the binlogs of sources end, until a worker's session has sent them.
use std::collections::BTreeSet;

use dm_proto::worker::Question;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The questions of one session. Those that wait together are sent as one message.
#[derive(Debug, Default)]
pub struct Questions {
    open: Mutex<(u64, BTreeSet<String>)>,
    added: Notify,
}

impl Questions {
    /// Asks about one source. An answer to this id or a later one answers it.
    pub fn ask(&self, id: u64, source: &str) {
        let mut open = self.lock();
        open.0 = open.0.max(id);
        open.1.insert(source.to_owned());
        self.added.notify_one();
    }

    /// Waits until something is asked.
    pub async fn asked(&self) {
        self.added.notified().await;
    }

    /// What has to be sent.
    pub fn open(&self) -> Option<Question> {
        let open = self.lock();
        let question = Question { id: open.0, sources: open.1.iter().cloned().collect() };
        (!question.sources.is_empty()).then_some(question)
    }

    /// It has been sent.
    pub fn sent(&self, question: &Question) {
        let mut open = self.lock();
        // What was asked meanwhile goes with the next one.
        if open.0 == question.id {
            open.1.clear();
        }
    }

    fn lock(&self) -> MutexGuard<'_, (u64, BTreeSet<String>)> {
        self.open.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_asked_while_a_question_leaves_is_asked_again() {
        let questions = Questions::default();
        assert_eq!(questions.open(), None);
        questions.ask(2, "b");
        questions.ask(1, "a");
        let first = questions.open().unwrap();
        assert_eq!((first.id, first.sources.len()), (2, 2));
        questions.ask(3, "a");
        questions.sent(&first);
        let second = questions.open().unwrap();
        assert_eq!(second.id, 3);
        questions.sent(&second);
        assert_eq!(questions.open(), None);
    }
}
