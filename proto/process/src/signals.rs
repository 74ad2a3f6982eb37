//! Signals that end a process.
use std::{io, thread, time::Duration};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Some signals, caught from the moment that this exists.
pub struct Signals(Vec<(SignalKind, Signal)>);

impl Signals {
    /// Needs a runtime.
    pub fn listen(kinds: &[SignalKind]) -> io::Result<Self> {
        let listen = |kind: &SignalKind| Ok((*kind, signal(*kind)?));
        kinds.iter().map(listen).collect::<io::Result<_>>().map(Self)
    }

    /// Waits for the first of them.
    pub async fn first(mut self) -> SignalKind {
        let received = self.0.iter_mut().map(|(kind, signal)| {
            Box::pin(async move {
                signal.recv().await;
                *kind
            })
        });
        futures::future::select_all(received).await.0
    }
}

/// SIGTERM, SIGINT and SIGHUP cancel the token, so that the process can stop in order. `kill` is called when it still runs after
/// `deadline`.
///
/// On a thread and a runtime of its own: a disk that hangs may block all threads of the process's runtime, and the log.
pub fn stop_on_signal(
    deadline: Duration,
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
        thread::sleep(deadline);
        kill();
    };
    thread::Builder::new().name("signals".into()).spawn(wait)?;
    Ok(stop)
}
