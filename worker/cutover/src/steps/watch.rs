//! Watches the idle side for writes, also across a failover, and for what has to be closed there.
use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use dm_binlog::BinlogPosition;
use dm_proto::{pb, worker::CutoverStep};
use dm_worker_db::{
    failure::Failure,
    server::{ADDRESS_POLL_INTERVAL, ServerInfo},
    source::list_binlog_files,
};
use futures::future::join_all;
use tracing::{debug, warn};

use super::{
    idle_side::unbarred_tables,
    state::{Steps, Watch, now_ms},
};
use crate::{
    foreign_writes::{ForeignWrite, WriteDetector},
    gate::{Link, binlog_end},
    names::format_list,
    position::Position,
    topology::{Server, Side},
};

/// The foreign writes of this period are reported as one, which limits the rate of Raft commits.
const WATCH_PERIOD: Duration = Duration::from_secs(2);
const RETURN_POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_REPORTED_TABLES: usize = 20;

/// How much of an idle server's binlog a check reads.
#[derive(Clone, Copy, PartialEq)]
enum Extent {
    OnePeriod,
    ToTheEnd,
}

/// Reads the idle servers' binlogs for one period. The positions are stored only with a foreign write or a new binlog
/// file, so a successor reads at most one file again.
pub(super) async fn watch(steps: &Steps) -> Result<Option<CutoverStep>, Failure> {
    if steps.plan.idle.values().any(|idle| idle.is_abandoned) {
        wait_for_return(steps).await;
        return Ok(None);
    }
    if steps.plan.idle.values().all(|idle| idle.position.is_none()) {
        return std::future::pending().await;
    }
    check_servers(steps, Extent::OnePeriod).await
}

/// Reads the rest of the idle servers' binlogs, because nobody does so after `--finish`.
pub(super) async fn check_once_more(steps: &Steps) -> CutoverStep {
    // The idle side may have been shut down already, so a failure is only logged.
    let mut step = match check_servers(steps, Extent::ToTheEnd).await {
        Ok(step) => step.unwrap_or_default(),
        Err(error) => {
            warn!(%error, "cannot check the idle side a last time");
            CutoverStep::default()
        }
    };

    for write in step.foreign_writes.iter().filter(|write| !write.tables.is_empty()) {
        let position = write.position.clone().unwrap_or_default();
        step.event += &format!(
            " Warning: the idle side {} has changed {} at {position}, and the side in charge lacks that write.",
            write.address,
            format_list(&write.tables)
        );
    }
    step
}

async fn wait_for_return(steps: &Steps) {
    tokio::time::sleep(RETURN_POLL_INTERVAL).await;
    for server in steps.topology.servers_of(Side::Old) {
        match ServerInfo::at(&server.endpoint, server.scope()).await {
            // A read-only server is closed for the moment, and may be another server's replica, so it is left alone.
            Ok(info) => steps.has_open_idle_tables.store(!info.is_read_only(), Ordering::Relaxed),
            Err(error) => debug!(%error, "the abandoned server has not returned"),
        }
    }
}

async fn check_servers(steps: &Steps, extent: Extent) -> Result<Option<CutoverStep>, Failure> {
    let mut plan = steps.plan.clone();
    let mut runs = Vec::new();
    for server in &steps.topology.servers {
        if let Some(idle) = plan.idle.get(&server.key)
            && !idle.is_abandoned
            && let Some(stored) = idle.position.clone()
        {
            runs.push(async move { (server, Box::pin(check_server(steps, server, stored, extent)).await) });
        }
    }

    let mut foreign_writes = Vec::new();
    let mut outcome = Ok(None);
    for (server, result) in join_all(runs).await {
        match result {
            Ok((position, write)) => {
                plan.idle.entry(server.key.clone()).or_default().position = Some(position);
                foreign_writes.extend(write.map(|write| report_write(server, write)));
            }
            Err(failure) => outcome = Err(failure.context(format!("cannot watch {server} for writes"))),
        }
    }

    if plan == steps.plan {
        return outcome;
    }
    Ok(Some(CutoverStep { plan: Some(plan.to_json()), foreign_writes, ..CutoverStep::default() }))
}

