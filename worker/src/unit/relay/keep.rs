//! Which files of the relay log stay, and which go.
use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use dm_proto::{
    config::{RelayConfig, SourceConfig},
    error::Code,
    worker::PurgeRelayOrder,
};
use dm_relay::{Purge, Purged, RelayError, RelayLog};
use dm_replication::StartAt;
use tokio::{sync::watch, time::Instant};
use tracing::{info, warn};

use super::{desired::DesiredRelay, folder::tidy};
use crate::{
    context::Process,
    failure::Failure,
    status::{NeededBinlog, RelayStatus},
};

/// How often the disk is looked at.
const LOOK: Duration = Duration::from_secs(10);
/// How often relay logs are looked for that nobody needs.
const TIDY: Duration = Duration::from_secs(3600);

/// What subtasks of the source will ask for in the present history; an error names one that does not know it yet.
fn needed(process: &Process, source_id: &str, log: &RelayLog) -> Result<Vec<StartAt>, Failure> {
    let server = log.head().server;
    let mut places = Vec::new();
    for subtask in process.statuses.subtasks(source_id) {
        match subtask.needed_binlog() {
            NeededBinlog::From { at: at @ StartAt::Gtid(_), .. } => places.push(at),
            NeededBinlog::From { server: of, at } if of == server => places.push(at),
            // Positions of another server: it can't go on here.
            NeededBinlog::From { .. } | NeededBinlog::Nothing => {}
            NeededBinlog::Unknown => {
                let message = format!(
                    "task {} of source {source_id} does not say yet from where on it needs the relay log",
                    subtask.task()
                );
                return Err(Failure::new(Code::RelayPurgeForbidden, message));
            }
        }
    }
    Ok(places)
}

/// `purge-relay`: everything before a file.
pub async fn purge_by_hand(process: &Process, order: &PurgeRelayOrder) -> Result<Purged, Failure> {
    let source = &order.source_id;
    let log = process.statuses.relay(source).and_then(|relay| relay.log()).ok_or_else(|| {
        Failure::new(Code::RelayAbsent, format!("this worker has not written a relay log of source {source}"))
    })?;
    let needed = needed(process, source, &log)?;
    let purge = Purge::Before { folder: order.folder.clone(), file: order.file.clone() };
    log.purge(purge, needed).await.map_err(|error| match error {
        RelayError::Absent(_) => Failure::new(Code::RelayAbsent, error.to_string()),
        error => Failure::new(Code::RelayWrite, "purge the relay log").cause(error),
    })
}

/// Removes what is old, and as much as it takes to leave room on the disk.
pub async fn keep_room(
    process: &Process,
    source_id: &str,
    status: &RelayStatus,
    desired: watch::Receiver<Option<DesiredRelay>>,
) -> Infallible {
    let mut looked = Instant::now();
    loop {
        tokio::time::sleep(LOOK).await;
        tidy_up(process).await;
        let config = desired.borrow().as_ref().and_then(DesiredRelay::source);
        let (Some(log), Some(source)) = (status.log(), config) else { continue };
        if let Ok(space) = log.space() {
            process.metrics.relay.space(space);
        }
        let due = looked.elapsed() >= source.relay.purge_interval;
        if due {
            looked = Instant::now();
        }
        if let Err(failure) = purge(process, source_id, &log, &source.relay, due).await {
            warn!(%failure, "the relay log is not purged");
        }
    }
}

/// Once an hour, whichever source comes first.
async fn tidy_up(process: &Process) {
    let before = process.relays_tidied.load(Ordering::Relaxed);
    let now = process.started.elapsed().as_secs();
    let due = now >= before + TIDY.as_secs();
    if !due
        || process.relays_tidied.compare_exchange(before, now, Ordering::Relaxed, Ordering::Relaxed).is_err()
    {
        return;
    }
    let (settings, bound) = (process.settings.clone(), process.statuses.sources());
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || tidy(&settings, &bound)).await {
        warn!(%error, "relay logs of sources that are on other workers can't be removed");
    }
}

async fn purge(
    process: &Process,
    source_id: &str,
    log: &Arc<RelayLog>,
    relay: &RelayConfig,
    due: bool,
) -> Result<(), Failure> {
    if relay.purge_interval.is_zero() {
        return Ok(());
    }
    let broken = |error: RelayError| Failure::new(Code::RelayWrite, "purge the relay log").cause(error);
    let free = log.space().map_err(broken)?.available;
    let full = free < relay.purge_remain_bytes;
    let old = relay.purge_expires.filter(|_| due).map(Purge::OlderThan);
    for what in [full.then_some(Purge::KeepFree(relay.purge_remain_bytes)), old].into_iter().flatten() {
        let purged = log.purge(what, needed(process, source_id, log)?).await.map_err(broken)?;
        if purged.files > 0 {
            info!(files = purged.files, bytes = purged.bytes, "the relay log is purged");
        }
    }
    Ok(())
}

/// The source's file, if it can be read.
impl DesiredRelay {
    fn source(&self) -> Option<SourceConfig> {
        SourceConfig::parse(self.config()).ok()
    }
}
