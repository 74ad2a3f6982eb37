//! Shares the [`Ledger`] between the attempts of a subtask, and reports it. `crate::verification` loads and stores it.
mod background;
mod summary;

use dm_table_state::{Ledger, TargetHistory};
use parking_lot::Mutex;
use tokio::{sync::Notify, task::AbortHandle};

pub use self::background::BackgroundState;
use self::summary::Summary;
pub(crate) use self::summary::describe_difference;

#[derive(Default)]
struct SummarisedLedger {
    ledger: Ledger,
    /// The summary visits every table, so it is built only for a report.
    summary: Option<Summary>,
}

/// Shared by a subtask's units, its diff, its reports and the task that stores the ledger.
#[derive(Default)]
pub struct VerificationState {
    ledger: Mutex<SummarisedLedger>,
    /// Held while the ledger is read from the target or written to it.
    pub storage_lock: tokio::sync::Mutex<()>,
    pub save_requests: Notify,
    pub listing_requests: Notify,
    /// Current as of the last `read_provenance`.
    pub history: Mutex<TargetHistory>,
    /// `None` unless the task replicates.
    pub background: Mutex<Option<BackgroundState>>,
    changed: Notify,
    reporting_task: Mutex<Option<AbortHandle>>,
}

impl VerificationState {
    pub fn read<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        read(&self.ledger.lock().ledger)
    }

    pub fn update<T>(&self, update: impl FnOnce(&mut Ledger) -> T) -> T {
        let SummarisedLedger { ledger, summary } = &mut *self.ledger.lock();
        *summary = None;
        // A waiter cannot read the ledger before the lock is released, so it can be notified before the update.
        self.changed.notify_waiters();
        update(ledger)
    }

    pub async fn wait_until(&self, is_reached: impl Fn(&Ledger) -> bool) {
        loop {
            let changed = self.changed.notified();
            if self.read(&is_reached) {
                return;
            }
            changed.await;
        }
    }

    pub(super) fn summary(&self, task: &str) -> Summary {
        let SummarisedLedger { ledger, summary } = &mut *self.ledger.lock();
        let mut summary = summary.get_or_insert_with(|| Summary::new(ledger, task)).clone();
        if let (Some(tables), Some(background)) = (&mut summary.verification, &*self.background.lock()) {
            tables.background = Some(background.report(summary.pass_seconds));
        }
        summary
    }

    /// Returns the identities of the servers for which the background verification needs a share now.
    pub(super) fn servers_to_share(&self) -> Vec<String> {
        match &*self.background.lock() {
            Some(BackgroundState::Comparing { servers }) => servers.to_vec(),
            _ => Vec::new(),
        }
    }

    /// Aborts the task that stores the ledger, and registers its successor, if any.
    pub fn replace_reporting_task(&self, next: Option<AbortHandle>) {
        if let Some(previous) = std::mem::replace(&mut *self.reporting_task.lock(), next) {
            previous.abort();
        }
    }
}
