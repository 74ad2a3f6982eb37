//! Wakes those who report.
use std::sync::Arc;

use tokio::sync::watch;

/// Shared by all statuses of a process; each tells it of its changes.
#[derive(Clone, Default)]
pub struct ChangeSignal(Arc<watch::Sender<()>>);

impl ChangeSignal {
    pub fn notify(&self) {
        self.0.send_replace(());
    }

    /// Wakes on every change.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.0.subscribe()
    }
}
