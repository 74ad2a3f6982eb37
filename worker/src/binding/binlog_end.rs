//! Polls the end position of a source's binlog, once for all its subtasks.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::{UnitKind, config::SourceConfig, worker::Stage};
use dm_worker_core::{
    context::Process,
    status::{BinlogEndRequests, SubtaskStatus},
};
use dm_worker_db::{
    connection::QueryTimeout,
    failure::Failure,
    source::{BinlogEndReader, SourceEnd},
};
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;
use tracing::debug;

/// The interval of background polls. They keep the lag metric of a paused task current.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// The interval after a failed poll, whose error marks the source as unhealthy.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// How often the poller checks whether any subtask replicates from the source.
const SUBTASK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the connection stays open after a request while all tasks are paused. Such requests tend to
/// repeat.
const IDLE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// After this timeout the poller reconnects. Requesters do not wait that long.
const QUERY_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(5));
/// How long a response waits for subtasks with little lag to reach the polled position.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(120);
/// A response waits for the guards as long as their last check took, up to this limit, plus the slack.
const MAX_GUARD_TIME: Duration = Duration::from_secs(1);
const GUARD_SLACK: Duration = Duration::from_millis(100);
const WAIT_STEP: Duration = Duration::from_millis(5);

/// Polls the end of the source's binlog, periodically and on request, while a subtask is in the sync unit.
/// Runs until `cancel` fires or the process shuts down.
pub(super) async fn watch_binlog_end(
    process: Arc<Process>,
    source_id: String,
    mut config: watch::Receiver<Arc<str>>,
    requests: Arc<BinlogEndRequests>,
    cancel: CancellationToken,
) {
    let shutdown = process.shutdown.clone();
    tokio::select! {
        () = shutdown.cancelled() => {}
        () = cancel.cancelled() => {}
        () = poll_forever(&process, &source_id, &mut config, &requests) => {}
    }
}

/// Reads the binlog's end whenever a poll is due or requested, publishes it, and requests a guard check from
/// the subtasks that have reached it. Never returns.
async fn poll_forever(
    process: &Process,
    source_id: &str,
    config: &mut watch::Receiver<Arc<str>>,
    requests: &BinlogEndRequests,
) {
    let mut new_requests = requests.subscribe();
    let mut reader = None;
    let mut next_poll = Instant::now();
    let mut last_request = Instant::now();
    loop {
        new_requests.mark_unchanged();
        let request = requests.start_poll();
        let requested = !requests.is_completed(request);

        let mut subtasks = process.statuses.subtasks(source_id);
        subtasks.retain(|s| {
            s.unit() == Some(UnitKind::Sync) && !matches!(s.stage(), Stage::Stopped | Stage::Finished)
        });

        if !subtasks.is_empty() && (requested || Instant::now() >= next_poll) {
            if config.has_changed().unwrap_or(false) {
                reader = None;
            }
            let started = Instant::now();
            let result = read_end(&mut reader, config).await.map_err(|failure| failure.message_with_cause());

            // The master bases its wait on the duration of the last response, so the reported duration includes the
            // time that the guards need.
            let guard_time = subtasks.iter().map(|s| s.guards.check_duration()).max().unwrap_or_default();
            let guard_time = guard_time.min(MAX_GUARD_TIME);
            let interval = if result.is_ok() { POLL_INTERVAL } else { RETRY_INTERVAL };
            publish_poll_result(requests, &subtasks, result, started.elapsed() + guard_time);
            for subtask in &subtasks {
                // A paused task has no running unit to update these gauges, so the poller does.
                process.metrics.sync.for_subtask(subtask.task(), source_id).set_positions(&subtask.sync);
            }

            if requested {
                last_request = Instant::now();
                wait_for_catch_up(&subtasks).await;
            }

            let requested_at = Instant::now();
            let at_end: Vec<&SubtaskStatus> = subtasks
                .iter()
                .map(Arc::as_ref)
                .filter(|s| s.stage() == Stage::Running && s.sync.has_reached_end())
                .collect();
            for subtask in &at_end {
                subtask.guards.request_check();
            }
            if requested {
                wait_for_guard_checks(&at_end, requested_at, guard_time).await;
            }
            next_poll = Instant::now() + interval;
        }

        let recently_requested = !subtasks.is_empty() && last_request.elapsed() < IDLE_CONNECTION_TIMEOUT;
        if !recently_requested && !subtasks.iter().any(|s| s.stage() == Stage::Running) {
            // Paused tasks must not keep a connection to the source.
            reader = None;
        }

        requests.complete(request);
        if requested {
            process.statuses.notify();
        }

        // The sender outlives this loop, so only the timeout or a request ends the wait.
        let _ = timeout(SUBTASK_CHECK_INTERVAL, new_requests.changed()).await;
    }
}

/// Reads the binlog's end with `reader`, which is created if necessary. A timeout discards the reader.
async fn read_end(
    reader: &mut Option<BinlogEndReader>,
    config: &mut watch::Receiver<Arc<str>>,
) -> Result<SourceEnd, Failure> {
    let mut opened = match reader.take() {
        Some(kept) => kept,
        None => BinlogEndReader::new(Arc::new(SourceConfig::parse(&config.borrow_and_update())?)),
    };

    let Ok(result) = timeout(QUERY_TIMEOUT.duration(), opened.read()).await else {
        return Err(QUERY_TIMEOUT.expired("cannot read the source's binlog position"));
    };
    *reader = Some(opened);
    result
}

/// Stores the result of a poll in the subtasks' statuses and for the reports.
fn publish_poll_result(
    requests: &BinlogEndRequests,
    subtasks: &[Arc<SubtaskStatus>],
    result: Result<SourceEnd, String>,
    elapsed: Duration,
) {
    let result = result.map(Arc::new);
    match &result {
        Ok(end) => {
            for subtask in subtasks {
                subtask.sync.set_end(Arc::clone(end));
            }
        }
        Err(error) => debug!(%error, "cannot read the source's binlog position"),
    }
    requests.set_result(result.map(|end| end.read_at), elapsed);
}

/// Briefly waits for subtasks with at most one second of lag to reach the polled position. Otherwise a busy
/// source would never appear synced.
async fn wait_for_catch_up(subtasks: &[Arc<SubtaskStatus>]) {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    let is_about_to_arrive = |s: &Arc<SubtaskStatus>| {
        s.stage() == Stage::Running && s.sync.lag_seconds() <= 1 && !s.sync.has_reached_end()
    };
    while Instant::now() < deadline && subtasks.iter().any(is_about_to_arrive) {
        tokio::time::sleep(WAIT_STEP).await;
    }
}

/// Waits briefly for the guard checks that were requested at `requested_at`: up to [`GUARD_SLACK`], plus
/// `guard_time` for a subtask that needs the check in order to report `synced`.
async fn wait_for_guard_checks(subtasks: &[&SubtaskStatus], requested_at: Instant, guard_time: Duration) {
    let is_pending = |s: &&SubtaskStatus| {
        let limit = if s.sync.awaits_guard_check() { GUARD_SLACK + guard_time } else { GUARD_SLACK };
        requested_at.elapsed() < limit && !s.guards.has_checked_since(requested_at)
    };
    while subtasks.iter().any(is_pending) {
        tokio::time::sleep(WAIT_STEP).await;
    }
}
