//! Converts the results of checks, findings and switches to their form in a report, which has no row values.
use dm_proto::{
    CheckState, FindingKind,
    error::{Code, with_task},
    pb::{Cutover, CutoverCheck, CutoverCheckState, Finding, ProcessError, ReportedChecks, Severity},
    worker::CheckItem,
};

use super::server_text::{without_quoted_values, without_server_errors};
use crate::{api::checks::check_lines::to_check_line, node::now_ms};

/// The informational item of a pre-check that lists what the task's `transform` changes in each table.
const TRANSFORM_PLAN_ITEM: &str = "transform_plan";
/// The checklist's lines that repeat the task's findings, with their causes.
const ERRORS_CHECK: &str = "errors";

/// Returns the warnings and the failures of a pre-check, and what it has said about the task's `transform`.
pub(super) fn from_pre_check(items: &[CheckItem]) -> ReportedChecks {
    let mut checks = ReportedChecks { at_ms: now_ms(), ..ReportedChecks::default() };
    for item in items {
        if item.name == TRANSFORM_PLAN_ITEM {
            checks.changes.extend(item.message.lines().map(|line| line.trim().to_owned()));
        }
        let state = match item.state() {
            CheckState::Success if !item.is_consequence => continue,
            CheckState::Success => CutoverCheckState::CutoverCheckPassed,
            CheckState::Warning => CutoverCheckState::CutoverCheckWarning,
            CheckState::Failure => CutoverCheckState::CutoverCheckBlocker,
        };

        let line = to_check_line(item.clone());
        let scripts = line.grants.into_iter().chain(line.script).map(|entry| entry.statement);
        let line = CutoverCheck {
            name: line.name,
            state: state.into(),
            message: without_quoted_values(&line.message),
            advice: line.instruction,
            statements: scripts.chain(line.conversion).collect(),
            is_consequence: line.is_consequence,
            ..CutoverCheck::default()
        };
        // All sources report the same results for the target.
        if !checks.lines.contains(&line) {
            checks.lines.push(line);
        }
    }
    checks
}

/// Returns the lines of a switch's checklist, except those that [`from_findings`] covers.
pub(super) fn from_checklist(lines: &[CutoverCheck]) -> ReportedChecks {
    let lines = lines.iter().filter(|line| line.name != ERRORS_CHECK);
    let lines =
        lines.map(|line| CutoverCheck { message: without_quoted_values(&line.message), ..line.clone() });
    ReportedChecks { at_ms: now_ms(), lines: lines.collect(), ..ReportedChecks::default() }
}

/// Returns the findings that need attention.
pub(super) fn from_findings<'a>(task: &str, findings: impl Iterator<Item = &'a Finding>) -> ReportedChecks {
    let problems = findings.filter(|finding| finding.severity() != Severity::Notice);
    let lines = problems.map(|finding| finding_line(task, finding)).collect();
    ReportedChecks { at_ms: now_ms(), lines, ..ReportedChecks::default() }
}

fn finding_line(task: &str, finding: &Finding) -> CutoverCheck {
    let mut parts = vec![finding.summary.clone()];
    let advice = match finding.kind() {
        // These causes name tables and objects in their first line. The further lines come from a server.
        Some(FindingKind::TaskFinding | FindingKind::RowsMissed | FindingKind::ForeignWrite) => {
            parts.extend(finding.cause.lines().next().map(without_server_errors));
            finding.advice.clone()
        }
        // The message and the advice of a failure can quote the statement or the key of a row.
        _ if finding.code != 0 => {
            let meaning = Code::from_number(finding.code).map_or("", |code| code.entry().meaning);
            parts.push(format!("error {}. {meaning}", finding.code));
            with_task("`dmctl query-status` shows the complete error.", task)
        }
        _ => finding.advice.clone(),
    };

    let mut message = parts.join(": ");
    if !finding.place.is_empty() {
        message += &format!(" (binlog position {})", finding.place);
    }
    match finding.severity() {
        Severity::Critical => CutoverCheck::blocker(&finding.kind, message, advice),
        _ => CutoverCheck::warning(&finding.kind, message, advice),
    }
}

/// Returns the record of a switch without the output of servers and hooks.
pub(super) fn from_cutover(mut cutover: Cutover) -> Cutover {
    cutover.failure = cutover.failure.map(|failure| ProcessError {
        err_code: failure.err_code,
        message: without_server_errors(&failure.message),
        ..ProcessError::default()
    });
    for event in &mut cutover.timeline {
        event.text = without_server_errors(&event.text);
    }
    cutover
}
