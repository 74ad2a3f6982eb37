//! The phases of a pre-check, in the order in which they query the servers and report their results.
use dm_proto::{
    config::{SourceConfig, SubtaskConfig, TaskMode},
    error::{Code, Scope},
    worker::{CheckRequest, CheckResponse},
};
use dm_target::Profile;
use dm_worker_core::{
    added::ADDED_TABLES,
    checkpoint::check_stored_format,
    context::ProfileCache,
    rules::{Rules, compile_event_filters},
};
use dm_worker_db::{connection::QueryTimeout, failure::Failure, problem::Problem, server::ServerInfo};
use futures::future::BoxFuture;
use mysql_async::Conn;

use crate::{
    added_tables, base_privileges, binlog_expiry,
    catalog_cache::CatalogCache,
    checkpoint, clusters,
    connections::{check_free_connections, source_connections_needed, target_connections_needed},
    context::{CheckContext, ConnectedServer, Servers},
    deep_cascades, definitions, estimate, expressions, hazards, ignored,
    items::{CheckItems, PRE_CHECK_TIMEOUT, SOURCE_CONNECTION, TARGET_COLUMNS},
    json_types, long_snapshots, loops, profile, server_uuid, session, source, source_history, start_point,
    statement_sessions, tables, target, target_rows,
    task_file::parse_subtasks,
    transform, truncated_scans, unlogged_copy, untried_statements,
};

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
    let source_config = match SourceConfig::parse(&request.source_config) {
        Ok(config) => config,
        Err(error) => return items.fail("source_config", &error.into()),
    };
    if request.reads_binlog_end {
        if let Err(failure) = Box::pin(source::read_row_binlog_end(&source_config, items)).await {
            items.fail(SOURCE_CONNECTION, &failure);
        }
        return;
    }
    if request.task_config.is_empty() {
        return check_source_without_task(request, &source_config, items).await;
    }
    let subtasks = match parse_subtasks(&request.task_config, &request.source_id) {
        Ok(subtasks) => subtasks,
        Err(failure) => return items.fail("task_config", &failure),
    };
    let subtask = subtasks.own.with_source(&source_config);
    // Every check that compiles the rules would repeat this failure, most of them as a warning.
    if !subtask.transform.is_empty()
        && let Err(failure) = Rules::new(&subtask)
    {
        return items.fail(transform::ITEM, &failure);
    }

    check_task(request, &source_config, &subtask, &subtasks.others, checked_target, depth, items).await;
    ignored::apply_ignored_items(&subtask.ignore_checks, items);
}

/// Checks each server by itself, and then the task on both of them.
async fn check_task(
    request: &CheckRequest,
    source_config: &SourceConfig,
    subtask: &SubtaskConfig,
    other_subtasks: &[SubtaskConfig],
    checked_target: &ProfileCache,
    depth: Depth,
    items: &mut CheckItems,
) {
    let mut source = check_source_server(source_config, subtask, items).await;
    if subtask.task_mode == TaskMode::Dump {
        // A dump writes nothing to the target, which need not exist.
        if let Some(source) = &mut source {
            hazards::check_hazards_of_dump(subtask, source, items).await;
            expressions::check_where_of_dump(subtask, &mut source.conn, items).await;
        }
        return;
    }

    // The target is checked even if the source is unreachable, so that one report names the problems of both.
    let source_info = source.as_ref().map(|source| &source.info);
    let target = check_target_server(subtask, source_info, checked_target, items).await;
    let Some(mut target) = target else { return };

    let has_run = target.has_checkpoint == Ok(true)
        || checkpoint::load_has_started(subtask, &mut target.server.conn).await == Ok(true);
    let is_new = request.begins_anew || !has_run;
    if is_new {
        target::reject_unwritable_target(&target.server.info, items);
        Box::pin(unlogged_copy::check_no_target_binlog(subtask, &mut target.server, items)).await;
    }
    if subtask.task_mode == TaskMode::Load {
        // The tables in dump files need not exist on the source, so only the target is checked.
        return hazards::check_load_from_files(subtask, &mut target.server.conn, items).await;
    }

    let Some(mut source) = source else { return };
    if has_run {
        // The web page offers to start over only if this item is present.
        items.pass("checkpoint");
    }
    let resumes = match target.has_checkpoint {
        Ok(exists) => exists && !request.begins_anew,
        Err(failure) => return items.fail(TARGET_COLUMNS, &failure),
    };

    let profile = target.profile.unwrap_or_default();
    let mut context = CheckContext {
        request,
        source_config,
        subtask,
        other_subtasks,
        servers: Servers { source: &source.info, target: &target.server.info, profile: &profile },
        source: &mut source.conn,
        target: &mut target.server.conn,
        cache: CatalogCache::default(),
        is_new,
        resumes,
        restated_tables: Vec::new(),
    };
    Box::pin(check_migration(&mut context, depth, target.format_error, items)).await;
}

