//! Checks that the application's SQL works on the new side, by preparing its real statements there
//! (docs/reference/application.md).
//!
//! `workload` collects the statements, with the help of `digest` and `program`. `trial` judges each in two `session`s,
//! and looks up its `routines`. `report` describes the verdicts, and `coverage` what was not tried. `differences` covers
//! what no trial shows.
mod coverage;
mod differences;
mod digest;
mod program;
mod report;
mod routines;
mod session;
mod sides;
mod text;
mod trial;
mod workload;

pub(super) use sides::Sides;
pub(super) use workload::grant_digests;

use std::{cmp::Reverse, time::Duration};

use dm_proto::{cutover::MAX_QUERY_CHECK_TIME, pb::QueryCheck};
use dm_worker_db::{failure::Failure, problem::Problem};
use dm_worker_objects::{MigratedObject, ObjectKind};
use tokio::time::Instant;

use self::{
    report::Report,
    session::TrialSession,
    trial::{Trial, TrialVerdict},
    workload::{Origin, Statement, StatementSource, Workload},
};
use crate::{checklist::result::Occasion, topology::TARGET};

/// After this time, a checklist tries only the statements of stored programs, and compares no more query plans.
const CHECKLIST_TIME: Duration = Duration::from_secs(10);
const MAX_CHECKLIST_LINES: usize = 10;
/// Each statement is sent in hexadecimal, and can have 64 KiB.
const STATEMENTS_PER_REQUEST: usize = 24;
const MAX_LINES: usize = 200;

/// Returns the lines for one subtask, of which the task has `subtasks`. `request` has the options of `check-queries`.
pub(super) async fn check_application(
    sides: &Sides<'_>,
    objects: &[MigratedObject],
    occasion: Occasion,
    request: Option<&QueryCheck>,
    subtasks: u32,
) -> Result<Vec<Problem>, Failure> {
    // The dry run has shown the warnings, so a switch needs only the blockers. Only triggers can cause those.
    let is_switch = occasion == Occasion::Switch;
    let mut workload = Workload::default();
    for object in objects {
        if !is_switch || object.wanted.key.kind == ObjectKind::Trigger {
            workload.add_program(object);
        }
    }
    if is_switch && workload.statements.is_empty() {
        return Ok(Vec::new());
    }

    let mut trial = Trial {
        old: TrialSession::open(&sides.old.server).await?,
        new: TrialSession::open(&sides.new.server).await?,
        compares_results: request.is_some_and(|request| request.compare_results),
    };

    let mut general = Vec::new();
    if !is_switch {
        general = add_application_statements(sides, &trial, request, &mut workload).await?;
    }

    // The most important statements come first, in case the time runs out.
    workload.statements.sort_by_key(|statement| match statement.origin {
        Origin::Trigger(_) => (0, Reverse(0)),
        Origin::Executions(count) => (1, Reverse(count)),
        Origin::Program(_) => (2, Reverse(0)),
    });

    let time = match request {
        Some(request) if request.timeout_ms > 0 => Duration::from_millis(request.timeout_ms),
        _ => CHECKLIST_TIME,
    };
    let deadline = Instant::now() + time.min(MAX_QUERY_CHECK_TIME) / subtasks;
    let mut report = try_statements(sides, &mut trial, &workload, occasion, request, deadline).await?;
    trial.old.close().await?;
    trial.new.close().await?;

    report.abbreviate(if request.is_some() { MAX_LINES } else { MAX_CHECKLIST_LINES });
    match occasion {
        Occasion::BeforeCopy => general.extend(coverage::predict_coverage(sides, &workload)),
        Occasion::DryRun => general.extend(coverage::describe_coverage(sides, &workload, &report, request)),
        Occasion::Switch => {}
    }
    Ok([report.lines, general].concat())
}

/// Adds the statements of the query log, or else those of the old side's digests, to `workload`. Returns the lines
/// that concern no single statement.
async fn add_application_statements(
    sides: &Sides<'_>,
    trial: &Trial,
    request: Option<&QueryCheck>,
    workload: &mut Workload,
) -> Result<Vec<Problem>, Failure> {
    let mut lines = Vec::new();
    match request.filter(|request| !request.statements.is_empty()) {
        // The digests would count the log's executions a second time, so they are not read.
        Some(log) => {
            workload.source = StatementSource::QueryLog;
            workload.executions = log.omitted_executions;
            for logged in &log.statements {
                workload.add_logged(sides, logged)?;
            }
        }
        None => workload.add_digests(sides, &trial.old).await?,
    }
    lines.extend(Box::pin(differences::find_differences(sides, trial)).await?);

    // The way back leads to a source on which the application has already worked, so reserved words are no concern.
    let is_way_back = sides.channel.from == TARGET && request.is_none();
    if trial.old.info.product_name() != trial.new.info.product_name() && !is_way_back {
        let names = &differences::read_names(sides, trial).await? | &workload.names;
        lines.extend(differences::find_reserved_words(trial, names).await?);
    }
    Ok(lines)
}

/// Judges the statements in their order. After the `deadline`, only those of stored programs may still be tried.
async fn try_statements(
    sides: &Sides<'_>,
    trial: &mut Trial,
    workload: &Workload,
    occasion: Occasion,
    request: Option<&QueryCheck>,
    deadline: Instant,
) -> Result<Report, Failure> {
    let mut report = Report::default();
    for batch in workload.statements.chunks(STATEMENTS_PER_REQUEST) {
        // The triggers decide whether the switch is blocked, so no deadline applies to them.
        let is_due = |statement: &Statement| {
            Instant::now() < deadline
                || match statement.origin {
                    Origin::Trigger(_) => true,
                    Origin::Program(_) => request.is_none(),
                    Origin::Executions(_) => false,
                }
        };
        let due = Vec::from_iter(batch.iter().filter(|statement| is_due(statement)));
        report.has_timed_out |= due.len() < batch.len();

        if occasion == Occasion::BeforeCopy {
            for statement in due {
                let verdict = Box::pin(trial.judge_before_copy(sides, statement)).await?;
                report.add(sides, statement, &verdict);
            }
            continue;
        }

        let texts = Vec::from_iter(due.iter().map(|statement| &statement.new));
        let errors = trial.new.prepare_each(&texts).await?;
        for (statement, error) in due.into_iter().zip(errors) {
            let verdict = match error {
                Some(error) => Box::pin(trial.judge_error(sides, statement, &error)).await?,
                None if let Some(verdict) = Box::pin(trial.judge_procedure(sides, statement)).await? => {
                    verdict
                }
                None if occasion != Occasion::Switch && Instant::now() < deadline => {
                    Box::pin(trial.judge_prepared(statement)).await?
                }
                None if is_due(statement) => TrialVerdict::Works,
                None => {
                    report.has_timed_out = true;
                    continue;
                }
            };
            report.add(sides, statement, &verdict);
        }
    }
    Ok(report)
}
