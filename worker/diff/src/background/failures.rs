//! Raises a finding while the background verification keeps failing without progress.
use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use dm_proto::error::Code;
use dm_worker_core::status::SubtaskStatus;
use dm_worker_db::failure::Failure;

/// A single failure is usually a reconnect, which the user need not hear of.
const FAILURES_BEFORE_FINDING: u32 = 3;
/// The name of the finding.
const KEEPS_FAILING: &str = "background_verification";

/// Counts the failures since the last progress. Any progress resets the count, because a pass can take days and its end
/// would come too late.
pub(super) struct FailureCount {
    status: Arc<SubtaskStatus>,
    in_a_row: AtomicU32,
}

impl FailureCount {
    pub(super) fn new(status: Arc<SubtaskStatus>) -> Self {
        Self { status, in_a_row: AtomicU32::new(0) }
    }

    pub(super) fn record_progress(&self) {
        self.in_a_row.store(0, Ordering::Relaxed);
        self.status.set_findings(KEEPS_FAILING, &[]);
    }

    pub(super) fn record_failure(&self, failure: &Failure) {
        let in_a_row = self.in_a_row.fetch_add(1, Ordering::Relaxed) + 1;
        if in_a_row >= FAILURES_BEFORE_FINDING {
            self.report(failure);
        }
    }

    /// Raises the finding at once.
    pub(super) fn report(&self, failure: &Failure) {
        let finding = Failure::new(Code::DiffFailed, "the background verification keeps failing")
            .cause(failure.message_with_cause())
            .workaround("Fix the reported cause. The verification resumes by itself.");
        self.status.set_findings(KEEPS_FAILING, &[finding]);
    }
}
