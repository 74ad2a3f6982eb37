//! Finding and ending the connections of former owners.

use std::time::Duration;

use tokio::time::Instant;

use crate::ddl::DdlJobs;
use crate::ddl_jobs::{Listed, is_connected, listed};
use crate::error::{ConnectionRole, TargetError};
use crate::link::Link;
use crate::literal::text_string;
use crate::names::{Names, ddl_lock_name, lock_name};
use crate::profile::DdlTracking;
use crate::results::Results;
use crate::rows::{self, LaneRow};
use crate::spec::TargetSpec;

/// Kills the connection of every lane row's last attempt, found by the lock it holds; doesn't wait.
pub(super) async fn kill_former(
    link: &mut Link,
    spec: &TargetSpec,
    former: &[LaneRow],
) -> Result<(), TargetError> {
    if spec.breaks_kill() || !spec.profile.kills || spec.profile.ddl != DdlTracking::UserLock {
        return Ok(());
    }
    // A bare row has never had a connection.
    let former: Vec<&LaneRow> = former.iter().filter(|row| row.attempt != 0).collect();
    if former.is_empty() {
        return Ok(());
    }
    let query = |row: &&LaneRow| holder_query(&lock_name(spec, row.stream, row.lane, row.attempt));
    let queries: Vec<String> = former.iter().map(query).collect();
    let mut holders = link.ask(&queries, spec.limits.packet).await?;
    let mut ids = Vec::new();
    for row in former {
        if let Some(id) = holders.first::<Option<u64>>()?.flatten() {
            tracing::info!(source = %spec.source_id, lane = row.lane, id, "killing a connection of the former owner");
            ids.push(id);
        }
    }
    kill(spec, &ids).await
}

/// Takes the lock that whoever may run a DDL holds, for the connection that asks: the former holder is killed, waited for,
/// and gone when this returns.
pub(super) async fn succeed_ddl(
    link: &mut Link,
    spec: &TargetSpec,
    names: &Names,
    attempt: u64,
) -> Result<(), TargetError> {
    if spec.breaks_ddl_wait() {
        return Ok(());
    }
    let name = ddl_lock_name(spec);
    let begun = Instant::now();
    let mut pause = Duration::from_millis(5);
    let mut shown = Instant::now();
    loop {
        if is_locked(&mut link.ask(&[lock_query(&name)], spec.limits.packet).await?)? {
            return Ok(());
        }
        // Whoever was overtaken meanwhile kills nobody.
        let row = rows::control_row(link, spec, names).await?;
        if row.epoch != spec.epoch || row.attempt != attempt {
            return Err(overtaken(spec, &row));
        }
        if let Some(id) = link.first::<Option<u64>>(&holder_query(&name), spec.limits.packet).await?.flatten()
        {
            if !spec.breaks_ddl_kill() {
                kill(spec, &[id]).await?;
            }
            if begun.elapsed() > spec.limits.former_ddl {
                return Err(TargetError::DdlStillRunning { connection_id: id, waited: begun.elapsed() });
            }
            if shown.elapsed() > Duration::from_secs(2) {
                shown = Instant::now();
                tracing::warn!(source = %spec.source_id, id, "waiting for the former owner's DDL connection to end");
            }
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(200));
    }
}

/// Waits until the outcome of an unfinished DDL is fixed: none of its jobs runs, and no further one can come. A job that runs is left
/// alone, since killing its connection would cancel what may have taken hours.
pub(super) async fn outlast_jobs(
    link: &mut Link,
    spec: &TargetSpec,
    jobs: &mut DdlJobs,
) -> Result<(), TargetError> {
    let begun = Instant::now();
    loop {
        // In this order: a connection may begin a job just before it ends.
        let connected = is_connected(link, spec, jobs).await?;
        let Listed { executed, running } = listed(link, spec, jobs).await?;
        jobs.executed = executed;
        let waits_for = match running {
            Some((id, state)) => TargetError::DdlJob { id, state },
            None if connected == Some(false) || jobs.are_executed() => return Ok(()),
            None => {
                if connected == Some(true) {
                    kill(spec, &[jobs.connection]).await?;
                }
                TargetError::DdlStillRunning { connection_id: jobs.connection, waited: begun.elapsed() }
            }
        };
        if begun.elapsed() > spec.limits.former_ddl {
            return Err(waits_for);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

pub(super) fn overtaken(spec: &TargetSpec, row: &LaneRow) -> TargetError {
    if row.epoch > spec.epoch {
        TargetError::Fenced { epoch: spec.epoch, epoch_found: row.epoch }
    } else {
        TargetError::Refused1242 { connection: ConnectionRole::Control }
    }
}

/// `GET_LOCK` without waiting.
pub(super) fn lock_query(name: &str) -> String {
    format!("SELECT GET_LOCK({}, 0)", text_string(name))
}

/// What that query gave.
pub(super) fn is_locked(results: &mut Results) -> Result<bool, TargetError> {
    Ok(results.first::<Option<i64>>()?.flatten() == Some(1))
}

fn holder_query(name: &str) -> String {
    format!("SELECT IS_USED_LOCK({})", text_string(name))
}

/// Ends connections of our own user; one that is gone already is fine. On a connection of its own, because an error
/// would cost any other.
async fn kill(spec: &TargetSpec, ids: &[u64]) -> Result<(), TargetError> {
    if !spec.profile.kills || ids.is_empty() {
        return Ok(());
    }
    let mut link = Link::open(spec, ConnectionRole::Kill).await?.trying();
    let statements: Vec<String> = ids.iter().map(|id| format!("KILL CONNECTION {id}")).collect();
    let outcomes = link.each(&statements, spec.limits.packet).await;
    link.close().await;
    for (id, outcome) in ids.iter().zip(outcomes?) {
        match outcome {
            Ok(_) | Err(TargetError::Sql { code: 1094, .. }) => {}
            // Not ours to kill: the fence holds without it, it only takes longer until its locks are free.
            Err(TargetError::Sql { code: 1095 | 1227, message, .. }) => {
                tracing::warn!(source = %spec.source_id, id, %message, "cannot kill a connection of the former owner");
            }
            Err(e) => return Err(e),
        }
    }
    Ok(())
}
