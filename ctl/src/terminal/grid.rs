//! A table that fits the screen: it gives up the columns that matter least, then shortens the widest.

use super::{Line, Screen, Tone, width};

const GAP: usize = 2;
/// Names and messages are shortened to this before a column is given up.
const ROOMY: usize = 24;
/// No column is shortened to less.
const NARROWEST: usize = 6;

#[derive(Clone, Copy, Debug)]
pub struct Column {
    title: &'static str,
    right: bool,
    /// The column with the highest one goes first; 0 never goes.
    spare: u8,
}

impl Column {
    pub const fn text(title: &'static str, spare: u8) -> Self {
        Self { title, right: false, spare }
    }

    pub const fn number(title: &'static str, spare: u8) -> Self {
        Self { title, right: true, spare }
    }
}

/// Columns, and rows of as many cells.
pub struct Grid<const N: usize> {
    columns: [Column; N],
    rows: Vec<[Line; N]>,
}

impl<const N: usize> Grid<N> {
    pub fn new(columns: [Column; N], rows: impl IntoIterator<Item = [Line; N]>) -> Self {
        Self { columns, rows: rows.into_iter().collect() }
    }

    /// Titles and rows; nothing where there are no rows. Empty columns are left out.
    pub fn lines(&self, screen: &Screen) -> Vec<Line> {
        if self.rows.is_empty() {
            return Vec::new();
        }
        let shown = self.widths(screen.columns);
        let titles = self.columns.map(|column| Line::of(Tone::Faint, column.title));
        let line = |row: &[Line; N]| {
            let mut line = Line::default();
            for (n, (column, cells)) in shown.iter().enumerate() {
                let cell = row[*column].clone().cut(*cells, screen.ellipsis());
                let rest = cells.saturating_sub(cell.width());
                let before = if self.columns[*column].right { rest } else { 0 };
                let gap = if n == 0 { 0 } else { GAP };
                line = line.then(Line::blanks(gap + before)).then(cell).then(Line::blanks(rest - before));
            }
            screen.fit(line)
        };
        std::iter::once(&titles).chain(&self.rows).map(line).collect()
    }

    /// The columns that are shown, each with its width.
    fn widths(&self, room: usize) -> Vec<(usize, usize)> {
        let widest = |column: usize| self.rows.iter().map(|row| row[column].width()).max().unwrap_or(0);
        let filled = (0..N).map(|column| (column, widest(column))).filter(|(_, cells)| *cells > 0);
        let mut shown: Vec<(usize, usize)> =
            filled.map(|(column, cells)| (column, cells.max(width(self.columns[column].title)))).collect();
        let needed = |shown: &[(usize, usize)], most: usize| {
            shown.iter().map(|(_, cells)| most.min(*cells) + GAP).sum::<usize>().saturating_sub(GAP)
        };
        while needed(&shown, ROOMY) > room {
            let spare = shown.iter().map(|(column, _)| self.columns[*column].spare).max().unwrap_or(0);
            if spare == 0 {
                break;
            }
            shown.retain(|(column, _)| self.columns[*column].spare != spare);
        }
        let mut most = shown.iter().map(|(_, cells)| *cells).max().unwrap_or(0).min(room);
        while most > NARROWEST && needed(&shown, most) > room {
            most -= 1;
        }
        shown.into_iter().map(|(column, cells)| (column, cells.min(most))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(columns: usize) -> String {
        let titles = [Column::text("TASK", 0), Column::text("WORKER", 1), Column::number("LAG", 0)];
        let rows = [["订单订单订单", "w1", "5 s"], ["shop", "w2", "12 min"]].map(|row| row.map(Line::plain));
        let screen = Screen { columns, unicode: true, ..Screen::PIPE };
        screen.text(&Grid::new(titles, rows).lines(&screen))
    }

    #[test]
    fn columns_go_before_names_are_cut() {
        assert_eq!(
            shown(80),
            "TASK          WORKER     LAG\n订单订单订单  w1         5 s\nshop          w2      12 min"
        );
        assert_eq!(shown(20), "TASK             LAG\n订单订单订单     5 s\nshop          12 min");
        assert_eq!(shown(16), "TASK         LAG\n订单订…      5 s\nshop      12 min");
        for columns in 0..30 {
            assert!(shown(columns).lines().all(|line| width(line) <= columns), "{}", shown(columns));
        }
    }
}
