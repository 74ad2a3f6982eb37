//! Finds and kills the connections of the source's previous owners.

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

/// Kills the connection that last owned each lane row, identified by its user lock. Does not wait for it to
/// exit.
pub(super) async fn kill_former(
    link: &mut Link,
    spec: &TargetSpec,
    previous: &[LaneRow],
) -> Result<(), TargetError> {
    if spec.breaks_kill() || !spec.profile.kills || spec.profile.ddl != DdlTracking::UserLock {
        return Ok(());
    }
    // A row with attempt 0 has never had a connection.
    let previous: Vec<&LaneRow> = previous.iter().filter(|row| row.attempt != 0).collect();
    if previous.is_empty() {
        return Ok(());
    }
    let query = |row: &&LaneRow| holder_query(&lock_name(spec, row.stream, row.lane, row.attempt));
    let queries: Vec<String> = previous.iter().map(query).collect();
    let mut holders = link.ask(&queries, spec.limits.packet).await?;
    let mut ids = Vec::new();
    for row in previous {
        if let Some(id) = holders.first::<Option<u64>>()?.flatten() {
            tracing::info!(source = %spec.source_id, lane = row.lane, id, "killing a target connection of the previous owner");
            ids.push(id);
        }
    }
    kill(spec, &ids).await
}

/// Takes the user lock that permits DDL on `link`. Kills the previous holder and waits for it to exit, so no
/// earlier DDL is running when this function succeeds.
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
    let started = Instant::now();
    let mut pause = Duration::from_millis(5);
    let mut last_warning = Instant::now();
    loop {
        if is_locked(&mut link.ask(&[lock_query(&name)], spec.limits.packet).await?)? {
            return Ok(());
        }
        // A worker that has been superseded must not kill its successor's connection.
        let row = rows::control_row(link, spec, names).await?;
        if row.epoch != spec.epoch || row.attempt != attempt {
            return Err(overtaken(spec, &row));
        }
        if let Some(id) = link.first::<Option<u64>>(&holder_query(&name), spec.limits.packet).await?.flatten()
        {
            if !spec.breaks_ddl_kill() {
                kill(spec, &[id]).await?;
            }
            if started.elapsed() > spec.limits.former_ddl {
                return Err(TargetError::DdlStillRunning { connection_id: id, waited: started.elapsed() });
            }
            if last_warning.elapsed() > Duration::from_secs(2) {
                last_warning = Instant::now();
                tracing::warn!(source = %spec.source_id, id, "waiting for the previous owner's DDL connection to close");
            }
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_millis(200));
    }
}

/// Waits until an unfinished DDL has no running job and cannot start another one. A running job is left
/// alone, because killing its connection could cancel hours of work.
pub(super) async fn outlast_jobs(
    link: &mut Link,
    spec: &TargetSpec,
    jobs: &mut DdlJobs,
) -> Result<(), TargetError> {
    let started = Instant::now();
    loop {
        // Check the connection first, because it may start a job just before it closes.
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
                TargetError::DdlStillRunning { connection_id: jobs.connection, waited: started.elapsed() }
            }
        };
        if started.elapsed() > spec.limits.former_ddl {
            return Err(waits_for);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Returns the error for a control row that another attempt has claimed.
pub(super) fn overtaken(spec: &TargetSpec, row: &LaneRow) -> TargetError {
    if row.epoch > spec.epoch {
        TargetError::Fenced { epoch: spec.epoch, epoch_found: row.epoch }
    } else {
        TargetError::Refused1242 { connection: ConnectionRole::Control }
    }
}

/// Returns a `GET_LOCK` query that does not wait.
pub(super) fn lock_query(name: &str) -> String {
    format!("SELECT GET_LOCK({}, 0)", text_string(name))
}

/// Reads the result of [`lock_query`] and returns whether the lock was acquired.
pub(super) fn is_locked(results: &mut Results) -> Result<bool, TargetError> {
    Ok(results.first::<Option<i64>>()?.flatten() == Some(1))
}

fn holder_query(name: &str) -> String {
    format!("SELECT IS_USED_LOCK({})", text_string(name))
}

/// Kills the connections `ids`, ignoring those that are already closed. Uses a separate connection, because
/// an error would close a regular one.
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
            // The account may not kill this connection. The fence still holds, but the row locks are released
            // later.
            Err(TargetError::Sql { code: 1095 | 1227, message, .. }) => {
                tracing::warn!(source = %spec.source_id, id, %message, "cannot kill a target connection of the previous owner");
            }
            Err(e) => return Err(e),
        }
    }
    Ok(())
}
