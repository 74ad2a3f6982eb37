//! Pre-checks report what would stop a subtask later. Only [`definitions`] writes: to a scratch table in the meta schema.
mod added;
mod binlog_db;
mod checkpoint;
mod collations;
mod columns;
mod connections;
mod definitions;
pub mod doctor;
mod dump_lock;
mod expressions;
mod hazards;
mod ignored;
mod items;
pub mod listing;
mod load_privileges;
mod loops;
mod other_objects;
mod profile;
mod sequences;
mod session;
mod source;
mod start_point;
mod table_map;
mod tables;
mod target;

use dm_proto::{
    config::{SourceConfig, SubtaskConfig, TaskConfig, TaskMode},
    error::{Code, Scope},
    worker::{CheckRequest, CheckResponse},
};

use items::DEADLINE;
pub use items::Items;

use crate::{
    checkpoint::check_stored_format,
    context::{CheckedTarget, lanes},
    failure::Failure,
    unit::added::ADDED_TABLES,
};

/// Checks a source, and the task on it when one is given.
pub async fn run(request: &CheckRequest, found: &CheckedTarget) -> CheckResponse {
    let mut items = Items::default();
    if tokio::time::timeout(DEADLINE, check(request, found, &mut items)).await.is_err() {
        items.fail(
            "deadline",
            &Failure::new(Code::CheckOpenDatabase, format!("the pre-check did not end within {DEADLINE:?}")),
        );
    }
    CheckResponse { items: items.into_list() }
}

async fn check(request: &CheckRequest, found: &CheckedTarget, items: &mut Items) {
    let source = match SourceConfig::parse(&request.source_config) {
        Ok(source) => source,
        Err(error) => return items.fail("source_config", &error.into()),
    };
    let subtask = if request.task_config.is_empty() {
        // No task would start with such a source.
        if let Err(failure) = crate::rules::events(&source.filters, source.case_sensitive) {
            items.fail("source_config", &failure);
        }
        None
    } else {
        match subtask(&request.task_config, &request.source_id) {
            Ok((subtask, others)) => Some((subtask.with_source(&source), others)),
            Err(failure) => return items.fail("task_config", &failure),
        }
    };
    let (subtask, others) = subtask.unzip();
    let (mut checked, identity) = source::check(&source, subtask.as_ref(), items).await.unzip();
    let Some(subtask) = subtask else {
        if !source.relay.enable {
            items.only_warn(
                "replication_privilege",
                "only tasks that copy tables, and don't follow the binlog, can run",
            );
        }
        if let Some(conn) = &mut checked {
            start_point::of_relay_log(&source, conn, items).await;
        }
        return;
    };
    if let Some(conn) = &mut checked {
        connections::check(conn, at_source(&subtask), Scope::Upstream, items).await;
    }
    if subtask.task_mode == TaskMode::Dump {
        // Nothing is written to the target, which may not be there.
        if let Some(conn) = &mut checked {
            hazards::check(&subtask, false, conn, None, items).await;
        }
        return ignored::apply(&subtask.ignore_checks, items);
    }
    // On connections of their own, and so side by side.
    let (mut of_session, mut of_profile) = (Items::default(), Items::default());
    let of_server = async {
        let mut conn = target::check(&subtask, items).await?;
        connections::check(&mut conn, at_target(&subtask), Scope::Downstream, items).await;
        let has_checkpoint = checkpoint::exists(&subtask, &mut conn).await;
        let readable = check_stored_format(&mut conn, &subtask, &subtask.source_id).await;
        Some((conn, has_checkpoint, readable))
    };
    let (session, profile) = (
        session::check(&subtask, identity.as_ref(), &mut of_session),
        profile::check(&subtask, &mut of_profile),
    );
    let reached = async { of_server.await.ok_or(()) };
    let beside = async { Ok(tokio::join!(session, Box::pin(profile)).1) };
    // A target that can't be reached is told once, and at once.
    let (mut target, profile) = tokio::try_join!(Box::pin(reached), beside).ok().unzip();
    let profile = profile.flatten();
    found.set(&subtask, profile.clone());
    if target.is_some() {
        items.append(of_session);
        items.append(of_profile);
    }
    if let (Some((target, ..)), TaskMode::Load) = (&mut target, subtask.task_mode) {
        hazards::check_load_from_files(&subtask, target, items).await;
    }
    // The source need not have what is in the files.
    if let (Some(mut conn), Some((mut target, has_checkpoint, readable)), false) =
        (checked, target, subtask.task_mode == TaskMode::Load)
    {
        let goes_on = match has_checkpoint {
            Ok(exists) => exists && !request.begins_anew,
            Err(failure) => {
                items.fail("target_columns", &failure);
                return ignored::apply(&subtask.ignore_checks, items);
            }
        };
        let profile = profile.unwrap_or_default();
        loops::check(request, &subtask, &mut conn, &mut target, items).await;
        tables::check(&subtask, &profile, goes_on, &mut conn, &mut target, items).await;
        hazards::check(&subtask, goes_on, &mut conn, Some(&mut target), items).await;
        definitions::check(&subtask, &profile, goes_on, &mut conn, &mut target, items).await;
        start_point::check(request, &source, &subtask, goes_on, &mut conn, items).await;
        if let Some(failure) = readable.err().filter(|_| !request.begins_anew) {
            items.fail(ADDED_TABLES, &failure);
        } else if goes_on {
            added::check(&source, &subtask, &others.unwrap_or_default(), &mut conn, &mut target, items).await;
        }
    }
    ignored::apply(&subtask.ignore_checks, items);
}

/// Beside those that read or write rows: for questions, definitions, locks.
const OTHER_CONNECTIONS: u64 = 3;

fn at_source(subtask: &SubtaskConfig) -> u64 {
    let readers = match subtask.task_mode {
        TaskMode::Full | TaskMode::All | TaskMode::Dump => subtask.mydumper.threads,
        TaskMode::Incremental | TaskMode::Load | TaskMode::LoadSync => 0,
    };
    u64::from(readers) + OTHER_CONNECTIONS
}

/// The load's are closed before the stream begins.
fn at_target(subtask: &SubtaskConfig) -> u64 {
    u64::from(lanes(subtask.loader.pool_size.max(subtask.syncer.worker_count))) + OTHER_CONNECTIONS
}

/// This source's part of the task, and those of the others.
fn subtask(task_config: &str, source_id: &str) -> Result<(SubtaskConfig, Vec<SubtaskConfig>), Failure> {
    let task = TaskConfig::parse(task_config)?;
    let own = task.subtask(source_id).ok_or_else(|| {
        Failure::new(Code::SubtaskNotFound, format!("the task does not name source {source_id}"))
    })?;
    Ok((own, task.subtasks.into_iter().filter(|other| other.source_id != source_id).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_connections_are_needed_than_are_opened() {
        let task = |count: u32| {
            let target = "target-database: {host: h, port: 1, user: u}";
            let instances = format!("mysql-instances: [{{source-id: s, syncer-thread: {count}}}]");
            subtask(&format!("name: t\ntask-mode: all\n{target}\n{instances}\n"), "s").unwrap().0
        };
        assert_eq!((at_target(&task(20)), at_target(&task(500))), (23, 67));
    }
}
