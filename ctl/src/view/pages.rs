//! What `query-status` and `doctor` print.

use super::{findings, loads, subtasks};
use crate::terminal::{Line, Screen, Tone, wrap};
use dm_proto::pb::{DiagnoseResponse, Finding, GetOverviewResponse};

/// Tables of one load that are shown without `--more`.
const TABLES: usize = 5;

/// The blocks that have lines, with an empty line between them.
pub(super) fn stacked(blocks: impl IntoIterator<Item = Vec<Line>>) -> Vec<Line> {
    let blocks: Vec<Vec<Line>> = blocks.into_iter().filter(|block| !block.is_empty()).collect();
    blocks.join(&Line::default())
}

pub(super) fn paragraph(tone: Tone, text: &str, screen: &Screen) -> Vec<Line> {
    wrap(text, screen.columns).into_iter().map(|part| Line::of(tone, part)).collect()
}

/// The table of subtasks, or how to get one.
pub(super) fn tasks(overview: &GetOverviewResponse, more: bool, screen: &Screen) -> Vec<Line> {
    let none = match (overview.subtasks.is_empty(), overview.sources.is_empty()) {
        (false, _) => return subtasks::lines(overview, more, screen),
        (true, false) => "No tasks. `dmctl start-task FILE` starts one.",
        (true, true) => "No sources and no tasks. `dmctl operate-source create FILE` creates a source.",
    };
    paragraph(Tone::Plain, none, screen)
}

fn listed(all: &[Finding], now_ms: u64, screen: &Screen) -> Vec<Line> {
    stacked(all.iter().map(|finding| findings::whole(finding, now_ms, screen)))
}

/// Findings, subtasks, loads.
pub fn status(overview: &GetOverviewResponse, more: bool, screen: &Screen) -> String {
    screen.text(&stacked([
        listed(&overview.findings, overview.now_ms, screen),
        tasks(overview, more, screen),
        loads::lines(overview, if more { usize::MAX } else { TABLES }, screen),
    ]))
}

/// What follows the table in a pipe.
pub fn findings_only(overview: &GetOverviewResponse) -> String {
    Screen::PIPE.text(&listed(&overview.findings, overview.now_ms, &Screen::PIPE))
}

/// Findings, what was examined, and the verdict, which stays on the screen however long the list is.
pub fn diagnosis(answer: &DiagnoseResponse, now_ms: u64, screen: &Screen) -> String {
    let mut examined = vec![Line::of(Tone::Faint, "EXAMINED")];
    for what in &answer.examined {
        let parts = wrap(what, screen.columns.saturating_sub(4)).into_iter().enumerate();
        examined
            .extend(parts.map(|(n, part)| Line::blanks(if n == 0 { 2 } else { 4 }).with(Tone::Plain, part)));
    }
    let verdict = match answer.findings.is_empty() {
        true => Line::of(Tone::Good, "Nothing found."),
        false => Line::plain("Found: ").then(findings::tally(&answer.findings)),
    };
    screen.text(&stacked([listed(&answer.findings, now_ms, screen), examined, vec![verdict]]))
}
