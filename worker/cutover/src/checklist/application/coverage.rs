//! Says how much of the application's SQL was tried. A check that has tried nothing must not pass for one that has found
//! nothing.
use dm_proto::{advice::Advice, cutover::APPLICATION_CHECK as NAME, pb::QueryCheck};
use dm_worker_check::describe_unknown_statements;
use dm_worker_db::problem::{Impact, Problem};

use super::{
    report::Report,
    sides::Sides,
    workload::{Origin, Statement, StatementSource, Workload},
};
use crate::topology::TARGET;

/// Returns the warning before the copy, if none of the application's statements is known.
pub(super) fn predict_coverage(sides: &Sides<'_>, workload: &Workload) -> Option<Problem> {
    // An account that sees no database yet cannot select its digests, so an empty result means nothing.
    let is_blind = sides.old.schemas.is_empty() && matches!(workload.source, StatementSource::Digests);
    if is_blind || workload.statements.iter().any(Statement::is_application_work) {
        return None;
    }
    Some(with_remedy(sides, workload, describe_unknown_statements(&untried_reason(sides, workload))))
}

/// Returns the lines about what the trials have covered. `request` has the options of `check-queries`.
pub(super) fn describe_coverage(
    sides: &Sides<'_>,
    workload: &Workload,
    report: &Report,
    request: Option<&QueryCheck>,
) -> Vec<Problem> {
    let in_programs = workload
        .statements
        .iter()
        .filter(|statement| !matches!(statement.origin, Origin::Executions(_)))
        .count();

    let mut parts = Vec::new();
    let total = workload.executions;
    if let Some(percent) = report.checked_executions.saturating_mul(100).checked_div(total) {
        parts.push(format!(
            "the tried statements cover {percent} % of {total} executions on {}",
            sides.old.server
        ));
    }
    if in_programs > 0 {
        parts.push(format!(
            "tried {} of {in_programs} statements in stored programs",
            report.checked_in_programs
        ));
    }
    if report.compared_results > 0 {
        parts.push(format!("compared results: {}", report.compared_results));
    }
    let summary = parts.join("; ");

    let mut lines = Vec::new();
    if report.has_timed_out {
        let advice = "Run `dmctl check-queries --timeout 90s`.";
        lines.push(Problem::warning(NAME, format!("the time ran out: {summary}"), advice));
    } else if !summary.is_empty() {
        lines.push(Problem::passed(NAME, summary));
    }

    let notice = |message: String, advice: &str| {
        // `check-queries` exits with 1 for a warning, so it receives a note, which dmctl prints as a warning. The way
        // back leads to a server on which the application has worked, so a note is enough there.
        let is_note = request.is_some() || sides.channel.from == TARGET;
        let impact = if is_note { Impact::None } else { Impact::Warning };
        Problem { impact, ..Problem::warning(NAME, message, advice) }.shown_before_switch()
    };

    if !report.has_tried_application {
        let message =
            format!("no statement of the application was tried: {}", untried_reason(sides, workload));
        let advice = match workload.source {
            StatementSource::QueryLog => "Record the log while the application works.",
            _ => "Try a slow or general query log with `dmctl check-queries --queries FILE`.",
        };
        lines.push(with_remedy(sides, workload, notice(message, advice)));
    } else if request.is_some_and(|request| request.compare_results) && report.compared_results == 0 {
        let message =
            "no result was compared, because no repeatable SELECT is known with its literals".to_owned();
        lines.push(notice(message, "Add a query log that has such statements with `--queries FILE`."));
    }
    if in_programs > 0 && report.checked_in_programs == 0 {
        let message = format!("no statement of the stored programs could be tried on {}", sides.new.server);
        lines.push(notice(message, "Test the triggers and routines there."));
    }
    lines
}

fn untried_reason(sides: &Sides<'_>, workload: &Workload) -> String {
    let old = &sides.old_name;
    match workload.source {
        _ if workload.statements.iter().any(Statement::is_application_work) => {
            "they fail on both sides, the task's accounts may not run them, or the time ran out".to_owned()
        }
        StatementSource::Digests => format!("the performance_schema of {old} has recorded none"),
        StatementSource::DisabledDigests => format!("performance_schema is OFF on {old}"),
        StatementSource::HiddenDigests { .. } => {
            format!("account {} cannot read them on {old}", sides.old.account)
        }
        StatementSource::QueryLog => "the log has none for the migrated databases".to_owned(),
    }
}

/// Replaces the advice about a query log if a GRANT is all that is missing.
fn with_remedy(sides: &Sides<'_>, workload: &Workload, line: Problem) -> Problem {
    let StatementSource::HiddenDigests { grant } = &workload.source else { return line };
    let server = &sides.old.server;
    let advice = Advice::pointing_to_sql(format!("Run this SQL on {server}."));
    Problem { impact: Impact::Warning, advice, ..line }.with_grants(server.scope(), [grant.clone()])
}
