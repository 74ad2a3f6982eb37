//! Assembles the output of `query-status` and `doctor`.

use super::{findings, loads, subtasks};
use crate::terminal::{Line, Screen, Tone, wrap};
use dm_proto::pb::{DiagnoseResponse, Finding, GetOverviewResponse};

/// The limit that applies without `--more`.
const TABLES: usize = 5;

/// Joins the non-empty blocks with an empty line between them.
pub(super) fn stacked(blocks: impl IntoIterator<Item = Vec<Line>>) -> Vec<Line> {
    let blocks: Vec<Vec<Line>> = blocks.into_iter().filter(|block| !block.is_empty()).collect();
    blocks.join(&Line::default())
}

/// Wraps `text` to the width of the screen, in one style.
pub(super) fn paragraph(tone: Tone, text: &str, screen: &Screen) -> Vec<Line> {
    wrap(text, screen.columns).into_iter().map(|part| Line::of(tone, part)).collect()
}

/// Renders the table of subtasks, or a hint on how to start a task if there is none.
pub(super) fn tasks(overview: &GetOverviewResponse, more: bool, screen: &Screen) -> Vec<Line> {
    let none = match (overview.subtasks.is_empty(), overview.sources.is_empty()) {
        (false, _) => return subtasks::lines(overview, more, screen),
        (true, false) => "No tasks. Start one with `dmctl start-task FILE`.",
        (true, true) => "No sources and no tasks. Create a source with `dmctl operate-source create FILE`.",
    };
    paragraph(Tone::Plain, none, screen)
}

fn listed(all: &[Finding], now_ms: u64, screen: &Screen) -> Vec<Line> {
    stacked(all.iter().map(|finding| findings::whole(finding, now_ms, screen)))
}

/// Renders `query-status` for a terminal: findings, subtasks and loads. `more` adds details.
pub fn status(overview: &GetOverviewResponse, more: bool, screen: &Screen) -> String {
    screen.text(&stacked([
        listed(&overview.findings, overview.now_ms, screen),
        tasks(overview, more, screen),
        loads::lines(overview, if more { usize::MAX } else { TABLES }, screen),
    ]))
}

/// Renders the findings as plain text, which follows the status table in a pipe.
pub fn findings_only(overview: &GetOverviewResponse) -> String {
    Screen::PIPE.text(&listed(&overview.findings, overview.now_ms, &Screen::PIPE))
}

/// Renders the report of `doctor`: the findings, the checked objects and the totals. The totals come last to
/// stay on the screen.
pub fn diagnosis(response: &DiagnoseResponse, now_ms: u64, screen: &Screen) -> String {
    let mut examined = vec![Line::of(Tone::Faint, "CHECKED")];
    for object in &response.examined {
        let parts = wrap(object, screen.columns.saturating_sub(4)).into_iter().enumerate();
        examined
            .extend(parts.map(|(n, part)| Line::blanks(if n == 0 { 2 } else { 4 }).with(Tone::Plain, part)));
    }
    let totals = match response.findings.is_empty() {
        true => Line::of(Tone::Good, "No problems found."),
        false => Line::plain("Found: ").then(findings::tally(&response.findings)),
    };
    screen.text(&stacked([listed(&response.findings, now_ms, screen), examined, vec![totals]]))
}
