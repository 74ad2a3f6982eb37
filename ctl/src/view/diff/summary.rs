//! Renders the conclusion of a diff and the commands that can follow it.

use crate::diff::{DiffReport, percent_read, waiting_reason};
use crate::terminal::{Line, Screen, Tone, format_age, format_count, pluralise};
use crate::view::blocks::paragraph;
use dm_proto::pb::{DiffMode, DiffStage};
use std::time::UNIX_EPOCH;

/// The age of an older result is shown, so that it is not mistaken for the current state.
const OLD_RESULT_MS: u64 = 120_000;

pub(super) fn render_summary(report: &DiffReport, screen: &Screen) -> Vec<Line> {
    let waits = report.response.sources.iter().filter_map(waiting_reason).map(|text| (Tone::Warning, text));
    let limits = limitations(report).into_iter().map(|text| (Tone::Plain, text));
    let sentences = [headline(report)].into_iter().chain(waits).chain(counts(report)).chain(limits);
    sentences.flat_map(|(tone, text)| paragraph(tone, &text, screen)).collect()
}

fn headline(report: &DiffReport) -> (Tone, String) {
    let response = &report.response;
    let task = &report.scope.task;
    let rows = report.totals().rows;
    let mut size =
        format!("{} in {}", pluralise(rows as usize, "row"), pluralise(response.tables.len(), "table"));
    if let objects @ 1.. = report.object_totals().all {
        size.push_str(&format!(", and {}", pluralise(objects as usize, "other object")));
    }

    match response.stage() {
        DiffStage::DiffNone => (Tone::Warning, format!("No diff has been started for task {task}.")),
        DiffStage::DiffRunning => {
            let percent = percent_read(rows, response.sources.iter().map(|s| s.estimated_rows).sum());
            (Tone::Accent, format!("The diff of task {task} is running: {percent:.0} %, {size}."))
        }
        DiffStage::DiffStopped => {
            (Tone::Warning, format!("The diff of task {task} was stopped before it finished."))
        }
        DiffStage::DiffFailed => (Tone::Bad, format!("The diff of task {task} has failed.")),
        DiffStage::DiffFinished if report.exit_code() == 0 => {
            (Tone::Good, format!("Source and target are equal: {size}."))
        }
        DiffStage::DiffFinished => (Tone::Plain, format!("Read {size}.")),
    }
}

fn counts(report: &DiffReport) -> Vec<(Tone, String)> {
    let totals = report.totals();
    let mut sentences = Vec::new();
    if totals.repaired > 0 {
        sentences.push((Tone::Plain, format!("Repaired {}.", pluralise(totals.repaired as usize, "row"))));
    }
    if let tables @ 1.. = report.different_tables() {
        let [missing, extra, different] = [totals.missing, totals.extra, totals.different].map(format_count);
        let rows = format!("Rows: {missing} missing, {extra} extra, {different} different.");
        sentences.push((Tone::Bad, format!("Found differences in {}. {rows}", pluralise(tables, "table"))));
    }
    if report.is_finished()
        && let tables @ 1.. = report.incomplete_tables()
    {
        sentences
            .push((Tone::Warning, format!("The result is incomplete for {}.", pluralise(tables, "table"))));
    }

    let objects = report.object_totals();
    if objects.different > 0 {
        let count = pluralise(objects.different as usize, "object");
        sentences.push((Tone::Bad, format!("Found differences in {count}. A repair changes only rows.")));
    }
    if objects.not_compared > 0 {
        let count = pluralise(objects.not_compared as usize, "object");
        sentences.push((Tone::Warning, format!("Could not compare {count}.")));
    }
    sentences
}

/// Returns what the result, or a repair, does not cover.
fn limitations(report: &DiffReport) -> Vec<String> {
    let DiffReport { response, scope } = report;
    let finished_ms = response.sources.iter().map(|source| source.finished_at_ms).max().unwrap_or(0);
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let is_old =
        report.is_finished() && finished_ms > 0 && now_ms.saturating_sub(finished_ms) > OLD_RESULT_MS;
    let definitions_differ = response.tables.iter().any(|table| !table.definition_differences.is_empty());

    let mut sentences = Vec::new();
    if !scope.tables.is_empty() {
        sentences.push("This diff covers only the selected tables.".to_owned());
    }
    if !scope.sources.is_empty() {
        sentences.push(format!("This diff covers only {}.", scope.sources.join(", ")));
    }
    if is_old {
        sentences.push(format!("The diff finished {} ago.", format_age(finished_ms, now_ms)));
    }
    if definitions_differ {
        sentences.push("A repair does not change table definitions: fix them on the target.".to_owned());
    }
    sentences
}

/// Renders the commands that can follow. They are neither truncated nor wrapped, so that they can be copied.
pub(super) fn render_next_commands(report: &DiffReport, is_shortened: bool) -> Vec<Line> {
    let scope = &report.scope;
    let mode_flags = match report.response.mode() {
        DiffMode::DiffCompare => "",
        DiffMode::DiffRepair => "--repair",
        DiffMode::DiffFixSql => "--fix-sql fix.sql",
    };
    let mut commands = match report.response.stage() {
        DiffStage::DiffNone => vec![("start", scope.command(""))],
        DiffStage::DiffRunning => {
            vec![("attach", scope.command(mode_flags)), ("stop", scope.task_command("--stop"))]
        }
        DiffStage::DiffStopped | DiffStage::DiffFailed => vec![("start again", scope.command(mode_flags))],
        DiffStage::DiffFinished if report.exit_code() == 0 || report.error().is_some() => Vec::new(),
        // The same command would fail again, and the reason of each table says what to do first.
        DiffStage::DiffFinished if report.has_only_rejected_repairs() => Vec::new(),
        DiffStage::DiffFinished if report.repairable_tables().next().is_some() => {
            vec![("repair the rows", scope.command("--repair"))]
        }
        DiffStage::DiffFinished => vec![("compare again", scope.command(""))],
    };

    if is_shortened && report.scope.tables != report.response.selected_tables {
        // The masters keep only the repair, which lacks the other tables of this report.
        commands.push(("compare and list all tables", scope.command("--output json")));
    } else if is_shortened {
        commands.push(("list all tables", scope.task_command("--status --output json")));
    }
    let line = |(purpose, command)| Line::plain(format!("To {purpose}: ")).with_span(Tone::Accent, command);
    commands.into_iter().map(line).collect()
}
