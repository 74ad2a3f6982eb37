//! Turns the verdicts into lines of the checklist, and counts how much of the workload they cover.
use std::collections::BTreeSet;

use dm_dial::error_number::ER_PARSE_ERROR;
use dm_proto::{advice::Advice, cutover::APPLICATION_CHECK as NAME};
use dm_schema::quote_identifier;
use dm_worker_db::problem::{Impact, Problem};

use super::{
    sides::Sides,
    text::redact,
    trial::TrialVerdict,
    workload::{Origin, Statement},
};

#[derive(Default)]
pub(super) struct Report {
    pub lines: Vec<Problem>,
    /// The deadline has left statements untried.
    pub has_timed_out: bool,
    /// The programs that already have a failure.
    failed_programs: BTreeSet<String>,
    /// One of the checked executions has worked with the application's data.
    pub has_tried_application: bool,
    pub checked_executions: u64,
    pub checked_in_programs: usize,
    pub compared_results: usize,
}

impl Report {
    pub(super) fn add(&mut self, sides: &Sides<'_>, statement: &Statement, verdict: &TrialVerdict) {
        match (verdict, &statement.origin) {
            (
                TrialVerdict::Unknown
                | TrialVerdict::NamesHiddenTable(_)
                | TrialVerdict::CallsHiddenRoutine(_),
                _,
            )
            | (TrialVerdict::Stale, Origin::Executions(_)) => {}
            (_, Origin::Executions(count)) => {
                self.checked_executions = self.checked_executions.saturating_add(*count);
                self.has_tried_application |= statement.is_application_work();
            }
            _ => self.checked_in_programs += 1,
        }
        if matches!(
            verdict,
            TrialVerdict::HasEqualResult | TrialVerdict::HasOtherResult(..) | TrialVerdict::HasOtherOrder
        ) {
            self.compared_results += 1;
        }

        let Some(mut line) = describe(sides, statement, verdict) else { return };
        if matches!(verdict, TrialVerdict::Fails(..) | TrialVerdict::NamesHiddenTable(_))
            && let Origin::Trigger(name) | Origin::Program(name) = &statement.origin
        {
            // One failure for each program is enough, unless a further one names a missing privilege.
            if line.grants.is_empty() && !self.failed_programs.insert(name.clone()) {
                return;
            }
            // A failing trigger would make the application's own statement fail, so it blocks the switch. The exception
            // is a trigger that the new side cannot even create, if the operator accepts a switch without it.
            let is_omitted =
                sides.omits_rejected_objects && matches!(verdict, TrialVerdict::Fails(ER_PARSE_ERROR, _));
            if matches!(statement.origin, Origin::Trigger(_)) && !is_omitted {
                line.impact = Impact::Blocker;
            }
        }
        self.lines.push(line);
    }

    /// Keeps the first `limit` lines, and counts the others.
    pub(super) fn abbreviate(&mut self, limit: usize) {
        self.lines.sort_by_key(|line| !line.is_blocker());
        if self.lines.len() > limit {
            let message = format!("further statements with problems: {}", self.lines.len() - limit);
            self.lines.truncate(limit);
            self.lines.push(Problem::warning(NAME, message, "`dmctl check-queries` lists up to 200."));
        }
    }
}

/// Returns the warning about a verdict, or `None` if there is nothing to report.
fn describe(sides: &Sides<'_>, statement: &Statement, verdict: &TrialVerdict) -> Option<Problem> {
    let old = &sides.old.server;
    let new = &sides.new.server;
    let (subject, place) = match &statement.origin {
        Origin::Trigger(name) | Origin::Program(name) => (name.clone(), format!("on {old}")),
        Origin::Executions(1) => ("a statement that ran once".to_owned(), "in the application".to_owned()),
        Origin::Executions(count) => {
            (format!("a statement that ran {count} times"), "in the application".to_owned())
        }
    };
    let warn = |predicate: String, advice: Advice| {
        Problem::warning(NAME, format!("{subject} {predicate}: {}", redact(&statement.tokens())), advice)
    };

    Some(match verdict {
        TrialVerdict::Works | TrialVerdict::HasEqualResult | TrialVerdict::Unknown | TrialVerdict::Stale => {
            return None;
        }
        TrialVerdict::Fails(_, error) => warn(
            format!("fails on {new} ({error})"),
            format!("Change it {place}, or provide what it needs on {new}.").into(),
        ),
        TrialVerdict::LosesIndex(table) => warn(
            format!("uses an index of {} only on {old}", quote_identifier(table)),
            "Compare the output of EXPLAIN on both servers.".into(),
        ),
        TrialVerdict::HasOtherResult(before, after) => warn(
            format!("returns other rows on {new} ({after}, against {before})"),
            "If the task does not lag, run it on both servers and compare the rows.".into(),
        ),
        TrialVerdict::HasOtherOrder => warn(
            format!("returns its rows in another order on {new}"),
            "If the application relies on the order of GROUP BY, add ORDER BY.".into(),
        ),
        TrialVerdict::CallsHiddenRoutine(routine) if dm_schema::is_system_schema(&routine.schema) => {
            return None;
        }
        TrialVerdict::CallsHiddenRoutine(routine) => warn(
            format!("calls {routine}, which is missing on {new} or hidden from the task's account"),
            "Check that the routine exists there.".into(),
        ),
        TrialVerdict::NamesHiddenTable(table) if dm_schema::is_system_schema(&table.schema) => return None,
        TrialVerdict::NamesHiddenTable(table) => {
            let grant = sides.new.info.grants.grant_on_schema(&["SELECT"], &table.schema);
            let predicate =
                format!("uses {table}, which is missing on {new} or hidden from the task's account");
            warn(
                predicate,
                Advice::from(format!("Migrate or create the table, and run this SQL on {new}."))
                    .or_with_script(format!("Migrate or create the table, and run the script on {new}.")),
            )
            .with_grants(new.scope(), [grant])
        }
    })
}
