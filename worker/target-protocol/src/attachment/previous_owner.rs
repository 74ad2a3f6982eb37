//! Finds and kills the target connections of previous owners: the workers, including this one, that took over
//! this source earlier.

use std::time::Duration;

use dm_dial::error_number::{ER_KILL_DENIED_ERROR, ER_NO_SUCH_THREAD, ER_SPECIFIC_ACCESS_DENIED_ERROR};
use tokio::time::Instant;

use crate::{
    ddl::DdlJobs,
    ddl_jobs::{JobProgress, is_sender_connected, read_job_progress},
    error::{ConnectionRole, TargetError},
    link::Link,
    literal::text_literal,
    meta_rows::{self, LaneRow},
    names::{MetaNames, ddl_lock_name, ddl_pool_lock_names, lock_name},
    profile::DdlTracking,
    results::ResultSets,
    spec::TargetSpec,
};

/// Kills the connection that last owned each lane row, identified by its user lock, without waiting for it to
/// exit. Does nothing on TiDB or if the account cannot kill connections.
pub(super) async fn kill_previous_lanes(
    link: &mut Link,
    spec: &TargetSpec,
    previous: &[LaneRow],
) -> Result<(), TargetError> {
    if spec.breaks_kill() || !spec.profile.can_kill || spec.profile.ddl != DdlTracking::UserLock {
        return Ok(());
    }

    // A row with attempt 0 has never had a connection.
    let previous: Vec<&LaneRow> = previous.iter().filter(|row| row.attempt != 0).collect();
    if previous.is_empty() {
        return Ok(());
    }

    let query = |row: &&LaneRow| lock_holder_query(&lock_name(spec, row.stream, row.lane, row.attempt));
    let queries: Vec<String> = previous.iter().map(query).collect();
    let mut holders = link.query_many(&queries, spec.limits.statement).await?;

    let mut ids = Vec::new();
    for row in previous {
        if let Some(id) = holders.first::<Option<u64>>()?.flatten() {
            tracing::info!(source = %spec.source_id, lane = row.lane, id, "killing a target connection of the previous owner");
            ids.push(id);
        }
    }
    kill_connections(spec, &ids).await
}

