//! Renders the table of subtasks.

use super::units::{count, since, time};
use crate::terminal::{Column, Grid, Line, Screen, Tone};
use dm_proto::pb::{GetOverviewResponse, SubtaskState, SubtaskView};

/// Workers report every second; the age of an older report is shown.
const OLD_REPORT_MS: u64 = 5000;
/// The lag at which the value is highlighted.
const LATE_SECONDS: u64 = 60;

const COLUMNS: [Column; 11] = [
    Column::text("TASK", 0),
    Column::text("SOURCE", 0),
    Column::text("STATE", 0),
    Column::number("FOR", 2),
    Column::number("LAG", 1),
    Column::number("ROWS/S", 3),
    Column::text("WORKER", 5),
    Column::text("POSITION", 6),
    Column::text("TARGET", 7),
    Column::text("GTID", 8),
    Column::text("NOTE", 4),
];

/// Returns the sort rank and the colour of a state. States that need attention sort first.
fn state(state: SubtaskState) -> (u8, Tone) {
    match state {
        SubtaskState::Failed => (0, Tone::Bad),
        SubtaskState::NoWorker => (0, Tone::Bad),
        SubtaskState::Retrying => (1, Tone::Warning),
        SubtaskState::WaitsAtLock => (1, Tone::Warning),
        SubtaskState::StateUnknown => (1, Tone::Warning),
        SubtaskState::PausedByUser => (2, Tone::Warning),
        SubtaskState::SourceDisabled => (2, Tone::Warning),
        SubtaskState::Starting => (3, Tone::Accent),
        SubtaskState::Loading => (3, Tone::Accent),
        SubtaskState::Replicating => (3, Tone::Good),
        SubtaskState::NotStarted => (4, Tone::Faint),
        SubtaskState::Done => (4, Tone::Faint),
    }
}

/// Renders one row per subtask, starting with those that need attention. `more` adds the target and the GTID
/// set.
pub fn lines(overview: &GetOverviewResponse, more: bool, screen: &Screen) -> Vec<Line> {
    let mut subtasks: Vec<&SubtaskView> = overview.subtasks.iter().collect();
    subtasks.sort_by_key(|s| (state(s.state()).0, &s.task, &s.source));
    Grid::new(COLUMNS, subtasks.into_iter().map(|s| row(s, overview.now_ms, more))).lines(screen)
}

fn row(subtask: &SubtaskView, now_ms: u64, more: bool) -> [Line; 11] {
    let (_, tone) = state(subtask.state());
    let is_active = matches!(subtask.state(), SubtaskState::Loading | SubtaskState::Replicating);
    let lag = match subtask.lag_seconds {
        Some(lag) => Line::of(if lag < LATE_SECONDS { Tone::Plain } else { Tone::Warning }, time(lag)),
        None => Line::default(),
    };
    let detail = |text: &str| Line::of(Tone::Faint, if more { text } else { "" });
    [
        Line::plain(&subtask.task),
        Line::plain(&subtask.source),
        Line::of(tone, subtask.state().label()),
        Line::plain(since(subtask.since_ms, now_ms)),
        lag,
        if is_active { Line::plain(count(subtask.rows_per_second)) } else { Line::default() },
        Line::plain(&subtask.worker),
        Line::of(Tone::Faint, position(&subtask.position)),
        detail(&subtask.target),
        detail(&subtask.gtid),
        note(subtask),
    ]
}

/// Converts `(file, 4)` to `file:4`, the form that commands accept.
fn position(text: &str) -> String {
    text.trim_start_matches('(').trim_end_matches(')').replace(", ", ":")
}

/// Returns the NOTE cell: the age of a stale report, differing rows, who paused the subtask, or that its load
/// is throttled.
fn note(subtask: &SubtaskView) -> Line {
    if subtask.report_age_ms >= OLD_REPORT_MS {
        Line::of(Tone::Warning, format!("as of {} ago", time(subtask.report_age_ms / 1000)))
    } else if subtask.rows_differing > 0 {
        Line::of(Tone::Bad, format!("rows that differ: {}", count(subtask.rows_differing)))
    } else if subtask.state() == SubtaskState::PausedByUser && !subtask.paused_by.is_empty() {
        Line::plain(format!("by {}", subtask.paused_by))
    } else if subtask.state() == SubtaskState::Loading && subtask.rows_limit + subtask.bytes_limit > 0 {
        Line::plain("throttled")
    } else {
        Line::default()
    }
}
