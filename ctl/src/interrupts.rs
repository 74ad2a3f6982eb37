//! Lets a command handle Ctrl-C, which otherwise exits dmctl.

use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::oneshot;

/// Passes Ctrl-C from the signal handler to the running command; clones share the command.
#[derive(Clone, Debug, Default)]
pub struct Interrupts(Arc<Mutex<Option<oneshot::Sender<()>>>>);

impl Interrupts {
    /// Redirects the next Ctrl-C to the returned receiver, for as long as the receiver exists.
    pub fn catch_next(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        receiver
    }

    /// Delivers a Ctrl-C. Returns false if no command catches it.
    pub fn deliver(&self) -> bool {
        let sender = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        sender.is_some_and(|sender| sender.send(()).is_ok())
    }
}
