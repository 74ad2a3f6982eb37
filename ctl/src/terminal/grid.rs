//! A table that fits the screen by dropping the least important columns and then truncating the widest ones.

use super::{Line, Screen, Tone, display_width};

const COLUMN_GAP: usize = 2;
/// Columns are truncated to this width before any column is dropped.
const PREFERRED_MIN_WIDTH: usize = 24;
const MIN_COLUMN_WIDTH: usize = 6;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Column {
    title: &'static str,
    right_aligned: bool,
    /// The column with the highest value is dropped first. A column with 0 is never dropped.
    drop_priority: u8,
}

impl Column {
    /// Defines a left-aligned column. On a narrow screen, the highest `drop_priority` is dropped first, and 0
    /// never.
    pub(crate) const fn text(title: &'static str, drop_priority: u8) -> Self {
        Self { title, right_aligned: false, drop_priority }
    }

    /// Defines a right-aligned column. On a narrow screen, the highest `drop_priority` is dropped first, and
    /// 0 never.
    pub(crate) const fn number(title: &'static str, drop_priority: u8) -> Self {
        Self { title, right_aligned: true, drop_priority }
    }
}

/// A column that fits on the screen.
struct ShownColumn {
    index: usize,
    width: usize,
}

/// A table of `N` columns that adapts to the width of the screen.
pub(crate) struct Grid<const N: usize> {
    columns: [Column; N],
    rows: Vec<[Line; N]>,
}

impl<const N: usize> Grid<N> {
    pub(crate) fn new(columns: [Column; N], rows: impl IntoIterator<Item = [Line; N]>) -> Self {
        Self { columns, rows: rows.into_iter().collect() }
    }

    /// Renders the titles and rows to fit `screen`. Omits empty columns, and returns no lines if there are no
    /// rows.
    pub(crate) fn render(&self, screen: &Screen) -> Vec<Line> {
        if self.rows.is_empty() {
            return Vec::new();
        }

        let shown = self.layout_columns(screen.columns);
        let titles = self.columns.map(|column| Line::styled(Tone::Faint, column.title));
        let line = |row: &[Line; N]| {
            let mut line = Line::default();
            for (n, &ShownColumn { index, width }) in shown.iter().enumerate() {
                let cell = row[index].clone().truncate(width, screen.ellipsis());
                let padding = width.saturating_sub(cell.width());
                let before = if self.columns[index].right_aligned { padding } else { 0 };
                let gap = if n == 0 { 0 } else { COLUMN_GAP };
                line = line
                    .append(Line::spaces(gap + before))
                    .append(cell)
                    .append(Line::spaces(padding - before));
            }
            screen.fit(line)
        };
        std::iter::once(&titles).chain(&self.rows).map(line).collect()
    }

    /// Chooses the columns that fit into `available` cells.
    fn layout_columns(&self, available: usize) -> Vec<ShownColumn> {
        let mut shown = Vec::new();
        for (index, column) in self.columns.iter().enumerate() {
            let widest = self.rows.iter().map(|row| row[index].width()).max().unwrap_or(0);
            if widest > 0 {
                shown.push(ShownColumn { index, width: widest.max(display_width(column.title)) });
            }
        }

        // Drop the least important columns until truncation would leave the others readable.
        let drop_priority = |column: &ShownColumn| self.columns[column.index].drop_priority;
        while total_width(&shown, PREFERRED_MIN_WIDTH) > available {
            let highest = shown.iter().map(drop_priority).max().unwrap_or(0);
            if highest == 0 {
                break;
            }
            shown.retain(|column| drop_priority(column) != highest);
        }

        // Truncate the widest columns first.
        let mut max_width = shown.iter().map(|column| column.width).max().unwrap_or(0).min(available);
        while max_width > MIN_COLUMN_WIDTH && total_width(&shown, max_width) > available {
            max_width -= 1;
        }
        for column in &mut shown {
            column.width = column.width.min(max_width);
        }
        shown
    }
}

/// Returns the width of a row if each column is truncated to `max_width`.
fn total_width(columns: &[ShownColumn], max_width: usize) -> usize {
    let with_gaps: usize = columns.iter().map(|column| column.width.min(max_width) + COLUMN_GAP).sum();
    with_gaps.saturating_sub(COLUMN_GAP)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render_with_width(columns: usize) -> String {
        let titles = [Column::text("TASK", 0), Column::text("WORKER", 1), Column::number("LAG", 0)];
        let rows = [["订单订单订单", "w1", "5 s"], ["shop", "w2", "12 min"]].map(|row| row.map(Line::plain));
        let screen = Screen { columns, unicode: true, ..Screen::PIPE };
        screen.render(&Grid::new(titles, rows).render(&screen))
    }

    #[test]
    fn columns_are_dropped_before_names_are_truncated() {
        assert_eq!(
            render_with_width(80),
            "TASK          WORKER     LAG\n订单订单订单  w1         5 s\nshop          w2      12 min"
        );
        assert_eq!(render_with_width(20), "TASK             LAG\n订单订单订单     5 s\nshop          12 min");
        assert_eq!(render_with_width(16), "TASK         LAG\n订单订…      5 s\nshop      12 min");
        for columns in 0..30 {
            assert!(
                render_with_width(columns).lines().all(|line| display_width(line) <= columns),
                "{}",
                render_with_width(columns)
            );
        }
    }
}
