//! Pre-check of the position at which replication starts.
use dm_binlog::FIRST_EVENT_POS;
use dm_proto::{
    config::{SourceConfig, StartPosition, TaskMode},
    worker::CheckRequest,
};
use dm_worker_db::{
    failure::Failure,
    server::ServerInfo,
    source::{check_binlog_available, check_start_time_allowed, resolve_start_time},
};
use mysql_async::Conn;

use crate::{context::CheckContext, items::CheckItems};

const ITEM: &str = "meta_position";
/// This item cannot be ignored, because every later start would fail on the same invalid start time.
pub(crate) const START_TIME_ITEM: &str = "start_time";

/// Checks that the source still has its binlog from the task's start time or start position, and warns if a
/// new incremental task has neither. The position is not checked if the task begins with a load or resumes
/// from a checkpoint.
pub(crate) async fn check_start_position(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    if !context.request.start_time.is_empty() {
        check_start_time(context, items).await;
    } else if context.subtask.task_mode == TaskMode::Incremental && !context.resumes {
        check_configured_position(context, items).await;
    }
}

/// Checks the time that `--start-time` gives.
async fn check_start_time(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    let start_time = &context.request.start_time;
    let source = match ServerInfo::of_source(context.source).await {
        Ok(source) => source,
        Err(failure) => return items.fail(START_TIME_ITEM, &failure),
    };
    // A separate item reports a disabled binlog.
    if !source.is_on("log_bin") {
        return;
    }

    if let Err(failure) = check_start_time_allowed(context.subtask.task_mode, start_time) {
        return items.fail(START_TIME_ITEM, &failure);
    }
    match resolve_start_time(context.source_config, &source, start_time).await {
        Ok(_) => items.pass(START_TIME_ITEM),
        Err(failure) => items.fail(START_TIME_ITEM, &failure),
    }
}

/// Checks the position that `meta` in the task file gives.
async fn check_configured_position(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    let subtask = context.subtask;
    let Some(start) = &subtask.start else {
        return items.warn(
            ITEM,
            "the task has no `meta`, so it starts at the current end of the source's binlog",
            "If the data on the target is older than that, specify `meta` or `--start-time`. \
                 Otherwise the changes in between will be missing.",
        );
    };
    if let Err(error) = start.ensure_specified(&subtask.source_id) {
        return items.fail(ITEM, &Failure::from(error));
    }

    let checked = match ServerInfo::of_source(context.source).await {
        // A separate item reports a disabled binlog.
        Ok(source) if !source.is_on("log_bin") => return,
        Ok(source) => check_binlog_available(context.source_config, &source, start).await,
        Err(failure) => Err(failure),
    };
    match checked {
        Ok(()) => items.pass(ITEM),
        Err(failure) => items.fail(ITEM, &failure),
    }
}

/// Checks that the source still has its binlog from the configured start position of the relay log, if there
/// is one.
pub(crate) async fn check_relay_start_position(
    source: &SourceConfig,
    conn: &mut Conn,
    items: &mut CheckItems,
) {
    let relay = &source.relay;
    let gtid = relay.gtids.clone().filter(|set| !set.is_empty() || relay.file.is_none());
    let start = StartPosition { file: relay.file.clone(), pos: FIRST_EVENT_POS, gtid };
    // With an empty GTID set, the relay log starts at the beginning of the binlog, so there is no position to check.
    let anywhere = start.file.is_none() && start.gtid.as_deref().is_none_or(str::is_empty);
    if !relay.enable || anywhere {
        return;
    }

    let checked = match ServerInfo::of_source(conn).await {
        Ok(identity) => check_binlog_available(source, &identity, &start).await,
        Err(failure) => Err(failure),
    };
    match checked {
        Ok(()) => items.pass("relay_position"),
        Err(failure) => items.fail(
            "relay_position",
            &failure.context("cannot start the relay log at the configured position"),
        ),
    }
}

/// Checks that the source's binlog covers the start time of a request without a task, if it has one.
pub(crate) async fn check_validation_start_time(
    request: &CheckRequest,
    source: &SourceConfig,
    identity: &ServerInfo,
    items: &mut CheckItems,
) {
    if request.start_time.is_empty() {
        return;
    }
    match resolve_start_time(source, identity, &request.start_time).await {
        Ok(_) => items.pass(START_TIME_ITEM),
        Err(failure) => items.fail(START_TIME_ITEM, &failure),
    }
}
