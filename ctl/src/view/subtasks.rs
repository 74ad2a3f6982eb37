//! Renders the table of subtasks.

use crate::terminal::{Column, Grid, Line, Screen, Tone, format_age, format_count, format_duration, wrap};
use dm_proto::pb::{GetOverviewResponse, SubtaskState, SubtaskView};

/// Workers report every second; the age of an older report is shown.
const STALE_REPORT_MS: u64 = 5000;
/// The lag at which the value is highlighted.
const HIGH_LAG_SECONDS: u64 = 60;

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

/// Returns the sort key of a state. States that need attention sort first.
fn attention_rank(state: SubtaskState) -> u8 {
    use SubtaskState::*;
    match state {
        Failed | NoWorker => 0,
        Retrying | WaitsAtLock | Blocked | StateUnknown => 1,
        PausedByUser | SourceDisabled => 2,
        Starting | Loading | Replicating => 3,
        NotStarted | Done | Switched => 4,
    }
}

fn state_tone(state: SubtaskState) -> Tone {
    use SubtaskState::*;
    match state {
        Failed | NoWorker => Tone::Bad,
        Retrying | WaitsAtLock | Blocked | StateUnknown | PausedByUser | SourceDisabled => Tone::Warning,
        Starting | Loading => Tone::Accent,
        Replicating => Tone::Good,
        NotStarted | Done | Switched => Tone::Faint,
    }
}

/// Renders one row per subtask, starting with those that need attention. `show_details` adds the target, the
/// GTID set, and the reason why a subtask is not synced.
pub(super) fn render_subtasks(
    overview: &GetOverviewResponse,
    show_details: bool,
    screen: &Screen,
) -> Vec<Line> {
    let mut subtasks: Vec<&SubtaskView> = overview.subtasks.iter().collect();
    subtasks.sort_by_key(|s| (attention_rank(s.state()), &s.task, &s.source));
    let rows = subtasks.iter().map(|s| subtask_row(s, overview.now_ms, show_details));
    let mut lines = Grid::new(COLUMNS, rows).render(screen);

    // The task of a busy source is rarely synced, so the reason would be noise in the short form.
    if show_details {
        for SubtaskView { task, source, unsynced_reason, .. } in subtasks {
            if !unsynced_reason.is_empty() {
                let text = format!("{task} on {source} is not synced: {unsynced_reason}");
                lines.extend(wrap(&text, screen.columns).into_iter().map(Line::plain));
            }
        }
    }
    lines
}

fn subtask_row(subtask: &SubtaskView, now_ms: u64, show_details: bool) -> [Line; 11] {
    let tone = state_tone(subtask.state());
    let is_active = matches!(subtask.state(), SubtaskState::Loading | SubtaskState::Replicating);
    let lag = match subtask.lag_seconds {
        Some(lag) => Line::styled(
            if lag < HIGH_LAG_SECONDS { Tone::Plain } else { Tone::Warning },
            format_duration(lag),
        ),
        None => Line::default(),
    };
    let detail = |text: &str| Line::styled(Tone::Faint, if show_details { text } else { "" });

    [
        Line::plain(&subtask.task),
        Line::plain(&subtask.source),
        Line::styled(tone, subtask.state().label()),
        Line::plain(format_age(subtask.since_ms, now_ms)),
        lag,
        if is_active { Line::plain(format_count(subtask.rows_per_second)) } else { Line::default() },
        Line::plain(&subtask.worker),
        Line::styled(Tone::Faint, format_position(&subtask.position)),
        detail(&subtask.target),
        detail(&subtask.gtid),
        subtask_note(subtask),
    ]
}

/// Converts `(file, 4)` to `file:4`, the form that commands accept.
fn format_position(text: &str) -> String {
    text.trim_start_matches('(').trim_end_matches(')').replace(", ", ":")
}

/// Returns the NOTE cell: the age of a stale report, differing rows, who paused the subtask, or that its load
/// is throttled.
fn subtask_note(subtask: &SubtaskView) -> Line {
    if subtask.report_age_ms >= STALE_REPORT_MS {
        Line::styled(Tone::Warning, format!("as of {} ago", format_duration(subtask.report_age_ms / 1000)))
    } else if subtask.rows_differing > 0 {
        Line::styled(Tone::Bad, format!("rows that differ: {}", format_count(subtask.rows_differing)))
    } else if subtask.state() == SubtaskState::PausedByUser && !subtask.paused_by.is_empty() {
        Line::plain(format!("by {}", subtask.paused_by))
    } else if subtask.state() == SubtaskState::Loading && subtask.rows_limit + subtask.bytes_limit > 0 {
        Line::plain("throttled")
    } else {
        Line::default()
    }
}
