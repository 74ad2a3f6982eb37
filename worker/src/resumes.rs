//! Identifies the operator's commands, for which a login may try a refused password again.
use std::hash::{DefaultHasher, Hash, Hasher};

use dm_dial::lockout::{Command, as_command};

/// Returns the id of the command that `key` identifies. It is never 0, which means no command.
pub(crate) fn command_id(key: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish().max(1)
}

/// Recognises the first attempt after `resume-task` or `resume-relay`. A failover is not a command, so the first serial
/// that an actor sees does not count.
pub(crate) struct Resumes {
    /// Names the task or the relay log, in the same way on all workers.
    subject: String,
    last_serial: Option<u64>,
    is_pending: bool,
}

impl Resumes {
    pub(crate) fn new(subject: String) -> Self {
        Self { subject, last_serial: None, is_pending: false }
    }

    pub(crate) fn observe(&mut self, serial: u64) {
        self.is_pending |= self.last_serial.replace(serial).is_some_and(|previous| previous != serial);
    }

    /// Wraps a new attempt. The first one after a resume may try a refused password again.
    pub(crate) fn scope<F: Future>(&mut self, attempt: F) -> impl Future<Output = F::Output> + use<F> {
        let resume = Command { id: command_id((&self.subject, self.last_serial)), supplies_password: false };
        let is_resumed = std::mem::take(&mut self.is_pending);
        as_command(is_resumed.then_some(resume), attempt)
    }
}
