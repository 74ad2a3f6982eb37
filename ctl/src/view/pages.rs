//! Assembles the output of `query-status` and `doctor`.

use super::blocks::{join_blocks, paragraph};
use super::{findings, loads, subtasks, verification};
use crate::terminal::{Line, Screen, Tone, wrap};
use dm_proto::pb::{DiagnoseResponse, Finding, GetOverviewResponse};

/// The limit that applies without `--more`.
const MAX_TABLES_PER_SUBTASK: usize = 5;

/// Renders the table of subtasks, or a hint on how to start a task if there is none.
pub(super) fn render_tasks(overview: &GetOverviewResponse, show_details: bool, screen: &Screen) -> Vec<Line> {
    if !overview.subtasks.is_empty() {
        return subtasks::render_subtasks(overview, show_details, screen);
    }

    let hint = if overview.sources.is_empty() {
        "No sources and no tasks. Create a source with `dmctl operate-source create FILE`."
    } else {
        "No tasks. Start one with `dmctl start-task FILE`."
    };
    paragraph(Tone::Plain, hint, screen)
}

fn render_findings(all: &[Finding], now_ms: u64, screen: &Screen) -> Vec<Line> {
    join_blocks(all.iter().map(|finding| findings::render_finding(finding, now_ms, screen)))
}

/// Renders `query-status` for a terminal: findings, subtasks, loads and verification.
pub(crate) fn render_status(overview: &GetOverviewResponse, show_details: bool, screen: &Screen) -> String {
    let max_tables = if show_details { usize::MAX } else { MAX_TABLES_PER_SUBTASK };
    screen.render(&join_blocks([
        render_findings(&overview.findings, overview.now_ms, screen),
        render_tasks(overview, show_details, screen),
        loads::render_loads(overview, max_tables, screen),
        verification::render_verification(overview, max_tables, screen),
    ]))
}

/// Renders the findings as plain text, which follows the status table in a pipe.
pub(crate) fn render_plain_findings(overview: &GetOverviewResponse) -> String {
    Screen::PIPE.render(&render_findings(&overview.findings, overview.now_ms, &Screen::PIPE))
}

/// Renders the report of `doctor`: the findings, the checked objects and the totals. The totals come last to
/// stay on the screen.
pub(crate) fn render_doctor_report(response: &DiagnoseResponse, now_ms: u64, screen: &Screen) -> String {
    let mut examined = vec![Line::styled(Tone::Faint, "CHECKED")];
    for object in &response.examined {
        let parts = wrap(object, screen.columns.saturating_sub(4)).into_iter().enumerate();
        examined.extend(
            parts.map(|(n, part)| Line::spaces(if n == 0 { 2 } else { 4 }).with_span(Tone::Plain, part)),
        );
    }

    let totals = if response.findings.is_empty() {
        Line::styled(Tone::Good, "No problems found.")
    } else {
        Line::plain("Found: ").append(findings::severity_counts(&response.findings))
    };
    screen.render(&join_blocks([render_findings(&response.findings, now_ms, screen), examined, vec![totals]]))
}
