//! Purges relay log files that no subtask needs.
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use dm_proto::{
    config::{RelayConfig, SourceConfig},
    error::Code,
    worker::PurgeRelayOrder,
};
use dm_relay::{PurgePolicy, PurgeSummary, RelayError, RelayLog};
use dm_replication::StartAt;
use dm_worker_core::{
    context::Process,
    status::{NeededBinlog, RelayStatus},
};
use dm_worker_db::failure::Failure;
use tokio::{sync::watch, time::Instant};
use tracing::{info, warn};

use super::{desired::DesiredRelay, directory::remove_abandoned_logs};

const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often the worker searches for abandoned relay logs.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(3600);

/// Returns the positions from which the source's subtasks would resume. Fails if a subtask's
/// position is not known yet.
fn needed_positions(process: &Process, source_id: &str) -> Result<Vec<StartAt>, Failure> {
    let mut positions = Vec::new();
    for subtask in process.statuses.subtasks(source_id) {
        match subtask.needed_binlog() {
            // A position of another identity counts too, because the same server may have restarted with a new one.
            NeededBinlog::From { at, .. } => positions.push(at),
            NeededBinlog::Nothing => {}
            NeededBinlog::Unknown => {
                let message = format!(
                    "cannot purge the relay log of source {source_id}: the position that task {} needs is \
                     not known yet",
                    subtask.task()
                );
                return Err(Failure::new(Code::RelayPurgeForbidden, message));
            }
        }
    }
    Ok(positions)
}

/// Handles `purge-relay`: deletes the relay log files before the requested one that no subtask needs.
pub(crate) async fn purge_on_request(
    process: &Process,
    order: &PurgeRelayOrder,
) -> Result<PurgeSummary, Failure> {
    let source = &order.source_id;
    let log = process.statuses.relay(source).and_then(|relay| relay.log()).ok_or_else(|| {
        Failure::new(
            Code::RelayAbsent,
            format!("cannot purge the relay log of source {source}: this worker has not written one"),
        )
    })?;

    let needed = needed_positions(process, source)?;
    let purge = PurgePolicy::Before { subdir: order.folder.clone(), file: order.file.clone() };
    log.purge(purge, needed).await.map_err(|error| match error {
        RelayError::FileNotFound(_) => Failure::new(Code::RelayAbsent, error.to_string())
            .workaround("Specify a binlog file that exists in the worker's relay log directory."),
        error => Failure::new(Code::RelayWrite, format!("cannot purge the relay log of source {source}"))
            .workaround(
                "Check the worker's disk and the permissions of the relay log directory, then retry the \
                 command.",
            )
            .cause(error),
    })
}

/// Periodically deletes relay log files that no subtask needs, if they have expired or the disk is low on
/// space. Also deletes the expired logs of sources that have left this worker. Never returns.
pub(super) async fn purge_periodically(
    process: &Process,
    source_id: &str,
    status: &RelayStatus,
    desired: watch::Receiver<Option<DesiredRelay>>,
) -> ! {
    let mut last_expiry = Instant::now();
    loop {
        tokio::time::sleep(DISK_CHECK_INTERVAL).await;
        clean_up_if_due(process).await;

        let config = desired.borrow().as_ref().and_then(DesiredRelay::source);
        let (Some(log), Some(source)) = (status.log(), config) else { continue };
        if let Ok(space) = log.disk_space() {
            process.metrics.relay.set_disk_space(space);
        }

        let due = last_expiry.elapsed() >= source.relay.purge_interval;
        if due {
            last_expiry = Instant::now();
        }
        if let Err(failure) = purge(process, source_id, &log, &source.relay, due).await {
            warn!(%failure, "automatic purge of the relay log failed");
        }
    }
}

/// Deletes abandoned relay logs, at most once an hour across all sources of the process.
async fn clean_up_if_due(process: &Process) {
    let before = process.last_relay_cleanup.load(Ordering::Relaxed);
    let now = process.started.elapsed().as_secs();
    let due = now >= before + CLEANUP_INTERVAL.as_secs();
    if !due {
        return;
    }

    // Of the sources that find the cleanup due at the same time, only one wins the exchange.
    let claimed =
        process.last_relay_cleanup.compare_exchange(before, now, Ordering::Relaxed, Ordering::Relaxed);
    if claimed.is_err() {
        return;
    }

    let settings = process.settings.clone();
    let bound = process.statuses.sources();
    if let Ok(Err(error)) =
        tokio::task::spawn_blocking(move || remove_abandoned_logs(&settings, &bound)).await
    {
        warn!(%error, "cannot delete the relay logs of sources that have left this worker");
    }
}

/// Deletes unneeded files if free space is below the configured minimum and, if `expiry_due`, those that have
/// expired. Does nothing if purging is disabled.
async fn purge(
    process: &Process,
    source_id: &str,
    log: &Arc<RelayLog>,
    relay: &RelayConfig,
    expiry_due: bool,
) -> Result<(), Failure> {
    if relay.purge_interval.is_zero() {
        return Ok(());
    }
    let purge_failed = |error: RelayError| {
        Failure::new(Code::RelayWrite, format!("cannot purge the relay log of source {source_id}"))
            .workaround("Check the worker's disk and the permissions of the relay log directory.")
            .cause(error)
    };

    let mut rules = Vec::new();
    if log.disk_space().map_err(purge_failed)?.available < relay.purge_remain_bytes {
        rules.push(PurgePolicy::KeepFree(relay.purge_remain_bytes));
    }
    if expiry_due && let Some(age) = relay.purge_expires {
        rules.push(PurgePolicy::OlderThan(age));
    }

    for rule in rules {
        let purged = log.purge(rule, needed_positions(process, source_id)?).await.map_err(purge_failed)?;
        if purged.files > 0 {
            info!(files = purged.files, bytes = purged.bytes, "purged relay log files");
        }
    }
    Ok(())
}

impl DesiredRelay {
    /// Returns the source's configuration, or `None` if it cannot be parsed.
    fn source(&self) -> Option<SourceConfig> {
        SourceConfig::parse(self.config()).ok()
    }
}
