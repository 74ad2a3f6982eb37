//! Keeps checkpoints from causing each other.
//!
//! If a task's target is its source, or the source of an opposite task, each checkpoint comes back as a transaction in the
//! binlog: an *echo*. Recording the echo would cause the next one, for ever. It changes no migrated table, so a restarted
//! stream may as well read it again.
use std::time::Duration;

use dm_target::{ExecutedSet, TxnId};
use dm_worker_core::transaction::Transaction;
use tokio::time::Instant;

/// Even a stream of echoes is recorded this often, so that the validator's stored progress follows it.
const MAX_CHECKPOINT_AGE: Duration = Duration::from_secs(900);

/// Tracks whether a stream has read anything but echoes since its last checkpoint.
#[derive(Debug, Default)]
pub(crate) struct EchoTracker {
    /// The last transaction that is not an echo, until a checkpoint has it.
    unrecorded: Option<TxnId>,
    /// The binlog file of the last transaction.
    file: String,
    is_last_an_echo: bool,
    last_checkpoint: Option<Instant>,
}

impl EchoTracker {
    pub(crate) fn record_transaction(&mut self, txn: &TxnId, transaction: &Transaction) {
        // The checkpoint must reach each new file, because the source may purge the previous one. So the first
        // transaction of a file never counts as an echo.
        let is_in_new_file = self.file != transaction.end.file;
        if is_in_new_file {
            self.file.clone_from(&transaction.end.file);
        }

        self.is_last_an_echo =
            transaction.writes_checkpoint && !transaction.has_migrated_rows && !is_in_new_file;
        if !self.is_last_an_echo {
            self.unrecorded = Some(txn.clone());
        }
    }

    /// Records that the stream has reached a new file, which may stay without a transaction.
    pub(crate) fn record_rotation(&mut self) {
        self.is_last_an_echo = false;
    }

    /// Records a checkpoint that has at least the transactions of `executed`.
    pub(crate) fn record_checkpoint(&mut self, executed: &ExecutedSet) {
        self.unrecorded.take_if(|txn| executed.contains(txn));
        self.last_checkpoint = Some(Instant::now());
    }

    /// Returns whether a checkpoint would add only echoes to the last one.
    pub(crate) fn has_only_echoes(&self) -> bool {
        let is_recent = self.last_checkpoint.is_some_and(|written| written.elapsed() < MAX_CHECKPOINT_AGE);
        self.is_last_an_echo && self.unrecorded.is_none() && is_recent
    }
}
