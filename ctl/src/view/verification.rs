//! Renders the progress of running diffs, and which tables are verified.

use super::blocks::{join_blocks, paragraph};
use crate::diff::{percent_read, waiting_reason};
use crate::terminal::{Column, Grid, Line, Screen, Tone, format_age, format_count, pluralise, progress_bar};
use dm_proto::pb::{DiffMode, DiffProgress, DiffStage, GetOverviewResponse, SubtaskView, Verification};

const DIFF_COLUMNS: [Column; 6] = [
    Column::text("DIFF", 0),
    Column::text("PROGRESS", 0),
    Column::number("TABLES", 2),
    Column::number("ROWS", 3),
    Column::number("DIFFERING", 1),
    Column::number("REPAIRED", 1),
];
const VERIFICATION_COLUMNS: [Column; 4] = [
    Column::text("VERIFICATION", 0),
    Column::text("TABLES", 0),
    Column::number("ALL EQUAL", 2),
    Column::text("REASON", 1),
];

/// Renders the running diffs, then the table counts of each subtask with up to `max_tables` of its unverified
/// tables.
pub(super) fn render_verification(
    overview: &GetOverviewResponse,
    max_tables: usize,
    screen: &Screen,
) -> Vec<Line> {
    let diffs = overview.subtasks.iter().filter_map(|subtask| Some((subtask, subtask.diff.as_ref()?)));
    let running = diffs.filter(|(_, diff)| diff.stage() == DiffStage::DiffRunning);
    let rows = running.clone().map(|(subtask, diff)| diff_row(subtask, diff, screen));
    let mut progress = Grid::new(DIFF_COLUMNS, rows).render(screen);
    let waits =
        running.filter_map(|(s, diff)| Some(format!("diff of {}: {}", s.task, waiting_reason(diff)?)));
    progress.extend(waits.flat_map(|text| paragraph(Tone::Warning, &text, screen)));

    let rows = overview.subtasks.iter().flat_map(|s| verification_rows(s, max_tables, overview.now_ms));
    let mut states = Grid::new(VERIFICATION_COLUMNS, rows).render(screen);
    if max_tables > 0 {
        for note in overview.subtasks.iter().filter_map(background_note) {
            states.extend(paragraph(Tone::Faint, &note, screen));
        }
    }
    join_blocks([progress, states])
}

/// Explains why a subtask is not verified in the background, if it is not.
fn background_note(subtask: &SubtaskView) -> Option<String> {
    let background = subtask.verification.as_ref()?.background.as_ref()?;
    if !background.is_off() {
        return None;
    }

    let SubtaskView { task, source, .. } = subtask;
    Some(format!(
        "{task} on {source} is not verified in the background: {}. {}",
        background.reason, background.advice
    ))
}

fn subtask_name(subtask: &SubtaskView) -> Line {
    Line::plain(format!("{} on {}", subtask.task, subtask.source))
}

fn diff_row(subtask: &SubtaskView, diff: &DiffProgress, screen: &Screen) -> [Line; 6] {
    let done = diff.tables_equal + diff.tables_different + diff.tables_not_compared;
    let differing = diff.missing + diff.extra + diff.different;
    let is_repair = subtask.diff_mode() == DiffMode::DiffRepair;
    [
        subtask_name(subtask),
        progress_bar(percent_read(diff.rows, diff.estimated_rows), screen),
        Line::plain(format!("{done}/{}", diff.tables)),
        Line::plain(format_count(diff.rows)),
        Line::styled(if differing > 0 { Tone::Bad } else { Tone::Plain }, format_count(differing)),
        if is_repair { Line::plain(format_count(diff.repaired)) } else { Line::default() },
    ]
}

fn verification_rows(subtask: &SubtaskView, max_tables: usize, now_ms: u64) -> Vec<[Line; 4]> {
    let Some(verification) = &subtask.verification else { return Vec::new() };
    let age = match verification.all_equal_at_ms {
        0 => Line::default(),
        at_ms => Line::plain(format!("{} ago", format_age(at_ms, now_ms))),
    };
    let mut rows = vec![[subtask_name(subtask), state_counts(verification), age, Line::default()]];

    // Before the first diff all tables are in the same state, so a few of their names would add nothing.
    let is_uniform =
        verification.verified + verification.outdated + verification.different + verification.not_compared
            == 0;
    if max_tables == 0 || (is_uniform && max_tables < usize::MAX) {
        return rows;
    }

    let detail = |name: &str, state: &str, reason: &str| {
        [&format!("  {name}"), state, "", reason].map(|text| Line::styled(Tone::Faint, text))
    };
    // The entry of a table that is not compared also explains why it was never verified.
    let uncompared = &verification.not_compared_tables;
    let (repeated, others): (Vec<_>, Vec<_>) = verification.tables.iter().partition(|table| {
        table.state == "never-verified" && uncompared.iter().any(|other| other.table == table.table)
    });
    let tables = Vec::from_iter(others.into_iter().chain(uncompared).take(max_tables));

    let unverified = verification.never_verified
        + verification.outdated
        + verification.different
        + verification.not_compared;
    let omitted = (unverified as usize).saturating_sub(tables.len() + repeated.len());
    rows.extend(
        tables.iter().map(|table| detail(&table.table, &table.state.replace('-', " "), &table.reason)),
    );
    if omitted > 0 {
        rows.push(detail(&format!("and {}", pluralise(omitted, "more table")), "", ""));
    }
    rows
}

/// Counts the tables by state, as in `1 different, 20 verified`.
fn state_counts(verification: &Verification) -> Line {
    let states = [
        (verification.different, "different", Tone::Bad),
        (verification.outdated, "outdated", Tone::Warning),
        (verification.never_verified, "never verified", Tone::Plain),
        (verification.verified, "verified", Tone::Good),
    ];
    let mut line = Line::default();
    for (count, state, tone) in states.into_iter().filter(|(count, ..)| *count > 0) {
        let comma = if line.width() == 0 { "" } else { ", " };
        line = line.with_span(Tone::Plain, comma).with_span(tone, format!("{} {state}", format_count(count)));
    }
    for (count, detail) in
        [(verification.not_compared, "not compared"), (verification.acknowledged, "acknowledged")]
    {
        if count > 0 {
            line = line.with_span(Tone::Plain, format!(" ({} {detail})", format_count(count)));
        }
    }
    if line.width() == 0 { Line::styled(Tone::Faint, "none") } else { line }
}
