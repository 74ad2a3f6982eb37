//! Pre-check of the place where the stream begins.
use dm_proto::{
    config::{SourceConfig, StartPosition, SubtaskConfig, TaskMode},
    worker::CheckRequest,
};
use mysql_async::Conn;

use super::Items;
use crate::{
    failure::Failure,
    source::{SourceIdentity, has_binlog_from, in_range, takes_start_time},
};

const ITEM: &str = "meta_position";
/// Not left out by `ignore-checking-items`: a start time that leads nowhere would be met again by every later start.
pub const START_TIME: &str = "start_time";

/// The source must still have its binlog from the start time or position on. Nothing to check where the task
/// begins with a load, or goes on from its checkpoint.
pub async fn check(
    request: &CheckRequest,
    source: &SourceConfig,
    subtask: &SubtaskConfig,
    goes_on: bool,
    conn: &mut Conn,
    items: &mut Items,
) {
    let follows = subtask.task_mode == TaskMode::Incremental;
    let checked = match &subtask.start {
        _ if !request.start_time.is_empty() => match SourceIdentity::read(conn).await {
            Ok(identity) if !identity.is_on("log_bin") => return,
            Ok(identity) => match takes_start_time(subtask.task_mode, &request.start_time) {
                Ok(()) => in_range(source, &identity, &request.start_time).await.map(drop),
                refused => refused,
            },
            Err(failure) => Err(failure),
        },
        Some(start) if follows && !goes_on && start.given(&subtask.source_id).is_err() => {
            start.given(&subtask.source_id).map_err(Failure::from)
        }
        Some(start) if follows && !goes_on => match SourceIdentity::read(conn).await {
            // That is an item of its own.
            Ok(identity) if !identity.is_on("log_bin") => return,
            Ok(identity) => has_binlog_from(source, &identity, start).await,
            Err(failure) => Err(failure),
        },
        None if follows && !goes_on => {
            return items.warn(
                ITEM,
                "the task has no `meta`: it begins where the source's binlog ends when it starts",
                "Please give `meta` or `--start-time` where the target's tables are older than that: what was written meanwhile would be missing.",
            );
        }
        _ => return,
    };
    let item = if request.start_time.is_empty() { ITEM } else { START_TIME };
    match checked {
        Ok(()) => items.pass(item),
        Err(failure) => items.fail(item, &failure),
    }
}

/// Where the source's file says that its relay log begins, the source must still have its binlog from there on.
pub async fn of_relay_log(source: &SourceConfig, conn: &mut Conn, items: &mut Items) {
    let relay = &source.relay;
    let gtid = relay.gtids.clone().filter(|set| !set.is_empty() || relay.file.is_none());
    let start = StartPosition { file: relay.file.clone(), pos: 4, gtid };
    // With an empty set it begins where the binlog does.
    let anywhere = start.file.is_none() && start.gtid.as_deref().is_none_or(str::is_empty);
    if !relay.enable || anywhere {
        return;
    }
    let checked = match SourceIdentity::read(conn).await {
        Ok(identity) => has_binlog_from(source, &identity, &start).await,
        Err(failure) => Err(failure),
    };
    match checked {
        Ok(()) => items.pass("relay_position"),
        Err(failure) => items.fail("relay_position", &failure.context("begin the relay log")),
    }
}
