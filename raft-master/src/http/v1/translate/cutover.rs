//! Converts between a cutover's messages and the types of the HTTP API.
use dm_proto::{error::Error, pb};

use crate::http::v1::schema::{
    Cutover, CutoverCheck, CutoverCheckState, CutoverEvent, CutoverPlan, CutoverPosition, CutoverServer,
    CutoverSide, ErrorWithMessage, ForeignWrite, StopWrites, SwitchRequest,
};

/// Converts the options of a switch.
pub(crate) fn cutover_options(request: &SwitchRequest, back: bool) -> pb::CutoverOptions {
    let stop_writes = match request.stop_writes {
        None | Some(StopWrites::Accounts) => pb::StopWrites::Accounts,
        Some(StopWrites::Databases) => pb::StopWrites::Databases,
        Some(StopWrites::Hook) => pb::StopWrites::Hook,
        Some(StopWrites::Manual) => pb::StopWrites::Manual,
    };
    pb::CutoverOptions {
        back,
        reverse: request.reverse.unwrap_or(false),
        admins: request.admins.clone().unwrap_or_default(),
        stop_writes: stop_writes.into(),
        timeout_ms: request.timeout_ms.unwrap_or(0),
        allow: request.allow.clone().unwrap_or_default(),
        force: request.force.unwrap_or(false),
    }
}

/// Converts the response to a check.
pub(crate) fn cutover_plan_json(plan: pb::OperateCutoverResponse) -> CutoverPlan {
    CutoverPlan {
        ready: !plan.checks.iter().any(pb::CutoverCheck::is_blocker),
        checks: plan.checks.into_iter().map(check_json).collect(),
        servers: plan.servers.into_iter().map(server_json).collect(),
        plan_digest: plan.plan_digest,
    }
}

/// Converts the running or the last switch.
pub(crate) fn cutover_json(response: pb::GetCutoverResponse) -> Cutover {
    let cutover = response.cutover.unwrap_or_default();
    let in_charge = match cutover.side_in_charge(response.marks.as_ref()) {
        pb::MarkedSide::MarkedSource => CutoverSide::Source,
        pb::MarkedSide::MarkedTarget => CutoverSide::Target,
        pb::MarkedSide::MarkedUnknown => CutoverSide::Unknown,
    };
    let pb::CutoverMarks { marks, procedure, .. } = response.marks.unwrap_or_default();
    Cutover {
        id: cutover.id,
        stage: cutover.stage().label().to_owned(),
        settled: cutover.stage().is_settled(),
        in_charge,
        marks,
        procedure,
        back: cutover.is_back(),
        stop_writes: match cutover.options.unwrap_or_default().stop_writes() {
            pb::StopWrites::Accounts => StopWrites::Accounts,
            pb::StopWrites::Databases => StopWrites::Databases,
            pb::StopWrites::Hook => StopWrites::Hook,
            pb::StopWrites::Manual => StopWrites::Manual,
        },
        servers: cutover.servers.into_iter().map(server_json).collect(),
        timeline: cutover.timeline.into_iter().map(event_json).collect(),
        pause_ms: cutover.pause_ms,
        failure: cutover.failure.map(error_json),
        error: response.error.map(error_json),
        reverse_tasks: cutover.reverse_tasks,
        foreign_writes: cutover.foreign_writes.into_iter().map(foreign_write_json).collect(),
    }
}

fn check_json(check: pb::CutoverCheck) -> CutoverCheck {
    let state = match check.state() {
        pb::CutoverCheckState::CutoverCheckPassed => CutoverCheckState::Passed,
        pb::CutoverCheckState::CutoverCheckWarning => CutoverCheckState::Warning,
        pb::CutoverCheckState::CutoverCheckBlocker => CutoverCheckState::Blocker,
    };
    let pb::CutoverCheck { name, message, advice, statements, .. } = check;
    CutoverCheck { name, state, message, advice, statements }
}

fn server_json(server: pb::CutoverServer) -> CutoverServer {
    let pb::CutoverServer { source: source_name, address, old_side, accounts, open_sql, position } = server;
    CutoverServer {
        source_name,
        address,
        old_side,
        accounts,
        open_sql,
        position: position.map(position_json),
    }
}

fn position_json(pb::CutoverPosition { file, pos, gtid, .. }: pb::CutoverPosition) -> CutoverPosition {
    CutoverPosition { file, pos, gtid }
}

fn event_json(event: pb::CutoverEvent) -> CutoverEvent {
    CutoverEvent { at_ms: event.at_ms, stage: event.stage().label().to_owned(), text: event.text }
}

fn error_json(error: pb::ProcessError) -> ErrorWithMessage {
    ErrorWithMessage { error_code: error.err_code, error_msg: Error::from(error).to_string() }
}

fn foreign_write_json(write: pb::ForeignWrite) -> ForeignWrite {
    let pb::ForeignWrite { found_at_ms, address, position, tables } = write;
    ForeignWrite { found_at_ms, address, position: position.map(position_json), tables }
}
