//! The JSON document of a cutover. Unlike in DM's responses, times and positions are numbers.

use super::{CutoverReport, check_state_name, side_name};
use crate::failure::Failure;
use crate::jsonpb::format_struct;
use crate::terminal::escape_controls_in_json;
use dm_proto::pb::{
    CutoverCheck, CutoverEvent, CutoverPosition, CutoverServer, ForeignWrite, MarkedSide, ProcessError,
};
use serde_json::{Value, json};

/// Formats `report`. `result` is false if the command has failed, and `message` then holds the error.
pub(crate) fn format_report(report: &CutoverReport, result: bool, message: &str) -> Result<String, Failure> {
    let known = report.cutover.as_ref();
    let mut cutover = known.cloned().unwrap_or_default();
    if let Some(servers) = &report.planned_servers {
        // The outcome of an earlier switch must not pass for the outcome of this command.
        cutover.timeline.clear();
        cutover.pause_ms = None;
        cutover.failure = None;
        cutover.servers.clone_from(servers);
    }
    let side = known.map(|cutover| cutover.side_in_charge(report.marks.as_ref()));
    let side = side.filter(|side| *side != MarkedSide::MarkedUnknown);

    let mut document = json!({
        "result": result,
        "msg": message,
        "task": report.task,
        "stage": known.map(|cutover| cutover.stage().label()),
        "inCharge": side.map(|side| side_name(side == MarkedSide::MarkedTarget)),
        "checks": report.checks.iter().map(check_json).collect::<Value>(),
        "servers": cutover.servers.iter().map(server_json).collect::<Value>(),
        "timeline": cutover.timeline.iter().map(event_json).collect::<Value>(),
        "pauseMs": cutover.pause_ms,
        "failure": cutover.failure.as_ref().map(error_json),
        "error": report.error.as_ref().map(error_json),
        "reverseTasks": cutover.reverse_tasks,
        "foreignWrites": cutover.foreign_writes.iter().map(foreign_write_json).collect::<Value>(),
    });
    if let Some(marks) = &report.marks {
        document["marks"] = json!(marks.marks);
        document["procedure"] = json!(marks.procedure);
    }
    Ok(escape_controls_in_json(&format_struct(&document)?))
}

/// Formats the result of `check-queries`.
pub(crate) fn format_checks(checks: &[CutoverCheck], result: bool) -> Result<String, Failure> {
    let document =
        json!({"result": result, "msg": "", "checks": checks.iter().map(check_json).collect::<Value>()});
    Ok(escape_controls_in_json(&format_struct(&document)?))
}

fn check_json(check: &CutoverCheck) -> Value {
    json!({
        "name": check.name,
        "state": check_state_name(check.state()),
        "message": check.message,
        "advice": check.advice,
        "statements": check.statements,
        "consequence": check.is_consequence,
    })
}

fn server_json(server: &CutoverServer) -> Value {
    json!({
        "source": server.source,
        "address": server.address,
        "oldSide": server.old_side,
        "accounts": server.accounts,
        "openSql": server.open_sql,
        "position": server.position.as_ref().map(position_json),
    })
}

fn position_json(position: &CutoverPosition) -> Value {
    json!({ "file": position.file, "pos": position.pos, "gtid": position.gtid })
}

fn event_json(event: &CutoverEvent) -> Value {
    json!({ "atMs": event.at_ms, "stage": event.stage().label(), "text": event.text })
}

fn error_json(error: &ProcessError) -> Value {
    json!({
        "code": error.err_code,
        "message": error.message,
        "cause": error.raw_cause,
        "workaround": error.workaround,
    })
}

fn foreign_write_json(write: &ForeignWrite) -> Value {
    json!({
        "foundAtMs": write.found_at_ms,
        "address": write.address,
        "position": write.position.as_ref().map(position_json),
        "tables": write.tables,
    })
}