pub(super) fn report_write(
    server: &Server,
    ForeignWrite { position, tables }: ForeignWrite,
) -> pb::ForeignWrite {
    warn!(%server, position = %position.to_wire(), ?tables, "the idle side has a write that did not come from replication");
    pb::ForeignWrite {
        found_at_ms: now_ms(),
        address: server.address(),
        position: Some(position.to_wire()),
        tables,
    }
}

/// Returns the position to store, and the period's first foreign write with the tables of all of them. A write without
/// tables means that a purge or a failover has left a part of the binlog unchecked.
async fn check_server(
    steps: &Steps,
    server: &Server,
    stored: Position,
    extent: Extent,
) -> Result<(Position, Option<ForeignWrite>), Failure> {
    let previous = steps.watches.lock().get_mut(&server.key).map(|watch| Watch {
        info: watch.info.clone(),
        resume_at: watch.resume_at.clone(),
        detector: watch.detector.take(),
        ..*watch
    });
    let resume_at = previous.as_ref().map_or(&stored, |watch| &watch.resume_at).clone();

    // A further period continues in the open stream. The last check starts a new one.
    let open_stream = match previous {
        Some(mut watch) if extent == Extent::OnePeriod => {
            watch.detector.take().map(|detector| (watch, detector))
        }
        previous => {
            // The server may limit the account's connections, so the previous stream closes before a new one opens.
            drop(previous);
            None
        }
    };
    let mut end = None;
    let (mut watch, mut detector) = match open_stream {
        Some(open) => open,
        None => {
            let (link, info) = Link::open(server).await?;
            let current_end = binlog_end(&link, &info).await?;
            let mut opened = Box::pin(open_detector(steps, &link, &info, &resume_at)).await?;
            if opened.is_none() && resume_at != stored {
                // A demotion is not visible on a server that the switch has made read-only. `resume_at` may thus
                // include GTIDs that the new primary lacks, so the older, stored position is tried too.
                opened = Box::pin(open_detector(steps, &link, &info, &stored)).await?;
            }
            let Some(detector) = opened else {
                steps.watches.lock().remove(&server.key);
                return Ok((current_end, Some(ForeignWrite { position: resume_at, tables: Vec::new() })));
            };

            if extent == Extent::ToTheEnd {
                end = Some(current_end.in_binlog());
            }
            (Watch { info, located_at: Instant::now(), detector: None, resume_at }, detector)
        }
    };

    let mut found = None;
    let mut outcome = read_events(steps, &mut detector, end, &mut found).await;
    if found.is_some() {
        // The next period starts from the stored position, so the write is found again if this step is not committed.
        steps.watches.lock().remove(&server.key);
        return Ok((detector.position(), found));
    }

    if outcome.is_ok() && extent == Extent::OnePeriod {
        outcome = keep_watching(steps, server, &mut watch, detector).await;
    }

    let advances = watch.resume_at.server != stored.server || watch.resume_at.file != stored.file;
    let position = if advances { watch.resume_at.clone() } else { stored };
    steps.watches.lock().insert(server.key.clone(), watch);
    outcome.map(|()| (position, None))
}

/// Reads up to `end`, or else for one period. Merges the foreign writes into `found`, which thus survive an error.
async fn read_events(
    steps: &Steps,
    detector: &mut WriteDetector,
    end: Option<BinlogPosition>,
    found: &mut Option<ForeignWrite>,
) -> Result<(), Failure> {
    let started = Instant::now();
    let has_more = |detector: &WriteDetector| match &end {
        Some(end) => detector.checked.in_binlog() < *end,
        None => started.elapsed() < WATCH_PERIOD,
    };

    while has_more(detector) {
        match detector.check_next_event().await? {
            Some(ForeignWrite { position, tables }) => {
                let all = &mut found.get_or_insert(ForeignWrite { position, tables: Vec::new() }).tables;
                all.extend(tables);
                all.sort();
                all.dedup();
                all.truncate(MAX_REPORTED_TABLES);
            }
            None if found.is_none() => publish_clean_position(steps, &detector.checked),
            None => {}
        }
    }
    Ok(())
}

