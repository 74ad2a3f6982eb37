//! Renders the progress of full loads.

use crate::terminal::{
    Column, Grid, Line, Screen, Tone, format_count, format_duration, pluralise, progress_bar, wrap,
};
use dm_proto::pb::{GetOverviewResponse, LoadStatus, SubtaskState, SubtaskView};

const COLUMNS: [Column; 5] = [
    Column::text("LOAD", 0),
    Column::text("PROGRESS", 0),
    Column::number("ROWS", 2),
    Column::number("EST. TOTAL", 2),
    Column::number("LEFT", 1),
];

/// Renders a progress bar for each load and for up to `max_tables` of its unfinished tables.
pub(super) fn render_loads(overview: &GetOverviewResponse, max_tables: usize, screen: &Screen) -> Vec<Line> {
    let loads = overview.subtasks.iter().filter_map(|subtask| Some((subtask, subtask.load.as_ref()?)));
    let rows = loads.clone().flat_map(|(subtask, load)| load_rows(subtask, load, max_tables, screen));
    let mut lines = Grid::new(COLUMNS, rows).render(screen);
    for (subtask, load) in loads {
        let text = if !load.throttled.is_empty() {
            format!("{} on {} is throttled: {}", subtask.task, subtask.source, load.throttled)
        } else if !load.slow_link.is_empty() {
            format!("{} on {}: {}", subtask.task, subtask.source, load.slow_link)
        } else {
            continue;
        };
        lines.extend(wrap(&text, screen.columns).into_iter().map(|line| Line::styled(Tone::Warning, line)));
    }
    lines
}

/// Returns the display rows for one full load: its total, then up to `max_tables` unfinished tables. Returns
/// no rows if no table is unfinished.
fn load_rows(subtask: &SubtaskView, load: &LoadStatus, max_tables: usize, screen: &Screen) -> Vec<[Line; 5]> {
    // Either the tables have not been listed yet, or all are copied and the sync unit has not reported yet.
    if load.tables.iter().all(|table| table.finished) {
        return Vec::new();
    }

    let unsigned = |number: i64| u64::try_from(number).unwrap_or(0);
    let row = |name: Line, percent: f64, done: i64, total: i64, left: i64| {
        // A load that is not running has no meaningful time estimate.
        let known = left > 0 && subtask.state() == SubtaskState::Loading;
        [
            name,
            progress_bar(percent, screen),
            Line::plain(format_count(unsigned(done))),
            Line::plain(format_count(unsigned(total.max(done)))),
            if known { Line::plain(format_duration(unsigned(left))) } else { Line::default() },
        ]
    };

    let percent = load.progress.trim_end_matches([' ', '%']).parse().unwrap_or(0.0);
    let done = load.tables.iter().map(|table| table.rows_done).sum();
    let total = load.tables.iter().map(|table| table.rows_total).sum();
    let name = Line::plain(format!("{} on {}", subtask.task, subtask.source));
    let mut rows = vec![row(name, percent, done, total, load.eta_seconds)];

    // The tables that are being copied come first.
    let mut unfinished: Vec<_> = load.tables.iter().filter(|table| !table.finished).collect();
    unfinished.sort_by_key(|table| table.rows_done == 0);
    for table in unfinished.iter().take(max_tables) {
        let percent = table.rows_done as f64 * 100.0 / table.rows_total.max(1) as f64;
        let name = Line::spaces(2).with_span(Tone::Faint, &table.table);
        rows.push(row(name, percent, table.rows_done, table.rows_total, table.eta_seconds));
    }
    if unfinished.len() > max_tables {
        let mut more = <[Line; 5]>::default();
        more[0] = Line::styled(
            Tone::Faint,
            format!("  and {}", pluralise(unfinished.len() - max_tables, "more table")),
        );
        rows.push(more);
    }
    rows
}
