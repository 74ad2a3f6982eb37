//! Renders the result of a diff and the plan of a repair. Their length does not depend on the number of
//! tables.

mod rows;
mod summary;

use super::blocks::{join_blocks, paragraph};
use crate::diff::{DiffReport, object_state_name, percent_read, state_name};
use crate::terminal::{Column, Grid, Line, Screen, Tone, format_count, pluralise, progress_bar, wrap};
use dm_proto::pb::{DiffObjectState, DiffTable, DiffTableState};
use std::cmp::Reverse;

const MAX_LISTED_TABLES: usize = 20;
const MAX_LISTED_OBJECTS: usize = 10;
/// The plan of a repair lists this many tables even on a small screen.
const MIN_PLANNED_TABLES: usize = 3;
/// The header of the plan's list, the count of the omitted tables, two empty lines and the question.
const LINES_AROUND_PLAN: usize = 5;
const MAX_DETAILED_TABLES: usize = 5;
/// The limit for the rows, the definition differences and the notes of one table.
const MAX_DETAILS: usize = 3;
const LABEL_WIDTH: usize = "  definition  ".len();

const RESULT_COLUMNS: [Column; 9] = [
    Column::text("TABLE", 0),
    Column::text("STATE", 0),
    Column::text("PROGRESS", 3),
    Column::number("ROWS", 4),
    Column::number("MISSING", 1),
    Column::number("EXTRA", 1),
    Column::number("DIFFERENT", 1),
    Column::number("NOT COMPARED", 2),
    Column::number("REPAIRED", 2),
];
const PLAN_COLUMNS: [Column; 4] = [
    Column::text("TABLE", 0),
    Column::number("INSERT", 0),
    Column::number("UPDATE", 0),
    Column::number("DELETE", 0),
];

/// Renders the tables, their differences, the summary, `message` and the next commands. The summary comes
/// late so that it stays on the screen.
pub(crate) fn render_diff(report: &DiffReport, message: &str, screen: &Screen) -> String {
    let mut tables: Vec<&DiffTable> = report.response.tables.iter().collect();
    tables.sort_by_key(|t| (attention_rank(t), Reverse(t.differing_rows() + t.repaired), t.notes.is_empty()));
    let rows = tables.iter().take(MAX_LISTED_TABLES).map(|table| result_row(table, screen));
    let mut list = Grid::new(RESULT_COLUMNS, rows).render(screen);
    list.extend(omission(tables.len(), MAX_LISTED_TABLES, "more table"));

    let mut details = tables.iter().map(|table| render_details(table, screen)).filter(|d| !d.is_empty());
    let shown = join_blocks(details.by_ref().take(MAX_DETAILED_TABLES));
    let is_shortened = tables.len() > MAX_LISTED_TABLES || details.next().is_some();
    screen.render(&join_blocks([
        list,
        shown,
        render_objects(report, screen),
        [summary::render_summary(report, screen), paragraph(Tone::Plain, message, screen)].concat(),
        summary::render_next_commands(report, is_shortened),
    ]))
}

/// Renders the number of rows that a repair would insert, update and delete.
pub(crate) fn render_repair_plan(report: &DiffReport, screen: &Screen) -> String {
    let mut tables: Vec<&DiffTable> = report.repairable_tables().collect();
    // Deletions come first, because the source has no copy of those rows.
    tables.sort_by_key(|table| Reverse((table.extra, table.differing_rows())));

    let totals = report.totals();
    let [inserts, updates] = [totals.missing, totals.different].map(format_count);
    let deletes = pluralise(totals.extra as usize, "row");
    let table_count = pluralise(tables.len(), "target table");
    let total =
        format!("The repair will insert {inserts}, update {updates} and delete {deletes} in {table_count}.");
    let closing = join_blocks([render_other_owners(report, screen), paragraph(Tone::Strong, &total, screen)]);

    // The top of the list matters most, and must still be on the screen at the question.
    let room = screen.rows.saturating_sub(closing.len() + LINES_AROUND_PLAN);
    let max_tables = room.clamp(MIN_PLANNED_TABLES, MAX_LISTED_TABLES);
    let rows = tables.iter().take(max_tables).map(|t| {
        [t.table.clone(), format_count(t.missing), format_count(t.different), format_count(t.extra)]
            .map(Line::plain)
    });
    let mut list = Grid::new(PLAN_COLUMNS, rows).render(screen);
    list.extend(omission(tables.len(), max_tables, "more table"));
    screen.render(&join_blocks([list, closing]))
}

/// Renders a warning for each table whose extra rows may belong to somebody else.
fn render_other_owners(report: &DiffReport, screen: &Screen) -> Vec<Line> {
    let shared = Vec::from_iter(report.repairable_tables().filter(|table| !table.other_owners.is_empty()));
    let mut lines = Vec::new();
    for DiffTable { table, other_owners, .. } in shared.iter().take(MAX_LISTED_TABLES) {
        let text = format!("The extra rows of {table} may have another owner: {}.", other_owners.join("; "));
        lines.extend(paragraph(Tone::Warning, &text, screen));
    }
    lines.extend(omission(shared.len(), MAX_LISTED_TABLES, "more shared table"));
    lines
}

