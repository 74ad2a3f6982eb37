//! Lets a command handle Ctrl-C, which otherwise exits dmctl.

use dm_process::Signals;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::signal::unix::SignalKind;
use tokio::sync::oneshot;

/// Passes Ctrl-C from the signal handler to the running command; clones share the command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interrupts(Arc<Mutex<Option<oneshot::Sender<()>>>>);

impl Interrupts {
    /// Redirects the next Ctrl-C to the returned receiver, for as long as the receiver exists.
    pub(crate) fn catch_next(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        receiver
    }

    /// Waits for a termination signal that no command catches.
    pub(crate) async fn wait_for_exit_signal(&self) -> SignalKind {
        let mut kinds = vec![SignalKind::terminate(), SignalKind::interrupt(), SignalKind::quit()];
        if !ignores_hangup() {
            kinds.push(SignalKind::hangup());
        }

        while let Ok(signals) = Signals::listen(&kinds) {
            let signal = signals.first().await;
            if signal != SignalKind::interrupt() || !self.deliver() {
                return signal;
            }
        }
        std::future::pending().await
    }

    /// Delivers a Ctrl-C. Returns false if no command catches it.
    pub(crate) fn deliver(&self) -> bool {
        let sender = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        sender.is_some_and(|sender| sender.send(()).is_ok())
    }
}

/// Returns true under `nohup`, whose effect a handler for SIGHUP would cancel.
fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (SignalKind::hangup().as_raw_value() - 1)) != 0)
}