/// Takes the user lock that permits DDL on `link`. Kills the previous holder and its [`crate::DdlPool`], and
/// waits for them to exit, so no earlier DDL is running when this function succeeds. Fails after
/// `limits.previous_ddl`, or if another takeover supersedes this one during the wait.
pub(super) async fn acquire_ddl_lock(
    link: &mut Link,
    spec: &TargetSpec,
    names: &MetaNames,
    attempt: u64,
) -> Result<(), TargetError> {
    if spec.breaks_ddl_wait() {
        return Ok(());
    }

    let started = Instant::now();
    let mut pause = Duration::from_millis(5);
    let mut last_warning = Instant::now();
    loop {
        let (acquired, holders) = try_ddl_lock(link, spec).await?;
        if acquired && holders.is_empty() {
            return Ok(());
        }

        // A worker that has been superseded must not kill its successor's connection, so check the owner first.
        let row = meta_rows::read_control_row(link, spec, names).await?;
        if row.epoch != spec.epoch || row.attempt != attempt {
            return Err(superseded_error(spec, &row));
        }

        if let Some(&id) = holders.first() {
            if !spec.breaks_ddl_kill() {
                kill_connections(spec, &holders).await?;
            }
            if started.elapsed() > spec.limits.previous_ddl {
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

/// Tries to take the user lock for DDL. Returns whether `link` holds it, and the ids of the other connections
/// that hold this lock or a lock of a pool.
async fn try_ddl_lock(link: &mut Link, spec: &TargetSpec) -> Result<(bool, Vec<u64>), TargetError> {
    let name = ddl_lock_name(spec);
    let mut queries = vec![lock_query(&name), lock_holder_query(&name)];
    queries.extend(ddl_pool_lock_names(spec).map(|name| lock_holder_query(&name)));
    let mut results = link.query_many(&queries, spec.limits.statement).await?;

    let acquired = lock_acquired(&mut results)?;
    let ddl_holder = results.first::<Option<u64>>()?.flatten();
    let mut holders = Vec::new();
    if !acquired {
        holders.extend(ddl_holder);
    }
    // The remaining results are those of the pool's locks.
    for _ in 2..queries.len() {
        holders.extend(results.first::<Option<u64>>()?.flatten());
    }
    Ok((acquired, holders))
}

/// Waits up to `limits.previous_ddl` until an unfinished DDL has no running job and cannot start another one,
/// and updates `jobs.executed`. Kills the connection that sent the DDL, but not while a job is running,
/// because that could cancel hours of work.
pub(super) async fn wait_for_ddl_jobs(
    link: &mut Link,
    spec: &TargetSpec,
    jobs: &mut DdlJobs,
) -> Result<(), TargetError> {
    let started = Instant::now();
    loop {
        // Check the connection first, because it may start a job just before it closes.
        let connected = is_sender_connected(link, spec, jobs).await?;
        let JobProgress { executed, running } = read_job_progress(link, spec, jobs).await?;
        jobs.executed = executed;

        let waits_for = match running {
            Some((id, state)) => TargetError::DdlJob { id, state },
            None if connected == Some(false) || jobs.all_parts_executed() => return Ok(()),
            None => {
                if connected == Some(true) {
                    kill_connections(spec, &[jobs.connection]).await?;
                }
                TargetError::DdlStillRunning { connection_id: jobs.connection, waited: started.elapsed() }
            }
        };

        if started.elapsed() > spec.limits.previous_ddl {
            return Err(waits_for);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Returns the error for a control row that another attempt has claimed.
pub(super) fn superseded_error(spec: &TargetSpec, row: &LaneRow) -> TargetError {
    if row.epoch > spec.epoch {
        TargetError::Fenced { epoch: spec.epoch, epoch_found: row.epoch }
    } else {
        TargetError::Refused1242 { connection: ConnectionRole::Control }
    }
}

/// Returns a `GET_LOCK` query that does not wait.
pub(super) fn lock_query(name: &str) -> String {
    format!("SELECT GET_LOCK({}, 0)", text_literal(name))
}

/// Reads the result of [`lock_query`] and returns whether the lock was acquired.
pub(super) fn lock_acquired(results: &mut ResultSets) -> Result<bool, TargetError> {
    Ok(results.first::<Option<i64>>()?.flatten() == Some(1))
}

pub(super) fn lock_holder_query(name: &str) -> String {
    format!("SELECT IS_USED_LOCK({})", text_literal(name))
}

/// Kills the connections `ids`, skipping those that are already closed or that the account may not kill. Uses
/// a separate connection, because an error would close a regular one.
async fn kill_connections(spec: &TargetSpec, ids: &[u64]) -> Result<(), TargetError> {
    if !spec.profile.can_kill || ids.is_empty() {
        return Ok(());
    }

    let mut link = Link::open(spec, ConnectionRole::Kill).await?.tolerating_errors();
    let statements: Vec<String> = ids.iter().map(|id| format!("KILL CONNECTION {id}")).collect();
    let outcomes = link.query_each(&statements, spec.limits.statement).await;
    link.close().await;

    for (id, outcome) in ids.iter().zip(outcomes?) {
        match outcome {
            Ok(_) | Err(TargetError::Sql { code: ER_NO_SUCH_THREAD, .. }) => {}
            // The account may not kill this connection. The fence still holds, but the row locks are released
            // later.
            Err(TargetError::Sql {
                code: ER_KILL_DENIED_ERROR | ER_SPECIFIC_ACCESS_DENIED_ERROR,
                message,
                ..
            }) => {
                tracing::warn!(source = %spec.source_id, id, error = %message, "cannot kill a target connection of the previous owner");
            }
            Err(e) => return Err(e),
        }
    }
    Ok(())
}
