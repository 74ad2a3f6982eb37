//! Startup and shutdown of the process.
use std::{net::ToSocketAddrs, sync::Arc, time::Duration};

use anyhow::{Context, anyhow};
use dm_worker_core::{
    context::{AuthorityStore, Process},
    metrics::Metrics,
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use dm_net::{Listener, Peer, Security};
use dm_process::{Port, Protection, log_data_dir};
use dm_proto::config::WorkerConfig;

use super::{Args, handover::wait_for_handover, registration::stay_registered};
use crate::{binding::SourceManager, server};

/// How long a graceful shutdown waits for the subtasks to drain.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);
/// The hard limit for a graceful shutdown, even if a step hangs. It exceeds the sum of the steps' timeouts.
pub(super) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a stopping worker stays available to a new leader. This time is a part of [`DRAIN_TIMEOUT`].
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the final report may take to reach the leader.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(1);

const AUTHORITY_FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// Opens the data directory and the port, and runs the worker until `stop` is cancelled. `settings` were loaded from
/// `args`.
pub(super) async fn run(settings: WorkerConfig, args: Args, stop: CancellationToken) -> anyhow::Result<()> {
    let security =
        Security::for_node(settings.tls.as_ref())?.with_join_token(settings.join_token.as_ref())?;
    dm_worker_db::credentials::install(&settings)?;
    let authority = AuthorityStore::open(&settings.data_dir)
        .with_context(|| format!("cannot open data-dir {}", settings.data_dir.display()))?;
    security.revoke_keys(&authority.revoked_keys());
    let file = args.config.clone();
    security.reload_grants_from(file.as_deref(), move || Ok(args.settings()?.tls));

    // An empty host means all interfaces.
    let listen = match settings.worker_addr.strip_prefix(':') {
        Some(port) => format!("0.0.0.0:{port}"),
        None => settings.worker_addr.clone(),
    };
    let address = listen
        .to_socket_addrs()
        .ok()
        .and_then(|mut found| found.next())
        .with_context(|| format!("cannot resolve worker-addr {listen:?}"))?
        .to_string();
    let listener = dm_net::bind(&address).await.with_context(|| format!("cannot listen on {address}"))?;

    log_data_dir(&settings.data_dir);
    let port = Port {
        key: "worker-addr",
        serves: "masters and HTTP",
        risk: "can act as a master, and have this worker read and write databases",
        address: &address,
        advertised: &settings.advertise_addr,
    };
    port.announce(Protection { tls: settings.tls.is_some(), join_token: settings.join_token.as_ref() }).await;

    let listener = Listener::new(listener, security.clone());
    run_on(settings, authority, security, listener, stop).await
}

/// Runs the worker on an open listener until `stop` is cancelled or the masters reject it, then shuts down
/// gracefully.
pub async fn run_on<L>(
    settings: WorkerConfig,
    authority: AuthorityStore,
    security: Security,
    listener: L,
    stop: CancellationToken,
) -> anyhow::Result<()>
where
    L: axum::serve::Listener,
    L::Addr: Into<Peer>,
{
    let metrics = Metrics::new(&settings.name, security.clone())?;
    let process = Arc::new(Process::new(settings, authority, security, metrics));
    info!(
        version = env!("CARGO_PKG_VERSION"),
        name = %process.settings.name,
        incarnation = process.incarnation,
        address = %process.settings.worker_addr,
        "dm-worker is starting"
    );

    let mut serving = tokio::spawn(server::serve(Arc::clone(&process), listener));
    let mut manager = tokio::spawn(SourceManager::new(Arc::clone(&process), process.assignments()).run());
    let mut registering = tokio::spawn({
        let process = Arc::clone(&process);
        async move { stay_registered(&process).await }
    });

    // Exit if a component fails. A process that still reports but does no work would keep its sources from
    // other workers.
    let result = tokio::select! {
        () = stop.cancelled() => Ok(()),
        never = process.security.watch_certificates() => never,
        failed = flush_authority(&process) => Err(anyhow!("internal error: cannot store the authority: {failed}")),
        // Registration ends only if the masters reject this worker.
        rejected = &mut registering => rejected.map_err(Into::into).and_then(|rejected| rejected.map_err(Into::into)),
        ended = &mut manager => return Err(anyhow!("internal error: the source manager exited unexpectedly: {ended:?}")),
        ended = &mut serving => return Err(anyhow!("the server on worker-addr exited unexpectedly: {ended:?}")),
    };

    info!("stopping");
    process.shutdown.cancel();
    registering.abort();
    let drain_start = tokio::time::Instant::now();
    if timeout(DRAIN_TIMEOUT, manager).await.is_err() {
        warn!("timed out waiting for the subtasks to stop");
    }

    process.statuses.set_leaving();
    server::wait_for_sessions_to_close(&process, FINAL_REPORT_TIMEOUT).await;
    let time_limit = HANDOVER_TIMEOUT.min(DRAIN_TIMEOUT.saturating_sub(drain_start.elapsed()));
    if result.is_ok() && timeout(time_limit, Box::pin(wait_for_handover(&process))).await.is_err() {
        warn!("no leader has confirmed that this worker's sources are released");
    }

    process.closed.cancel();
    if let Ok(Err(error)) = timeout(FINAL_REPORT_TIMEOUT, serving).await {
        warn!(%error, "the server failed during shutdown");
    }
    info!("dm-worker has stopped");
    result
}

/// Periodically stores the last log entry that this worker has seen, and repeats a failed write. Returns only
/// after a panic.
async fn flush_authority(process: &Arc<Process>) -> tokio::task::JoinError {
    loop {
        tokio::time::sleep(AUTHORITY_FLUSH_INTERVAL).await;
        let process = Arc::clone(process);
        // A simulation has only one thread, so it cannot use `spawn_blocking`.
        if dm_net::is_simulated() {
            process.flush_files();
        } else if let Err(error) = tokio::task::spawn_blocking(move || process.flush_files()).await {
            return error;
        }
    }
}