/// Runs the phases that need both servers.
async fn check_migration(
    context: &mut CheckContext<'_>,
    depth: Depth,
    format_error: Option<Failure>,
    items: &mut CheckItems,
) {
    // With a forgotten rule, the other checks would advise adding the excluded columns to the target.
    if format_error.is_none()
        && let Err(failure) = Box::pin(transform::stored_rules::check_stored_rules(context)).await
    {
        return items.fail(transform::ITEM, &failure);
    }

    loops::check_replication_loops(context, items).await;
    let trial_conn = check_tables_and_hazards(context, items).await;
    check_server_pair(context, depth, items).await;
    check_accounts(context, items).await;
    if !context.resumes {
        check_load(context, items).await;
    }
    definitions::check_target_definitions(context, trial_conn, items).await;
    Box::pin(definitions::rehearse_objects(context, items)).await;
    start_point::check_start_position(context, items).await;
    check_existing_state(context, format_error, items).await;
}

/// Checks a source for a request that has no task.
async fn check_source_without_task(request: &CheckRequest, config: &SourceConfig, items: &mut CheckItems) {
    // No task can start on a source with invalid filters.
    if let Err(failure) = compile_event_filters(&config.filters, config.case_sensitive) {
        items.fail("source_config", &failure);
    }

    let source = source::check_source(config, None, items).await;
    if !config.relay.enable && !request.reads_binlog {
        items.downgrade_to_warning(
            "replication_privilege",
            "only tasks that copy tables without replicating the binlog can run",
        );
    }

    let Some(mut source) = source else { return };
    start_point::check_relay_start_position(config, &mut source.conn, items).await;
    start_point::check_validation_start_time(request, config, &source.info, items).await;
}

/// Checks what a task needs from the source alone. Returns `None` if the source is unreachable.
async fn check_source_server(
    config: &SourceConfig,
    subtask: &SubtaskConfig,
    items: &mut CheckItems,
) -> Option<ConnectedServer> {
    let mut source = source::check_source(config, Some(subtask), items).await?;
    check_free_connections(&mut source.conn, source_connections_needed(subtask), Scope::Upstream, items)
        .await;

    if subtask.task_mode.syncs() {
        match binlog_expiry::check_binlog_expiry(&mut source.conn, &source.info).await {
            Ok(warning) => items.list_mut().extend(warning),
            Err(failure) => items.warn_about("binlog_enable", &failure),
        }
    }
    Some(source)
}

/// A target that has responded, with the facts that later phases report.
struct ReachedTarget {
    server: ConnectedServer,
    /// `None` if the probe has failed.
    profile: Option<Profile>,
    has_checkpoint: Result<bool, Failure>,
    /// Why this worker cannot read what the task has stored in the meta schema.
    format_error: Option<Failure>,
}

/// Checks what a task needs from the target, and stores the target's profile in `checked_target`. Returns `None` if
/// the target is unreachable.
async fn check_target_server(
    subtask: &SubtaskConfig,
    source: Option<&ServerInfo>,
    checked_target: &ProfileCache,
    items: &mut CheckItems,
) -> Option<ReachedTarget> {
    // Three checks use separate connections, so they run concurrently. Separate lists keep their results in order.
    let mut session_items = CheckItems::default();
    let mut profile_items = CheckItems::default();
    let reaching = async { reach_target(subtask, items).await.ok_or(()) };
    let probing = async {
        let ((), profile) = tokio::join!(
            session::check_target_session(subtask, &mut session_items),
            Box::pin(profile::check_target_profile(subtask, &mut profile_items))
        );
        Ok(profile)
    };

    // An unreachable target cancels the other checks, so that it is reported immediately, and only once.
    let Ok((target, profile)) = tokio::try_join!(Box::pin(reaching), probing) else {
        checked_target.set(subtask, None);
        return None;
    };
    checked_target.set(subtask, profile.clone());

    if let Some(source) = source {
        session::compare_expression_variables(source, &target.server.info, items);
        base_privileges::anticipate_privileges(subtask, source, &target.server.info, items);
    }
    items.append(session_items);
    items.append(profile_items);
    Some(ReachedTarget { profile, ..target })
}

