//! The audit log: who has changed what.
use std::collections::VecDeque;

use dm_proto::raft::{AuditEntry, AuditedAction, Outcome, outcome::Result};
use prost::Message;

const MAX_ENTRIES: usize = 1000;
/// Maximum total size of the entries, which are part of every snapshot.
const MAX_BYTES: usize = 256 << 10;

/// The most recent user commands that changed something or were rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditLog {
    entries: VecDeque<AuditEntry>,
    bytes: usize,
}

impl AuditLog {
    /// Records a command with its outcome, unless it succeeded without changing anything.
    pub fn record(&mut self, at_ms: u64, action: &AuditedAction, outcome: &Outcome) {
        let (code, refused) = match &outcome.result {
            Some(Result::Refused(refused)) => (refused.code, refused.message.clone()),
            Some(Result::Done(done)) if done.changed => (0, String::new()),
            Some(Result::Done(_)) | None => return,
        };
        self.push(AuditEntry { at_ms, action: Some(action.clone()), code, refused });
    }

    fn push(&mut self, entry: AuditEntry) {
        self.bytes += entry.encoded_len();
        self.entries.push_back(entry);
        while self.entries.len() > MAX_ENTRIES || self.bytes > MAX_BYTES {
            let Some(oldest) = self.entries.pop_front() else { return };
            self.bytes -= oldest.encoded_len();
        }
    }

    /// Returns the entries, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &AuditEntry> + ExactSizeIterator {
        self.entries.iter()
    }

    /// Rebuilds the log from a snapshot's entries, oldest first.
    pub fn restore(entries: Vec<AuditEntry>) -> Self {
        let mut log = Self::default();
        for entry in entries {
            log.push(entry);
        }
        log
    }
}
