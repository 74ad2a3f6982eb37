//! A table that fits the screen by dropping the least important columns and then truncating the widest ones.

use super::{Line, Screen, Tone, display_width};

const COLUMN_GAP: usize = 2;
/// Columns are truncated to this width before any column is dropped.
const PREFERRED_MIN_WIDTH: usize = 24;
const MIN_COLUMN_WIDTH: usize = 6;

#[derive(Clone, Copy, Debug)]
pub struct Column {
    title: &'static str,
    right_aligned: bool,
    /// The column with the highest value is dropped first. A column with 0 is never dropped.
    drop_priority: u8,
}

impl Column {
    /// Defines a left-aligned column. On a narrow screen, the highest `drop_priority` is dropped first, and 0
    /// never.
    pub const fn text(title: &'static str, drop_priority: u8) -> Self {
        Self { title, right_aligned: false, drop_priority }
    }

    /// Defines a right-aligned column. On a narrow screen, the highest `drop_priority` is dropped first, and
    /// 0 never.
    pub const fn number(title: &'static str, drop_priority: u8) -> Self {
        Self { title, right_aligned: true, drop_priority }
    }
}

/// A table of `N` columns that adapts to the width of the screen.
pub struct Grid<const N: usize> {
    columns: [Column; N],
    rows: Vec<[Line; N]>,
}

impl<const N: usize> Grid<N> {
    pub fn new(columns: [Column; N], rows: impl IntoIterator<Item = [Line; N]>) -> Self {
        Self { columns, rows: rows.into_iter().collect() }
    }

    /// Renders the titles and rows to fit `screen`. Omits empty columns, and returns no lines if there are no
    /// rows.
    pub fn render(&self, screen: &Screen) -> Vec<Line> {
        if self.rows.is_empty() {
            return Vec::new();
        }
        let shown = self.layout_columns(screen.columns);
        let titles = self.columns.map(|column| Line::styled(Tone::Faint, column.title));
        let line = |row: &[Line; N]| {
            let mut line = Line::default();
            for (n, (column, cells)) in shown.iter().enumerate() {
                let cell = row[*column].clone().truncate(*cells, screen.ellipsis());
                let rest = cells.saturating_sub(cell.width());
                let before = if self.columns[*column].right_aligned { rest } else { 0 };
                let gap = if n == 0 { 0 } else { COLUMN_GAP };
                line =
                    line.append(Line::spaces(gap + before)).append(cell).append(Line::spaces(rest - before));
            }
            screen.fit(line)
        };
        std::iter::once(&titles).chain(&self.rows).map(line).collect()
    }

    /// Chooses the columns that fit into `available` cells, and returns the index and width of each.
    fn layout_columns(&self, available: usize) -> Vec<(usize, usize)> {
        let widest = |column: usize| self.rows.iter().map(|row| row[column].width()).max().unwrap_or(0);
        let filled = (0..N).map(|column| (column, widest(column))).filter(|(_, cells)| *cells > 0);
        let mut shown: Vec<(usize, usize)> = filled
            .map(|(column, cells)| (column, cells.max(display_width(self.columns[column].title))))
            .collect();
        let needed = |shown: &[(usize, usize)], max_width: usize| {
            shown
                .iter()
                .map(|(_, cells)| max_width.min(*cells) + COLUMN_GAP)
                .sum::<usize>()
                .saturating_sub(COLUMN_GAP)
        };
        while needed(&shown, PREFERRED_MIN_WIDTH) > available {
            let drop_priority =
                shown.iter().map(|(column, _)| self.columns[*column].drop_priority).max().unwrap_or(0);
            if drop_priority == 0 {
                break;
            }
            shown.retain(|(column, _)| self.columns[*column].drop_priority != drop_priority);
        }
        let mut max_width = shown.iter().map(|(_, cells)| *cells).max().unwrap_or(0).min(available);
        while max_width > MIN_COLUMN_WIDTH && needed(&shown, max_width) > available {
            max_width -= 1;
        }
        shown.into_iter().map(|(column, cells)| (column, cells.min(max_width))).collect()
    }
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
