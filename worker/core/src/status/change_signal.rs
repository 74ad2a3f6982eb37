//! Notifies the gRPC sessions with leaders of status changes, so that they send a report.
use std::sync::Arc;

use tokio::sync::watch;

/// A change notification that all statuses of the process share.
#[derive(Clone, Default)]
pub struct ChangeSignal(Arc<watch::Sender<()>>);

impl ChangeSignal {
    pub fn notify(&self) {
        self.0.send_replace(());
    }

    /// Returns a receiver that wakes on every change.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.0.subscribe()
    }
}
