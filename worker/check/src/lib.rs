//! Pre-checks report what would stop a subtask later. Only [`definitions`] writes: to scratch objects in the meta schema.
mod added_tables;
mod base_privileges;
mod binlog_db;
mod binlog_expiry;
mod catalog_cache;
mod checkpoint;
mod clusters;
mod collations;
mod columns;
mod connections;
pub mod deep_cascades;
mod definitions;
pub mod doctor;
mod dump_lock;
mod estimate;
mod expressions;
mod hazards;
mod ignored;
mod items;
pub mod json_types;
pub mod listing;
mod load_privileges;
mod long_snapshots;
mod loops;
mod other_objects;
mod profile;
mod sequences;
mod server_settings;
mod server_uuid;
mod session;
mod source;
mod source_history;
mod start_point;
mod switched_target;
mod table_map;
mod tables;
mod target;
mod target_access;
mod target_rows;
mod truncated_scans;
mod unsupported_tables;

pub use columns::describe_full_text_change;
pub use definitions::trial::print_on_target;
pub use server_settings::check_server_settings;
pub use target_access::check_target_access;

use dm_proto::{
    config::{SourceConfig, SubtaskConfig, TaskConfig, TaskMode},
    error::{Code, Scope},
    worker::{CheckRequest, CheckResponse},
};
use dm_target::Profile;
use dm_worker_core::{
    added::ADDED_TABLES,
    checkpoint::check_stored_format,
    context::{ProfileCache, lane_count},
};
use dm_worker_db::{connection::QueryTimeout, failure::Failure, problem::Problem, server::ServerInfo};
use futures::future::BoxFuture;

use catalog_cache::CatalogCache;
pub(crate) use items::CheckItems;
use items::PRE_CHECK_TIMEOUT;

/// What is known about the two servers of a subtask.
#[derive(Clone, Copy)]
struct Servers<'a> {
    source: &'a ServerInfo,
    target: &'a ServerInfo,
    profile: &'a Profile,
}

/// Whether a pre-check also samples the source's rows, which takes time and can cause only warnings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    CatalogOnly,
    SampleRows,
}

/// Runs the pre-check of a source, and of a task on that source if the request has one, with a timeout.
/// Stores the target's profile in `checked_target`.
pub fn run_pre_check<'a>(
    request: &'a CheckRequest,
    checked_target: &'a ProfileCache,
) -> BoxFuture<'a, CheckResponse> {
    Box::pin(async move {
        let mut items = CheckItems::default();
        let checking = async {
            run_all_checks(request, checked_target, Depth::SampleRows, &mut items).await;
            Ok(())
        };
        let message = format!("the pre-check timed out for source {}", request.source_id);
        let timeout = QueryTimeout::source(PRE_CHECK_TIMEOUT).with_code(Code::CheckOpenDatabase);
        if let Err(failure) = timeout.run_while_progressing(&message, checking).await {
            let advice = "Check that the source and the target are reachable, and use `SHOW PROCESSLIST` on \
                          both to find slow or blocked queries. Then retry.";
            items.fail("deadline", &failure.workaround(advice));
        }
        items.into_response()
    })
}

/// Returns what the pre-check of a task finds without sampling rows. The caller must apply a timeout.
pub fn find_problems(request: &CheckRequest) -> BoxFuture<'_, Vec<Problem>> {
    Box::pin(async move {
        let mut items = CheckItems::default();
        run_all_checks(request, &ProfileCache::default(), Depth::CatalogOnly, &mut items).await;
        items.into_list()
    })
}

