//! The pre-check for the task editor. It links each result to a setting, and lists the target of each table.
use std::{cmp::Reverse, collections::BTreeSet};

use dm_proto::{
    CheckState,
    config::{TaskConfig, restore_secrets},
    pb::{InspectTaskRequest, InspectTaskResponse, TableRoute},
    worker::CheckItem,
};
use futures::future::join_all;

use super::common::{check_sources_exist, check_start_time, stored_config};
use crate::{
    api::{
        checks::{
            check_lines::{to_check_line, warning_line},
            pre_check::{StartOptions, pre_check_on},
        },
        cutover::preview_switch,
        workers::{
            check::is_failure,
            credentials::choose_workers_for_task,
            owner::wait_for_owners,
            source_access::{SourceAccess, owner_access},
            tables,
        },
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// The number of tables that a response lists. Further tables are only counted.
const MAX_TABLES: usize = 10_000;

/// Runs the pre-check of a task file. Returns the results, failures first, and the table mapping.
pub(crate) async fn handle(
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
    let start = StartOptions { remove_meta: request.remove_meta, start_time: &request.start_time };
    let mut items = pre_check_on(&ctx, &name, &file, start, &sources).await?;
    if let Some(options) = &request.cutover {
        let preview = preview_switch(&ctx, &name, &file, &sources, options).await;
        add_switch_preview(&mut items, preview);
    }
    // The SQL of a rejected definition can hold secrets, so only admins see it. Only a request with source files is
    // certain to come from an admin.
    if request.source_files.is_empty() {
        for item in &mut items {
            item.rejected_sql.clear();
        }
    }

    let mut response = InspectTaskResponse { result: !items.iter().any(is_failure), ..Default::default() };
    response.lines = items.into_iter().map(to_check_line).collect();
    response.lines.extend(config.warnings.into_iter().map(|text| warning_line("task_config", text)));
    add_table_routes(&ctx, &sources, &file, &mut response).await;

    // All sources report the same results for the target, so duplicates are removed.
    let mut seen = BTreeSet::new();
    response.lines.retain(|line| seen.insert((line.name.clone(), line.state.clone(), line.message.clone())));
    response.lines.sort_by_key(|line| Reverse(line.state()));
    Ok(response)
}

/// Adds the results of a cutover's checklist to the `items` of the pre-check, without reporting a problem twice.
fn add_switch_preview(items: &mut Vec<CheckItem>, mut preview: Vec<CheckItem>) {
    // The checklist repeats some rejections of the pre-check, but without their definitions. The pre-check's items are
    // kept in that case.
    preview.retain(|line| {
        !items.iter().any(|item| !item.rejected_sql.is_empty() && item.message == line.message)
    });
    // Only the checklist knows whether a problem with an object blocks this switch, so its line replaces the
    // pre-check's warning.
    items.retain(|item| {
        item.state() != CheckState::Warning || preview.iter().all(|line| line.message != item.message)
    });
    items.extend(preview);
}

/// Adds the tables that the task `file` migrates. A source whose tables cannot be listed gets a warning.
async fn add_table_routes(
    ctx: &LeaderContext,
    sources: &[SourceAccess],
    file: &str,
    response: &mut InspectTaskResponse,
) {
    let requests = sources.iter().map(|source| tables::list_on_worker(ctx, source, file.to_owned()));
    let listings = join_all(requests).await;

    for (source, listing) in sources.iter().zip(listings) {
        let tables = listing.and_then(|listing| match listing.error {
            Some(error) => Err(error.into()),
            None => Ok(listing.tables),
        });
        match tables {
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
    choose_workers_for_task(ctx, config, &mut sources)?;
    Ok(sources)
}