/// Allows healing on the idle side, unless a foreign write has been reported since the switch.
fn publish_clean_position(steps: &Steps, checked: &Position) {
    let assigned = steps.assigned.borrow();
    let cutover = assigned.record.as_ref().and_then(|record| record.cutover.as_ref());
    if cutover.is_some_and(|cutover| cutover.foreign_writes.is_empty()) {
        let positions =
            steps.topology.tasks().map(|task| ((task.clone(), checked.server.clone()), checked.in_binlog()));
        steps.process.clean_idle_sides.send_modify(|sides| sides.extend(positions));
    }
}

/// Looks for tables without a barrier, and keeps the stream for the next period unless the address has moved.
async fn keep_watching(
    steps: &Steps,
    server: &Server,
    watch: &mut Watch,
    mut detector: WriteDetector,
) -> Result<(), Failure> {
    let may_have_new_tables = detector.may_have_new_tables;
    detector.may_have_new_tables = false;
    if may_have_new_tables && steps.is_barred_while_idle(&server.key) {
        let (link, info) = Link::open(server).await?;
        if unbarred_tables(steps, &link, &info).await?.is_some() {
            steps.has_open_idle_tables.store(true, Ordering::Relaxed);
            detector.may_have_new_tables = true;
        }
    }

    if watch.located_at.elapsed() >= ADDRESS_POLL_INTERVAL {
        watch.located_at = Instant::now();
        let identity = watch.info.server();
        let located = ServerInfo::locate(&server.endpoint, server.scope(), &identity).await?;
        // The binlog of any node has the writes of its whole cluster, so the stream is kept if the address leads to a
        // peer.
        if !located.is(&identity) && !located.is_peer_of(&watch.info) {
            return Ok(());
        }
        // A privileged task writes to a demoted server for a moment, and the new primary never has those GTIDs. The
        // position to resume from therefore does not advance on a demoted server.
        let is_demoted = steps.plan.idle.get(&server.key).is_some_and(|idle| idle.is_demoted(&located));
        if !is_demoted && !detector.expects_ddl && !detector.checked.file.is_empty() {
            watch.resume_at = detector.position();
        }
    }
    watch.detector = Some(detector);
    Ok(())
}

/// Starts to read at `start`. Returns `None` if a purge or a failover has made that impossible, so that nobody can tell whether
/// there were writes.
async fn open_detector(
    steps: &Steps,
    link: &Link,
    info: &ServerInfo,
    start: &Position,
) -> Result<Option<WriteDetector>, Failure> {
    let opening = WriteDetector::open(&steps.process, &steps.topology, &link.server, info, start.clone());
    if info.unique_id() == start.server {
        let files = link.call("list the binlog files", |conn| Box::pin(list_binlog_files(conn))).await?;
        let is_retained = files.iter().any(|(file, size)| *file == start.file && *size >= start.pos);
        return if is_retained { opening.await.map(Some) } else { Ok(None) };
    }

    if start.gtid.is_empty() || !info.has_portable_gtids() || !(info.is_mariadb() || info.enforces_gtids()) {
        return Ok(None);
    }

    // If the server rejects the GTIDs, it sends the error in place of its first event, so that event is read here. It
    // is never a write, so it can be discarded.
    let first_event = async {
        let mut detector = opening.await?;
        detector.check_next_event().await.map(|_| detector)
    };
    match first_event.await {
        Ok(detector) => Ok(Some(detector)),
        Err(error) => {
            warn!(%error, "cannot continue in the binlog of the idle side's new server");
            binlog_end(link, info).await.map(|_| None)
        }
    }
}