/// Connects to the target, checks its settings and privileges, and reads what it knows about the task.
async fn reach_target(subtask: &SubtaskConfig, items: &mut CheckItems) -> Option<ReachedTarget> {
    let mut server = target::check_target(subtask, items).await?;
    let conn = &mut server.conn;
    check_free_connections(conn, target_connections_needed(subtask), Scope::Downstream, items).await;

    let has_checkpoint = checkpoint::checkpoint_exists(subtask, conn).await;
    let format_error = check_stored_format(conn, subtask, &subtask.source_id).await.err();
    Some(ReachedTarget { server, profile: None, has_checkpoint, format_error })
}

/// Checks the migrated tables and the hazards around them. Meanwhile opens the connection for the trial of their
/// definitions, and returns it.
async fn check_tables_and_hazards(context: &mut CheckContext<'_>, items: &mut CheckItems) -> Option<Conn> {
    let connecting =
        definitions::connect_for_trial(context.subtask, context.servers.profile, context.resumes);
    let checking = async {
        tables::check_tables(context, items).await;

        let source = hazards::Side { conn: context.source, info: context.servers.source };
        let target = hazards::Side { conn: context.target, info: context.servers.target };
        hazards::check_hazards(context.subtask, context.resumes, source, &context.cache, Some(target), items)
            .await;
    };

    let ((), trial_conn) = tokio::join!(Box::pin(checking), Box::pin(connecting));
    trial_conn
}

/// Checks for the problems that only certain versions, settings or combinations of servers have.
async fn check_server_pair(context: &mut CheckContext<'_>, depth: Depth, items: &mut CheckItems) {
    let CheckContext { source_config, subtask, is_new, .. } = *context;
    let Servers { source, target, .. } = context.servers;

    Box::pin(deep_cascades::check_deep_cascades(subtask, context.source, source, target, is_new, items))
        .await;
    if depth == Depth::SampleRows {
        Box::pin(json_types::check_json_types(context, items)).await;
    }
    if is_new && subtask.task_mode.syncs() {
        clusters::check_source_locks(source, items);
        items.list_mut().extend(untried_statements::check_digests(subtask, source));
        if depth == Depth::SampleRows {
            Box::pin(statement_sessions::check_statement_sessions(context, items)).await;
        }
    }
    items.list_mut().extend(server_uuid::check_server_uuid(source_config, subtask, source, target, is_new));
}

/// Warns about the obstacles to copying the selected accounts.
async fn check_accounts(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    let preview = dm_worker_objects::preview_accounts(context.source_config, context.source, context.subtask);
    match Box::pin(preview).await {
        Ok(obstacles) => {
            for obstacle in obstacles {
                items.add_warning(dm_worker_objects::ITEM, obstacle);
            }
        }
        Err(failure) => items.warn_about(dm_worker_objects::ITEM, &failure),
    }
}

/// Checks the copy of the tables, which a task that resumes has already made.
async fn check_load(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    if let Err(failure) = Box::pin(long_snapshots::check_long_snapshots(context, items)).await {
        items.warn_about(long_snapshots::ITEM, &failure);
    }
    if let Err(failure) = Box::pin(truncated_scans::check_truncated_scans(context, items)).await {
        items.warn_about(truncated_scans::ITEM, &failure);
    }
    if context.subtask.is_from_migrate
        && let Err(failure) = Box::pin(estimate::estimate_migration(context, items)).await
    {
        items.pass_with_message(estimate::ITEM, format!("none: {}", failure.error.message));
    }
    Box::pin(definitions::report_shard_definitions(context, items)).await;
}

/// Checks what the target already has: the checkpoint of a task that resumes, or rows in the tables of a new task.
async fn check_existing_state(
    context: &mut CheckContext<'_>,
    format_error: Option<Failure>,
    items: &mut CheckItems,
) {
    // A task that starts over deletes its checkpoint, so an unreadable format does not matter for it.
    if !context.request.begins_anew
        && let Some(failure) = format_error
    {
        return items.fail(ADDED_TABLES, &failure);
    }

    if context.resumes {
        let CheckContext { source_config, subtask, servers, .. } = *context;
        match source_history::check_source_history(source_config, subtask, servers.source, context.target)
            .await
        {
            Ok(result) => items.add(result),
            Err(failure) => items.warn_about(source_history::ITEM, &failure),
        }
        added_tables::check_added_tables(context, items).await;
    } else if context.is_new {
        Box::pin(target_rows::check_target_rows(context, items)).await;
    }
}
