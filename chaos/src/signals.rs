//! Catches the signals that ask a command to exit, so that it can heal its faults and stop its processes first.
use std::io::IsTerminal as _;

use anyhow::{Context, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Handlers for SIGINT, SIGTERM and SIGHUP.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
}

impl Signals {
    pub(crate) fn listen() -> Result<Self> {
        let interrupt = signal(SignalKind::interrupt()).context("cannot install a handler for SIGINT")?;
        let terminate = signal(SignalKind::terminate()).context("cannot install a handler for SIGTERM")?;
        // `nohup` redirects standard error from the terminal, and a handler would cancel its effect.
        let hangup = std::io::stderr().is_terminal().then(|| signal(SignalKind::hangup()));
        let hangup = hangup.transpose().context("cannot install a handler for SIGHUP")?;
        Ok(Self { interrupt, terminate, hangup })
    }

    /// Waits for the next signal and returns its name.
    pub(crate) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.terminate.recv() => "SIGTERM",
            Some(()) = async { self.hangup.as_mut()?.recv().await } => "SIGHUP",
        }
    }
}