/// Runs every check that applies to the request, and adds the results to `items`.
async fn run_all_checks(
    request: &CheckRequest,
    checked_target: &ProfileCache,
    depth: Depth,
    items: &mut CheckItems,
) {
    let source = match SourceConfig::parse(&request.source_config) {
        Ok(source) => source,
        Err(error) => return items.fail("source_config", &error.into()),
    };
    let subtask = if request.task_config.is_empty() {
        // No task can start on a source with invalid filters.
        if let Err(failure) =
            dm_worker_core::rules::compile_event_filters(&source.filters, source.case_sensitive)
        {
            items.fail("source_config", &failure);
        }
        None
    } else {
        match parse_subtasks(&request.task_config, &request.source_id) {
            Ok((subtask, others)) => Some((subtask.with_source(&source), others)),
            Err(failure) => return items.fail("task_config", &failure),
        }
    };
    let (subtask, others) = subtask.unzip();
    let (mut source_conn, identity) = source::check_source(&source, subtask.as_ref(), items).await.unzip();
    let Some(subtask) = subtask else {
        if !source.relay.enable && !request.reads_binlog {
            items.downgrade_to_warning(
                "replication_privilege",
                "only tasks that copy tables without replicating the binlog can run",
            );
        }
        if let Some(conn) = &mut source_conn {
            start_point::check_relay_start_position(&source, conn, items).await;
        }
        if let Some(identity) = &identity {
            start_point::check_validation_start_time(request, &source, identity, items).await;
        }
        return;
    };
    if let Some(conn) = &mut source_conn {
        connections::check_free_connections(
            conn,
            source_connections_needed(&subtask),
            Scope::Upstream,
            items,
        )
        .await;
    }
    if let Some((conn, server)) = source_conn.as_mut().zip(identity.as_ref())
        && subtask.task_mode.syncs()
    {
        match binlog_expiry::check_binlog_expiry(conn, server).await {
            Ok(warning) => items.list_mut().extend(warning),
            Err(failure) => items.warn_about("binlog_enable", &failure),
        }
    }
    if subtask.task_mode == TaskMode::Dump {
        // A dump writes nothing to the target, which need not exist.
        if let Some(source) = source_conn.as_mut().zip(identity.as_ref()) {
            hazards::check_hazards(&subtask, false, source, &CatalogCache::default(), None, items).await;
        }
        return ignored::apply_ignored_items(&subtask.ignore_checks, items);
    }
    // These checks use separate connections, so they run concurrently.
    let (mut session_items, mut profile_items) = (CheckItems::default(), CheckItems::default());
    let server_checks = async {
        let (mut conn, info) = target::check_target(&subtask, items).await?;
        connections::check_free_connections(
            &mut conn,
            target_connections_needed(&subtask),
            Scope::Downstream,
            items,
        )
        .await;
        let has_checkpoint = checkpoint::checkpoint_exists(&subtask, &mut conn).await;
        let readable = check_stored_format(&mut conn, &subtask, &subtask.source_id).await;
        Some((conn, info, has_checkpoint, readable))
    };
    let (session, profile) = (
        session::check_target_session(&subtask, &mut session_items),
        profile::check_target_profile(&subtask, &mut profile_items),
    );
    let reached = async { server_checks.await.ok_or(()) };
    let concurrent_checks = async { Ok(tokio::join!(session, Box::pin(profile)).1) };
    // Report an unreachable target immediately, and only once.
    let (mut target, profile) = tokio::try_join!(Box::pin(reached), concurrent_checks).ok().unzip();
    let profile = profile.flatten();
    checked_target.set(&subtask, profile.clone());
    if let Some((_, target, ..)) = &target {
        if let Some(source) = &identity {
            session::compare_expression_variables(source, target, items);
            base_privileges::anticipate_privileges(&subtask, source, target, items);
        }
        items.append(session_items);
        items.append(profile_items);
    }
    let has_run = match &mut target {
        Some((conn, _, has_checkpoint, _)) => {
            *has_checkpoint == Ok(true) || checkpoint::load_has_started(&subtask, conn).await == Ok(true)
        }
        None => false,
    };
    let is_new = request.begins_anew || !has_run;
    if is_new && let Some((_, target, ..)) = &target {
        target::reject_unwritable_target(target, items);
    }
    if let (Some((target, ..)), TaskMode::Load) = (&mut target, subtask.task_mode) {
        hazards::check_load_from_files(&subtask, target, items).await;
    }
    // The tables in dump files need not exist on the source.
    if let (Some((mut conn, source_info)), Some((mut target, target_info, has_checkpoint, readable)), false) =
        (source_conn.zip(identity), target, subtask.task_mode == TaskMode::Load)
    {
        if has_run {
            // The web page offers to start over only if this item is present.
            items.pass("checkpoint");
        }
        let resumes = match has_checkpoint {
            Ok(exists) => exists && !request.begins_anew,
            Err(failure) => {
                items.fail("target_columns", &failure);
                return ignored::apply_ignored_items(&subtask.ignore_checks, items);
            }
        };
        let profile = profile.unwrap_or_default();
        loops::check_replication_loops(request, &subtask, &mut conn, (&source_info, &target_info), items)
            .await;
        let mut cache = CatalogCache::default();
        let facts = Servers { source: &source_info, target: &target_info, profile: &profile };
        let checking = async {
            tables::check_tables(&subtask, facts, resumes, (&mut conn, &mut cache), &mut target, items).await;
            let target = Some((&mut target, &target_info));
            hazards::check_hazards(&subtask, resumes, (&mut conn, &source_info), &cache, target, items).await;
        };
        let connecting = definitions::connect_for_trial(&subtask, &profile, resumes);
        let ((), trial_conn) = tokio::join!(Box::pin(checking), Box::pin(connecting));
        let both = (&source_info, &target_info);
        Box::pin(deep_cascades::check_deep_cascades(&subtask, &mut conn, both, is_new, items)).await;
        if depth == Depth::SampleRows {
            Box::pin(json_types::check_json_types(&subtask, (&mut conn, &cache), both, items)).await;
        }
        if is_new && subtask.task_mode.syncs() {
            clusters::check_source_locks(&source_info, items);
        }
        items.list_mut().extend(server_uuid::check_server_uuid(
            &source,
            &subtask,
            &source_info,
            &target_info,
            is_new,
        ));
        let obstacles = Box::pin(dm_worker_objects::preview_accounts(&source, &mut conn, &subtask)).await;
        for obstacle in
            obstacles.unwrap_or_else(|failure| vec![Problem::from_failure(dm_worker_objects::ITEM, &failure)])
        {
            items.add_warning(dm_worker_objects::ITEM, obstacle);
        }
        if !resumes {
            if let Err(failure) = Box::pin(long_snapshots::check_long_snapshots(
                &subtask,
                &source_info,
                &mut conn,
                &cache,
                items,
            ))
            .await
            {
                items.warn_about(long_snapshots::ITEM, &failure);
            }
            let checking =
                truncated_scans::check_truncated_scans(&subtask, &source_info, &mut conn, &cache, items);
            if let Err(failure) = Box::pin(checking).await {
                items.warn_about(truncated_scans::ITEM, &failure);
            }
            if subtask.is_from_migrate
                && let Err(failure) =
                    Box::pin(estimate::estimate_migration(&subtask, &source_info, &mut conn, &cache, items))
                        .await
            {
                items.pass_with_message(estimate::ITEM, format!("none: {}", failure.error.message));
            }
            let subtasks = (&subtask, others.as_deref().unwrap_or_default());
            Box::pin(definitions::report_shard_definitions(
                subtasks,
                facts,
                (&mut conn, &mut target),
                &cache,
                items,
            ))
            .await;
        }
        let cached = (&mut conn, &cache);
        definitions::check_target_definitions(
            &subtask,
            &profile,
            resumes,
            cached,
            &mut target,
            trial_conn,
            items,
        )
        .await;
        Box::pin(definitions::rehearse_objects(&subtask, &profile, (&mut conn, &cache), &mut target, items))
            .await;
        start_point::check_start_position(request, &source, &subtask, resumes, &mut conn, items).await;
        if let Some(failure) = readable.err().filter(|_| !request.begins_anew) {
            items.fail(ADDED_TABLES, &failure);
        } else if resumes {
            match source_history::check_source_history(&source, &subtask, &source_info, &mut target).await {
                Ok(result) => items.add(result),
                Err(failure) => items.warn_about(source_history::ITEM, &failure),
            }
            added_tables::check_added_tables(
                &source,
                &subtask,
                &others.unwrap_or_default(),
                &mut conn,
                &mut target,
                items,
            )
            .await;
        } else if is_new {
            let servers = (&mut conn, &mut target);
            Box::pin(target_rows::check_target_rows(&subtask, request.begins_anew, servers, &cache, items))
                .await;
        }
    }
    ignored::apply_ignored_items(&subtask.ignore_checks, items);
}

