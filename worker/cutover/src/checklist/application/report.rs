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
    workload::{Origin, Statement, Workload},
};

#[derive(Default)]
pub(super) struct Report {
    pub lines: Vec<Problem>,
    /// The deadline has left statements untried.
    pub has_timed_out: bool,
    /// The programs that already have a failure.
    failed_programs: BTreeSet<String>,
    checked_executions: u64,
    checked_in_programs: usize,
    compared_results: usize,
}

impl Report {
    pub(super) fn add(&mut self, sides: &Sides<'_>, statement: &Statement, verdict: &TrialVerdict) {
        match (verdict, &statement.origin) {
            (TrialVerdict::Unknown | TrialVerdict::NamesHiddenTable(_), _) => {}
            (_, Origin::Executions(count)) => {
                self.checked_executions = self.checked_executions.saturating_add(*count)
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

    pub(super) fn describe_coverage(&self, sides: &Sides<'_>, workload: &Workload) -> Problem {
        let old = &sides.old.server;
        let total = workload.executions;
        let mut message = match self.checked_executions.saturating_mul(100).checked_div(total) {
            Some(percent) => format!("the tried statements cover {percent} % of {total} executions on {old}"),
            None => format!("no statement of the application is known from the performance_schema of {old}"),
        };

        let in_programs = workload
            .statements
            .iter()
            .filter(|statement| !matches!(statement.origin, Origin::Executions(_)))
            .count();
        if in_programs > 0 {
            message += &format!(
                "; tried {} of {in_programs} statements in stored programs",
                self.checked_in_programs
            );
        }
        if self.compared_results > 0 {
            message += &format!("; compared results: {}", self.compared_results);
        }

        if self.has_timed_out {
            return Problem::warning(
                NAME,
                format!("the time ran out: {message}"),
                "Run `dmctl check-queries --timeout 90s`.",
            );
        }
        let advice = if total == 0 {
            "`dmctl check-queries --queries FILE` tries a slow or general query log."
        } else {
            ""
        };
        Problem { advice: advice.into(), ..Problem::passed(NAME, message) }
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
        TrialVerdict::Works | TrialVerdict::HasEqualResult | TrialVerdict::Unknown => return None,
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
