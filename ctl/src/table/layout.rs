//! Lays out a table without losing any text: in columns if they fit the screen, otherwise as one record per row.

use crate::error_parts::split_error_lines;
use crate::terminal::{Screen, display_width, escape_controls, wrap_lines};

const GAP: usize = 2;
/// Text that is wrapped to fewer cells is harder to read than a record.
const MIN_WRAPPED_WIDTH: usize = 30;

/// Column titles, and rows with one cell per column.
pub(super) struct Table {
    pub(super) titles: Vec<String>,
    pub(super) rows: Vec<Vec<String>>,
}

/// A column that has at least one value.
struct FilledColumn {
    index: usize,
    width: usize,
}

impl Table {
    pub(super) fn new(titles: &[&str]) -> Self {
        Self { titles: titles.iter().map(|t| (*t).to_owned()).collect(), rows: Vec::new() }
    }

    /// Adds a row and escapes its control characters, so that untrusted text cannot move the cursor or set
    /// colours.
    pub(super) fn push(&mut self, cells: impl IntoIterator<Item = String>) {
        let mut row: Vec<String> = cells.into_iter().map(|cell| escape_controls(&cell)).collect();
        row.resize(self.titles.len(), String::new());
        self.rows.push(row);
    }

    /// Returns the table as text, without its empty columns. In a pipe, each row is one line.
    pub(super) fn render(mut self, screen: &Screen) -> String {
        for cell in self.rows.iter_mut().flatten() {
            *cell = if screen.is_pipe() {
                cell.replace('\n', " ")
            } else {
                split_error_lines(cell).replace('\t', " ")
            };
        }

        let mut columns = self.measure_columns();
        let total = columns.iter().map(|column| column.width + GAP).sum::<usize>().saturating_sub(GAP);
        let excess = total.saturating_sub(screen.columns);
        let Some(widest) = columns.iter_mut().max_by_key(|column| column.width) else { return String::new() };

        // Only the widest column is wrapped.
        if excess > 0 && widest.width < excess + MIN_WRAPPED_WIDTH {
            return self.render_records(&columns, screen);
        }
        widest.width -= excess;

        let render = |row: &Vec<String>| {
            render_row(columns.iter().map(|column| (row[column.index].as_str(), column.width)))
        };
        std::iter::once(&self.titles).chain(&self.rows).map(render).collect()
    }

    fn measure_columns(&self) -> Vec<FilledColumn> {
        let measure = |(index, title): (usize, &String)| {
            let widest = self.rows.iter().flat_map(|row| row[index].lines()).map(display_width).max()?;
            Some(FilledColumn { index, width: widest.max(display_width(title)) })
        };
        self.titles.iter().enumerate().filter_map(measure).collect()
    }

    fn render_records(&self, columns: &[FilledColumn], screen: &Screen) -> String {
        let widest_title =
            columns.iter().map(|column| display_width(&self.titles[column.index])).max().unwrap_or(0);
        let title_width = widest_title.min(screen.columns / 3);
        let value_width = screen.columns.saturating_sub(title_width + GAP);

        let record = |row: &Vec<String>| -> String {
            let fields = self.titles.iter().zip(row).filter(|(_, value)| !value.is_empty());
            fields
                .map(|(title, value)| {
                    render_row([(title.as_str(), title_width), (value.as_str(), value_width)])
                })
                .collect()
        };
        self.rows.iter().map(record).collect::<Vec<_>>().join("\n")
    }
}

/// Renders cells side by side, each wrapped to its width.
fn render_row<'a>(cells: impl IntoIterator<Item = (&'a str, usize)>) -> String {
    let cells: Vec<_> = cells.into_iter().map(|(text, width)| (wrap_lines(text, width), width)).collect();

    let mut out = String::new();
    for n in 0..cells.iter().map(|(lines, _)| lines.len()).max().unwrap_or(0) {
        let mut line = String::new();
        for (lines, width) in &cells {
            let part = lines.get(n).map_or("", String::as_str);
            line.push_str(part);
            line.push_str(&" ".repeat((width + GAP).saturating_sub(display_width(part))));
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}