/// Renders the views, stored programs and accounts that are not equal.
fn render_objects(report: &DiffReport, screen: &Screen) -> Vec<Line> {
    let mut lines = Vec::new();
    let shown: Vec<_> = report.unequal_objects().take(MAX_LISTED_OBJECTS).collect();
    for (source, object) in &shown {
        let tone =
            if object.state() == DiffObjectState::DiffObjectNotCompared { Tone::Warning } else { Tone::Bad };
        lines.push(
            Line::styled(Tone::Strong, format!("{} {}  ", object.kind, object.name))
                .with_span(tone, object_state_name(object.state()))
                .with_span(Tone::Faint, format!("  (source {source})")),
        );
        lines.extend(render_labelled("reason", &object.reason, screen));
    }

    let totals = report.object_totals();
    lines.extend(omission((totals.different + totals.not_compared) as usize, shown.len(), "more object"));
    lines
}

/// Returns the sort key of a table. Tables that need attention sort first.
fn attention_rank(table: &DiffTable) -> u8 {
    match table.state() {
        DiffTableState::DiffTableRunning => 0,
        DiffTableState::DiffTableDifferent => 1,
        DiffTableState::DiffTableNotCompared => 2,
        DiffTableState::DiffTablePending => 3,
        DiffTableState::DiffTableEqual => 4,
    }
}

fn state_tone(state: DiffTableState) -> Tone {
    match state {
        DiffTableState::DiffTableRunning => Tone::Accent,
        DiffTableState::DiffTableDifferent => Tone::Bad,
        DiffTableState::DiffTableNotCompared => Tone::Warning,
        DiffTableState::DiffTablePending => Tone::Faint,
        DiffTableState::DiffTableEqual => Tone::Good,
    }
}

fn result_row(table: &DiffTable, screen: &Screen) -> [Line; 9] {
    let count = |rows| Line::styled(if rows == 0 { Tone::Faint } else { Tone::Plain }, format_count(rows));
    let optional = |rows| if rows == 0 { Line::default() } else { count(rows) };
    let progress = match table.state() {
        DiffTableState::DiffTableRunning => {
            progress_bar(percent_read(table.rows, table.estimated_rows), screen)
        }
        _ => Line::default(),
    };
    [
        Line::plain(&table.table),
        Line::styled(state_tone(table.state()), state_name(table.state())),
        progress,
        count(table.rows),
        count(table.missing),
        count(table.extra),
        count(table.different),
        optional(table.not_compared),
        optional(table.repaired),
    ]
}

/// Renders the reason, definition differences, notes and differing rows of a table, if it has any.
fn render_details(table: &DiffTable, screen: &Screen) -> Vec<Line> {
    let mut lines = render_labelled("reason", &table.reason, screen);
    let indent = |line| Line::spaces(2).append(line);
    for (label, texts, noun) in [
        ("definition", &table.definition_differences, "more definition difference"),
        ("shared", &table.other_owners, "more owner"),
        ("note", &table.notes, "more note"),
    ] {
        lines.extend(texts.iter().take(MAX_DETAILS).flat_map(|text| render_labelled(label, text, screen)));
        lines.extend(omission(texts.len(), MAX_DETAILS, noun).map(indent));
    }

    if table.differing_rows() > 0 && !table.samples.is_empty() {
        let samples = table.samples.iter().take(MAX_DETAILS);
        lines.extend(samples.clone().flat_map(|row| rows::render_row(row, screen)));
        let shown: u64 = samples.map(|row| row.count.max(1)).sum();
        lines.extend(omission(table.differing_rows() as usize, shown as usize, "more row").map(indent));
    }

    if !lines.is_empty() {
        lines.insert(0, Line::styled(Tone::Strong, &table.table));
    }
    lines
}

fn render_labelled(name: &str, text: &str, screen: &Screen) -> Vec<Line> {
    let parts = wrap(text, screen.columns.saturating_sub(LABEL_WIDTH)).into_iter().enumerate();
    parts
        .map(|(n, part)| label(Tone::Faint, if n == 0 { name } else { "" }).with_span(Tone::Plain, part))
        .collect()
}

fn label(tone: Tone, name: &str) -> Line {
    Line::styled(tone, format!("{:LABEL_WIDTH$}", format!("  {name}")))
}

/// Returns the line that counts the omitted items of a list, if there are any.
fn omission(all: usize, shown: usize, noun: &str) -> Option<Line> {
    (all > shown).then(|| Line::styled(Tone::Faint, format!("and {}", pluralise(all - shown, noun))))
}
