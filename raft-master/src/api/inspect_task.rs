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

use super::{
    check::is_failure,
    tables,
    tasks::{check_sources_exist, check_start_time, pre_check, stored_config, wait_for_owners},
};
use crate::{context::LeaderContext, handler_error::HandlerError};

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
    let config = TaskConfig::parse(&file)?;
    let sources: BTreeSet<String> = config.sources().map(str::to_owned).collect();
    check_sources_exist(&ctx, &sources)?;
    check_start_time(&config, &request.start_time)?;
    let owners = wait_for_owners(&ctx, &sources).await?;
    let items = pre_check(&ctx, &name, &file, (request.remove_meta, &request.start_time), &owners).await?;
    let mut response = InspectTaskResponse { result: !items.iter().any(is_failure), ..Default::default() };
    response.lines = items.into_iter().map(to_check_line).collect();
    response.lines.extend(config.warnings.into_iter().map(|text| warning_line("task_config", text)));
    let listed = join_all(sources.iter().map(|id| tables::fetch_tables(&ctx, file.clone(), id))).await;
    for (source, listed) in sources.iter().zip(listed) {
        match listed.and_then(|(_, listed)| listed.error.map_or(Ok(listed.tables), |error| Err(error.into())))
        {
            Ok(tables) => {
                let room = MAX_TABLES - response.tables.len();
                response.tables_left_out += tables.len().saturating_sub(room) as u64;
                response.tables.extend(tables.into_iter().take(room).map(|t| TableRoute {
                    source: source.clone(),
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

fn warning_line(name: &str, message: String) -> CheckLine {
    CheckLine { name: name.to_owned(), state: CheckState::Warning.into(), message, ..Default::default() }
}

fn to_check_line(item: CheckItem) -> CheckLine {
    let setting = related_setting(&item).into_iter().map(str::to_owned).collect();
    let state = item.state().into();
    let message = match item.error.filter(|error| !error.raw_cause.is_empty()) {
        Some(error) => format!("{}: {}", item.message, error.raw_cause),
        None => item.message,
    };
    CheckLine { name: item.name, state, message, instruction: item.instruction, setting }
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
        | "sequences" | "collations" | "added_tables" | "target_columns" => vec!["block-allow-list"],
        name if name.starts_with("target_") || scope == Some(Scope::Downstream) => vec!["target-database"],
        _ => vec!["mysql-instances"],
    }
}