/// The connections for catalog queries, DDL and locks, in addition to those that read or write rows.
const AUXILIARY_CONNECTIONS: u64 = 3;

/// Returns how many connections the subtask opens to the source at most.
fn source_connections_needed(subtask: &SubtaskConfig) -> u64 {
    let readers = match subtask.task_mode {
        TaskMode::Full | TaskMode::All | TaskMode::Dump => subtask.mydumper.threads,
        TaskMode::Incremental | TaskMode::Load | TaskMode::LoadSync => 0,
    };
    u64::from(readers) + AUXILIARY_CONNECTIONS
}

/// Returns how many connections the subtask opens to the target at most. The load closes its connections
/// before the sync starts.
fn target_connections_needed(subtask: &SubtaskConfig) -> u64 {
    u64::from(lane_count(subtask.loader.pool_size.max(subtask.syncer.worker_count))) + AUXILIARY_CONNECTIONS
}

/// Parses a task file, and returns the subtask of `source_id` and the subtasks of the other sources.
fn parse_subtasks(
    task_config: &str,
    source_id: &str,
) -> Result<(SubtaskConfig, Vec<SubtaskConfig>), Failure> {
    let task = TaskConfig::parse(task_config)?;
    let own = task.subtask(source_id).ok_or_else(|| {
        Failure::new(
            Code::SubtaskNotFound,
            format!("source {source_id} is not listed in the task's `mysql-instances`"),
        )
    })?;
    Ok((own, task.subtasks.into_iter().filter(|other| other.source_id != source_id).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needed_connections_are_capped_by_the_lane_limit() {
        let task = |count: u32| {
            let target = "target-database: {host: h, port: 1, user: u}";
            let instances = format!("mysql-instances: [{{source-id: s, syncer-thread: {count}}}]");
            parse_subtasks(&format!("name: t\ntask-mode: all\n{target}\n{instances}\n"), "s").unwrap().0
        };
        assert_eq!((target_connections_needed(&task(20)), target_connections_needed(&task(500))), (23, 67));
    }
}
