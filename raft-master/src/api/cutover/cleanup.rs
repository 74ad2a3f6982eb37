//! The SQL that remains for the operator after `--finish`.

use dm_proto::{
    config::TaskConfig,
    cutover::CLEANUP_CHECK,
    error::Error,
    pb::{CutoverCheck, CutoverServer, CutoverStage, OperateCutoverResponse},
};
use dm_schema::{TableName, quote_string};
use dm_state::Cutover;

use super::{
    reopening::{request_scripts, script_line},
    workers::request_check,
};
use crate::{api::report::remember_cleanup, context::LeaderContext};

/// Returns the lines "cleanup". A `forced` end must work without a worker and without a database.
pub(crate) async fn check_finish(
    ctx: &LeaderContext,
    task: &str,
    forced: bool,
) -> Result<OperateCutoverResponse, Error> {
    let cutover = ctx.state(|state| state.cutovers.get(task).cloned());
    // If the servers have not confirmed a restored record, its SQL may unlock the wrong accounts, so none is listed.
    let is_held = ctx.state(|state| state.has_held_cutover(task));
    let checks = match cutover {
        Some(cutover) if cutover.stage() != CutoverStage::CutoverFinished && !is_held => {
            list_cleanup(ctx, &cutover, forced).await?
        }
        _ => Vec::new(),
    };
    Ok(OperateCutoverResponse { result: true, checks, ..Default::default() })
}

/// Returns the lines "cleanup", and records them for the task's report.
async fn list_cleanup(
    ctx: &LeaderContext,
    cutover: &Cutover,
    forced: bool,
) -> Result<Vec<CutoverCheck>, Error> {
    let task = &cutover.status.task;
    if forced {
        // The body of a trigger can contain a secret, so the report gets the queries that list the triggers instead.
        remember_cleanup(ctx, task, &describe_leftovers(ctx, cutover, &[])?);
        return describe_leftovers(ctx, cutover, &request_scripts(ctx, cutover).await);
    }

    let mut checks = request_check(ctx, cutover, |request| request.for_finish = true).await?.checks;
    // A worker of an earlier version responds with the whole checklist, so the other lines are removed.
    checks.retain(|check| check.name == CLEANUP_CHECK);
    if !checks.is_empty() {
        remember_cleanup(ctx, task, &checks);
    }
    Ok(checks)
}

/// Explains how to reopen the accounts and restore the triggers. A forced end changes no server, so the operator has to
/// do both. `scripted` are the servers for which a worker has returned all the SQL.
fn describe_leftovers(
    ctx: &LeaderContext,
    cutover: &Cutover,
    scripted: &[CutoverServer],
) -> Result<Vec<CutoverCheck>, Error> {
    let status = &cutover.status;
    let Some(file) = cutover.task_configs.values().next() else { return Ok(Vec::new()) };
    let config = TaskConfig::parse(&ctx.open_config(file)?)?;
    let meta_schema = config.subtasks.first().map_or("", |subtask| &subtask.meta_schema);
    let saved = TableName::new(meta_schema, format!("{}_triggers", status.task));

    let mut lines = Vec::from_iter(scripted.iter().filter_map(script_line));
    for server in
        status.servers.iter().filter(|server| scripted.iter().all(|other| other.source != server.source))
    {
        let address = &server.address;
        let is_idle = server.source.is_empty() != status.target_in_charge();
        if is_idle && !status.reverse_tasks.is_empty() {
            let message = format!(
                "If {address} had triggers, this query prints the script that restores them. Run it with `mysql -Nr` there:"
            );
            lines.push(
                CutoverCheck::passed(CLEANUP_CHECK, message)
                    .with_statements([restore_triggers_sql(&saved, server)]),
            );
        }

        // `pause_ms` is set once the side in charge is open. Without it, that side may still need to be reopened.
        if (is_idle || status.pause_ms.is_none()) && !server.open_sql.is_empty() {
            let caveat =
                if is_idle { "Its writes would not reach the other side" } else { "It is in charge" };
            let message = format!("This SQL reopens {address} with its accounts and events. {caveat}:");
            lines.push(CutoverCheck::passed(CLEANUP_CHECK, message).with_statements(server.open_sql.clone()));
        }
    }
    Ok(lines)
}

/// Returns a query that turns the worker's records of the removed triggers into CREATE TRIGGER statements.
fn restore_triggers_sql(saved: &TableName, server: &CutoverServer) -> String {
    let text = |path: &str| format!("JSON_UNQUOTE(JSON_EXTRACT(definition, '$.definition.{path}'))");
    let name = |path: &str| format!("REPLACE({}, '`', '``')", text(path));
    let parts = [
        ("DELIMITER ;;\\nUSE `", name("key.name.schema")),
        ("`;;\\nSET NAMES utf8mb4, sql_mode = ''", text("settings.sql_mode")),
        ("'', collation_connection = ''", text("settings.collation")),
        ("'';;\\nCREATE DEFINER = `", name("definer.user")),
        ("`@`", name("definer.host")),
        ("` TRIGGER `", name("key.name.table")),
        ("` ", text("firing.action")),
        (" ON `", name("firing.table")),
        ("` ", text("body")),
    ];
    let rows = format!("FROM {saved} WHERE source_id = {}", quote_string(&server.source));
    format!(
        "SELECT CAST(CONCAT({}, '\\n;;') AS BINARY) {rows} AND switch_id = (SELECT MAX(switch_id) {rows}) ORDER BY ordinal",
        parts.map(|(literal, value)| format!("'{literal}', {value}")).join(", ")
    )
}
