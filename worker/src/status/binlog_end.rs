//! Questions where a source's binlog ends, and the answers.
use std::time::{Duration, Instant};

use dm_proto::worker::SourceEnd;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

#[derive(Default)]
struct State {
    /// Number of the last question for which the source is being asked, or was.
    begun: u64,
    /// Number of the last question that is answered.
    answered: u64,
    took: Duration,
    read_at: Option<Instant>,
    error: String,
}

/// Between the sessions and reports that ask, and the one who asks the source for all of them.
#[derive(Default)]
pub struct BinlogEndQuestions {
    asked: watch::Sender<u64>,
    state: Mutex<State>,
}

impl BinlogEndQuestions {
    /// Asks the source; gives the number of the question, which is that of another one that still waits.
    pub fn ask(&self) -> u64 {
        let state = self.lock();
        if *self.asked.borrow() == state.begun {
            self.asked.send_modify(|n| *n += 1);
        }
        *self.asked.borrow()
    }

    /// Wakes whoever asks the source.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.asked.subscribe()
    }

    /// What is asked up to here is answered by what the source says after this.
    pub fn begin(&self) -> u64 {
        let mut state = self.lock();
        state.begun = *self.asked.borrow();
        state.begun
    }

    /// What the source said, and how long that took; or why it said nothing.
    pub fn set_answer(&self, answer: Result<Instant, String>, took: Duration) {
        let mut state = self.lock();
        match answer {
            Ok(read_at) => {
                (state.took, state.read_at) = (took, Some(read_at));
                state.error.clear();
            }
            Err(error) => (state.took, state.error) = (Duration::ZERO, error),
        }
    }

    /// All questions up to this one are answered.
    pub fn end(&self, question: u64) {
        self.lock().answered = question;
    }

    /// Whether the source was asked after this question came.
    pub fn has_answered(&self, question: u64) -> bool {
        self.lock().answered >= question
    }

    pub fn report(&self) -> SourceEnd {
        let state = self.lock();
        SourceEnd {
            question: 0,
            took_ms: millis(state.took),
            age_ms: state.read_at.map_or(0, |at| millis(at.elapsed())),
            known: state.read_at.is_some(),
            error: state.error.clone(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_wait_together_and_none_is_answered_by_what_was_said_before() {
        let questions = BinlogEndQuestions::default();
        let first = questions.ask();
        assert_eq!(questions.ask(), first);
        assert_eq!(questions.begin(), first);
        let second = questions.ask();
        assert!(second > first && questions.ask() == second);
        questions.end(first);
        assert!(questions.has_answered(first) && !questions.has_answered(second));
    }
}
