//! The audit log: who has changed what.
use std::collections::VecDeque;

use dm_proto::raft::{AuditEntry, AuditedAction, Outcome, outcome::Result};
use prost::Message;

/// Entries that are kept.
const KEPT: usize = 1000;
/// Bytes that all entries may have together: they are part of every snapshot.
const KEPT_BYTES: usize = 256 << 10;

/// The last commands of people that changed something, or were refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditLog {
    entries: VecDeque<AuditEntry>,
    bytes: usize,
}

impl AuditLog {
    /// Records a command with its outcome, unless it has changed nothing.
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
        while self.entries.len() > KEPT || self.bytes > KEPT_BYTES {
            let Some(oldest) = self.entries.pop_front() else { return };
            self.bytes -= oldest.encoded_len();
        }
    }

    /// Oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &AuditEntry> + ExactSizeIterator {
        self.entries.iter()
    }

    /// The inverse of [`Self::iter`].
    pub fn restore(entries: Vec<AuditEntry>) -> Self {
        let mut log = Self::default();
        entries.into_iter().for_each(|entry| log.push(entry));
        log
    }
}
