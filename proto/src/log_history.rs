//! Compares the histories of Raft logs, which differ only after a disk has gone back in time.

use crate::worker::{LogHistory, TermSpan};

/// A member that has missed more elections than this is no longer a witness.
const MAX_TERMS: usize = 256;

impl LogHistory {
    /// Appends a committed entry. `command_hash` returns 0 for an entry that is not a command.
    pub fn record(&mut self, term: u64, index: u64, command_hash: impl FnOnce() -> u64) {
        match self.terms.last_mut().filter(|span| span.term == term) {
            Some(span) => {
                span.last_index = index;
                if span.first_command == 0 {
                    span.first_command = command_hash();
                }
            }
            None => self.terms.push(TermSpan { term, last_index: index, first_command: command_hash() }),
        }

        if self.terms.len() > MAX_TERMS {
            self.terms.remove(0);
            self.truncated = true;
        }
    }

    /// Returns the history with its last term only, which identifies the last entry.
    #[must_use]
    pub fn tail(&self) -> Self {
        Self {
            generation: self.generation,
            terms: self.terms.last().copied().into_iter().collect(),
            truncated: true,
        }
    }

    /// Returns whether a worker that has `seen` another history may follow this one.
    pub fn supersedes(&self, seen: &Self) -> bool {
        self.generation > seen.generation
            || (self.generation == seen.generation && self.has_last_entry_of(seen))
    }

    /// Returns whether neither history is the beginning of the other.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        !self.has_last_entry_of(other) && !other.has_last_entry_of(self)
    }

    fn has_last_entry_of(&self, other: &Self) -> bool {
        let Some(entry) = other.terms.last() else { return true };
        if self.truncated && self.terms.first().is_some_and(|first| entry.term < first.term) {
            return true;
        }

        self.terms.iter().any(|span| {
            span.term == entry.term
                && span.last_index >= entry.last_index
                && (entry.first_command == 0 || entry.first_command == span.first_command)
        })
    }

    /// Names the last entry, for a message.
    pub fn describe_last_entry(&self) -> String {
        let span = self.terms.last().copied().unwrap_or_default();
        format!("entry {} of term {}", span.last_index, span.term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a history from the term and the command hash of each entry.
    fn history(entries: &[(u64, u64)]) -> LogHistory {
        let mut history = LogHistory::default();
        for (index, (term, hash)) in (1..).zip(entries) {
            history.record(*term, index, || *hash);
        }
        history
    }

    #[test]
    fn a_log_supersedes_each_of_its_beginnings() {
        let entries: Vec<_> = (0..900).map(|n| (1 + n / 3, n % 3)).collect();
        let complete = history(&entries);
        assert!(complete.truncated);
        for length in 0..entries.len() {
            let beginning = history(&entries[..length]);
            assert!(
                complete.supersedes(&beginning.tail()) && !complete.conflicts_with(&beginning),
                "{length}"
            );
            assert!(!beginning.supersedes(&complete.tail()), "{length}");
        }
    }

    #[test]
    fn a_fork_is_noticed_after_it_has_passed_the_index() {
        let seen = history(&[(1, 0), (1, 7), (2, 0), (2, 8)]);
        let later_term = history(&[(1, 0), (1, 7), (2, 0), (3, 0), (3, 9), (3, 9)]);
        let same_term = history(&[(1, 0), (1, 7), (2, 0), (2, 9), (2, 8)]);
        for mut fork in [later_term, same_term] {
            assert!(!fork.supersedes(&seen.tail()) && fork.conflicts_with(&seen));
            fork.generation += 1;
            assert!(fork.supersedes(&seen.tail()) && !seen.supersedes(&fork.tail()));
        }
    }
}
