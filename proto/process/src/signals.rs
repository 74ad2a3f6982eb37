//! Handles termination signals.
use std::{io, thread, time::Duration};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// A set of signal handlers, which are active from its creation.
pub struct Signals(Vec<(SignalKind, Signal)>);

impl Signals {
    /// Installs handlers for `kinds`. Must be called within a Tokio runtime.
    pub fn listen(kinds: &[SignalKind]) -> io::Result<Self> {
        let mut handlers = Vec::new();
        for kind in kinds {
            handlers.push((*kind, signal(*kind)?));
        }
        Ok(Self(handlers))
    }

    /// Waits for any of the signals and returns its kind.
    pub async fn first(mut self) -> SignalKind {
        let received = self.0.iter_mut().map(|(kind, signal)| {
            Box::pin(async move {
                signal.recv().await;
                *kind
            })
        });
        let (kind, _, _) = futures::future::select_all(received).await;
        kind
    }
}

/// Returns a token that SIGTERM, SIGINT or SIGHUP cancels to start a graceful shutdown. Calls `kill` if the
/// process is still running `timeout` later.
///
/// The handler has its own thread and runtime, because a hung disk can block the log and all threads of the
/// main runtime.
pub fn stop_on_signal(
    timeout: Duration,
    kill: impl FnOnce() + Send + 'static,
) -> io::Result<CancellationToken> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let signals = {
        let _inside = runtime.enter();
        Signals::listen(&[SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup()])?
    };

    let stop = CancellationToken::new();
    let stopping = stop.clone();
    let wait = move || {
        runtime.block_on(signals.first());
        stopping.cancel();
        thread::sleep(timeout);
        kill();
    };
    thread::Builder::new().name("signals".into()).spawn(wait)?;
    Ok(stop)
}
