//! Renders the transaction at which a subtask has failed.

use crate::terminal::{Column, Grid, Line, Screen, Tone, display_width, format_count, wrap};
use dm_proto::error::shell_word;
use dm_proto::pb::{ChangedTable, DuplicateKey, FailedTransaction};

const MAX_SUMMARISED_TABLES: usize = 5;

/// Returns what a skip discards, for the line `skip` of a finding.
pub(super) fn summarise_skip(failed: &FailedTransaction) -> String {
    let mut parts: Vec<String> =
        failed.tables.iter().take(MAX_SUMMARISED_TABLES).map(summarise_table).collect();
    match (failed.tables.len() - parts.len()) as u64 + failed.omitted_tables {
        0 => {}
        1 => parts.push("1 more table".to_owned()),
        more => parts.push(format!("{more} more tables")),
    }
    if !failed.statement.is_empty() {
        parts.insert(0, "its DDL statement".to_owned());
    }

    let rest = match (parts.is_empty(), failed.counts_complete) {
        (true, true) => "it changes no migrated table",
        (true, false) => "its changes are unknown",
        (false, true) => "",
        (false, false) => ", and possibly more",
    };
    format!("discards the whole transaction: {}{rest}", parts.join(", "))
}

fn summarise_table(table: &ChangedTable) -> String {
    let counts = [(table.inserted, "inserted"), (table.updated, "updated"), (table.deleted, "deleted")];
    let counts = counts.iter().filter(|(rows, _)| *rows > 0);
    let counts: Vec<String> = counts.map(|(rows, verb)| format!("{} {verb}", format_count(*rows))).collect();
    format!("{} ({})", table.table, counts.join(", "))
}

/// Renders the output of `binlog show`.
pub(crate) fn render_failed_transactions(task: &str, all: &[FailedTransaction], screen: &Screen) -> String {
    let mut blocks = Vec::new();
    if all.is_empty() {
        blocks.push(paragraph(
            Tone::Plain,
            &format!("No worker reports a failed transaction of task {task}."),
            screen,
        ));
    }
    for failed in all {
        let FailedTransaction { source, position, gtid, omitted_duplicates, .. } = failed;
        let gtid = if gtid.is_empty() { String::new() } else { format!(" (GTID {gtid})") };
        let title = format!("Task {task} on source {source} has failed at {position}{gtid}.");
        blocks.push(paragraph(Tone::Strong, &title, screen));
        blocks.push(render_contents(failed, screen));
        blocks.extend(failed.duplicates.iter().map(|duplicate| render_duplicate(duplicate, screen)));
        if *omitted_duplicates > 0 {
            let text = format!("Further conflicting rows: at least {}.", format_count(*omitted_duplicates));
            blocks.push(paragraph(Tone::Warning, &text, screen));
        }
        blocks.push(render_choices(task, failed, screen));
    }
    screen.render(&blocks.join(&Line::default()))
}

fn paragraph(tone: Tone, text: &str, screen: &Screen) -> Vec<Line> {
    wrap(text, screen.columns).into_iter().map(|part| screen.fit(Line::styled(tone, part))).collect()
}

fn render_contents(failed: &FailedTransaction, screen: &Screen) -> Vec<Line> {
    let mut lines = paragraph(Tone::Plain, &failed.statement, screen);
    if !failed.statement_schema.is_empty() {
        lines.extend(paragraph(
            Tone::Faint,
            &format!("Default database: {}", failed.statement_schema),
            screen,
        ));
    }

    let number = |title| Column::number(title, 0);
    let columns = [Column::text("TABLE", 0), number("INSERTED"), number("UPDATED"), number("DELETED")];
    let rows = failed.tables.iter().map(|table| {
        let [inserted, updated, deleted] = [table.inserted, table.updated, table.deleted].map(format_count);
        [&table.table, &inserted, &updated, &deleted].map(Line::plain)
    });
    lines.extend(Grid::new(columns, rows).render(screen));

    if failed.omitted_tables > 0 {
        lines.extend(paragraph(
            Tone::Warning,
            &format!("Further tables: {}.", failed.omitted_tables),
            screen,
        ));
    }
    if !failed.counts_complete {
        let text = "The transaction may have changes that are not shown, such as those of foreign key actions or of \
                    events that could not be read.";
        lines.extend(paragraph(Tone::Warning, text, screen));
    }
    lines
}

/// Renders both rows with one line per column. Rows that do not fit get one line per value, because truncation could
/// hide the difference.
fn render_duplicate(duplicate: &DuplicateKey, screen: &Screen) -> Vec<Line> {
    let DuplicateKey { table, index, columns, source_row, target_row } = duplicate;
    let title = format!("Duplicate key in index {index} of {table} (* marks a difference):");
    let mut lines = paragraph(Tone::Strong, &title, screen);
    let rows = columns.iter().zip(source_row).zip(target_row).map(|((column, source), target)| {
        let (tone, mark) = if source == target { (Tone::Plain, "") } else { (Tone::Warning, " *") };
        (tone, format!("{column}{mark}"), source, target)
    });

    let cells = rows
        .clone()
        .map(|(tone, name, source, target)| [&name, source, target].map(|text| Line::styled(tone, text)));
    let grid = Grid::new(["COLUMN", "SOURCE", "TARGET"].map(|title| Column::text(title, 0)), cells)
        .render(&Screen::PIPE);
    if grid.iter().all(|line| line.width() <= screen.columns) {
        return [lines, grid].concat();
    }

    for (tone, name, source, target) in rows {
        lines.extend(paragraph(tone, &name, screen));
        for (label, value) in [("  source  ", source), ("  target  ", target)] {
            let parts = wrap(value, screen.columns.saturating_sub(display_width(label)));
            let labels = std::iter::once(Line::styled(Tone::Faint, label))
                .chain(std::iter::repeat(Line::spaces(label.len())));
            lines.extend(labels.zip(parts).map(|(label, part)| screen.fit(label.with_span(tone, part))));
        }
    }
    lines
}

fn render_choices(task: &str, failed: &FailedTransaction, screen: &Screen) -> Vec<Line> {
    let [task, source, position] = [task, &failed.source, &failed.position].map(shell_word);
    let choice = |text: &str, verb: &str, rest: &str| {
        let command = format!("dmctl binlog {verb} {task} -s {source} -b {position}{rest}");
        [
            paragraph(Tone::Plain, text, screen),
            vec![Line::styled(Tone::Faint, "$ ").with_span(Tone::Accent, command)],
        ]
        .concat()
    };

    let mut lines = Vec::new();
    if failed.can_overwrite {
        lines.extend(choice(
            "To apply the transaction and overwrite every conflicting target row:",
            "overwrite",
            "",
        ));
    } else if !failed.duplicates.is_empty() {
        let text = "An overwrite is not possible, because a conflicting row may be another row of a source. Change \
                    that row or the index on the target, then resume the task.";
        lines.extend(paragraph(Tone::Plain, text, screen));
    }
    if failed.statement_rejected {
        lines.extend(choice("To run DDL that the target accepts instead:", "replace", " STATEMENT"));
    } else if !failed.statement.is_empty() {
        let statement = format!(" {}", shell_word(&failed.statement));
        lines.extend(choice("To run other DDL instead, edit the statement:", "replace", &statement));
    }
    lines.extend(choice("To discard the whole transaction:", "skip", ""));
    lines
}
