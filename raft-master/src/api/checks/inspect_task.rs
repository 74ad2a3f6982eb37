//! The pre-check for the task editor. It links each result to a setting, and lists the target of each table.
use std::{cmp::Reverse, collections::BTreeSet};

use dm_proto::{
    CheckState,
    config::{TaskConfig, restore_secrets},
    error::Scope,
    pb::{CheckLine, InspectTaskRequest, InspectTaskResponse, TableRoute},
    worker::CheckItem,
};
use futures::future::join_all;

use crate::{
    api::{
        cutover::preview_switch,
        tasks::common::{
            check_sources_exist, check_start_time, owner_access, pre_check_on, stored_config, wait_for_owners,
        },
        workers::{check::is_failure, source_access::SourceAccess, tables},
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// The number of tables that a response lists. Further tables are only counted.
const MAX_TABLES: usize = 10_000;

/// Runs the pre-check of a task file. Returns the results, failures first, and the table mapping.
pub async fn handle(
    ctx: LeaderContext,
    request: InspectTaskRequest,
) -> Result<InspectTaskResponse, HandlerError> {
    let mut file = ctx.resolve_config(&request.task)?;
    let name = TaskConfig::check_yaml(&file)?.unwrap_or_default();
    if let Some(stored) = stored_config(&ctx, &name) {
        file = restore_secrets(&file, &ctx.open_config(&stored)?)?;
    }
    let config = TaskConfig::parse_submitted(&file)?;
    check_start_time(&config, &request.start_time)?;
    let sources = task_sources(&ctx, &config, &request.source_files).await?;
    let mut items =
        pre_check_on(&ctx, &name, &file, (request.remove_meta, &request.start_time), &sources).await?;
    if let Some(options) = &request.cutover {
        let mut preview = preview_switch(&ctx, (&name, &file), &sources, options).await;
        // The checklist repeats some rejections of the pre-check, but without their definitions.
        preview.retain(|line| {
            !items.iter().any(|item| !item.rejected_sql.is_empty() && item.message == line.message)
        });
        // Only the checklist knows whether a problem with an object blocks this switch.
        items.retain(|item| {
            item.state() != CheckState::Warning || preview.iter().all(|line| line.message != item.message)
        });
        items.extend(preview);
    }
    // A body can hold secrets, and only a request with source files needs the role `admin`.
    if request.source_files.is_empty() {
        items.iter_mut().for_each(|item| item.rejected_sql.clear());
    }
    let mut response = InspectTaskResponse { result: !items.iter().any(is_failure), ..Default::default() };
    response.lines = items.into_iter().map(to_check_line).collect();
    response.lines.extend(config.warnings.into_iter().map(|text| warning_line("task_config", text)));
    let listed =
        join_all(sources.iter().map(|source| tables::list_on_worker(&ctx, source, file.clone()))).await;
    for (source, listed) in sources.iter().zip(listed) {
        match listed.and_then(|listed| listed.error.map_or(Ok(listed.tables), |error| Err(error.into()))) {
            Ok(tables) => {
                let room = MAX_TABLES - response.tables.len();
                response.tables_left_out += tables.len().saturating_sub(room) as u64;
                response.tables.extend(tables.into_iter().take(room).map(|t| TableRoute {
                    source: source.id.clone(),
                    schema: t.schema,
                    table: t.table,
                    target_schema: t.target_schema,
                    target_table: t.target_table,
                }));
            }
            Err(error) => response.lines.push(warning_line("table_map", error.message.clone())),
        }
    }
    // All sources report the same results for the target.
    let mut seen = BTreeSet::new();
    response.lines.retain(|line| seen.insert((line.name.clone(), line.state.clone(), line.message.clone())));
    response.lines.sort_by_key(|line| Reverse(line.state()));
    Ok(response)
}

/// Returns the sources of a task. Each of the `files` takes the place of the stored source with its ID.
async fn task_sources(
    ctx: &LeaderContext,
    config: &TaskConfig,
    files: &[String],
) -> Result<Vec<SourceAccess>, HandlerError> {
    let mut stored: BTreeSet<String> = config.sources().map(str::to_owned).collect();
    let mut sources = Vec::new();
    for file in files {
        let source = SourceAccess::from_file(ctx, file).await?;
        if stored.remove(&source.id) {
            sources.push(source);
        }
    }
    check_sources_exist(ctx, &stored)?;
    sources.extend(owner_access(ctx, &wait_for_owners(ctx, &stored).await?)?);
    Ok(sources)
}

/// Creates a warning without an instruction.
pub fn warning_line(name: &str, message: String) -> CheckLine {
    CheckLine { name: name.to_owned(), state: CheckState::Warning.into(), message, ..Default::default() }
}

/// Converts a worker's result, and appends the database's own error to its message.
pub fn to_check_line(item: CheckItem) -> CheckLine {
    let setting = related_setting(&item).into_iter().map(str::to_owned).collect();
    let state = item.state().into();
    let code = item.error.as_ref().map_or(0, |error| error.code);
    let cause = item.error.as_ref().map(|error| error.raw_cause.clone()).unwrap_or_default();
    // The message of a warning already ends with its cause.
    let has_failed = is_failure(&item);
    let message = match item.error.filter(|error| has_failed && !error.raw_cause.is_empty()) {
        Some(error) => format!("{}: {}", item.message, error.raw_cause),
        None => item.message,
    };
    CheckLine {
        name: item.name,
        state,
        message,
        instruction: item.instruction,
        setting,
        grants: item.grants,
        script: item.script,
        code,
        flag_instruction: item.flag_instruction,
        cause,
        server_error: item.server_error,
        is_consequence: item.is_consequence,
        rejected_sql: item.rejected_sql,
        conversion: item.conversion,
        object: item.object,
    }
}

/// Returns the path of keys to the task setting that the operator would change to fix `item`.
fn related_setting(item: &CheckItem) -> Vec<&str> {
    if let Some(path) = item.rule_path() {
        return path;
    }
    let scope = item.error.as_ref().map(|error| error.scope());
    match item.name.as_str() {
        "task_config" | "deadline" => vec![],
        "target_session" => vec!["target-database", "session"],
        "target_privilege" => vec!["target-database", "user"],
        "meta_position" => vec!["mysql-instances", "meta"],
        "start_time" | "dump_lock" => vec!["task-mode"],
        "online_ddl" => vec!["online-ddl"],
        "table_map" | "rules" | "table_schema" | "table_keys" | "table_engine" | "foreign_keys"
        | "sequences" | "collations" | "added_tables" | "target_columns" | "long_snapshot" => {
            vec!["block-allow-list"]
        }
        name if name.starts_with("target_") || scope == Some(Scope::Downstream) => vec!["target-database"],
        _ => vec!["mysql-instances"],
    }
}
