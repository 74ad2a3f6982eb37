//! Orders the long rows of an INSERT so that concurrent writers fill InnoDB's pages.
//!
//! When InnoDB splits the last page of a writer's range, it moves the first row of the next range along. That row
//! leaves a gap in every page. With rows of 5 KB, the table can become twice as large.
//!
//! A statement therefore starts with a small row from its end, which InnoDB moves along instead. It ends with one row for each
//! page, which fills the gap. The sizes are estimates, and a wrong estimate only loses the gain.
use std::ops::Range;

/// Ascending inserts fill this much of a page of 16 KiB.
const PAGE_BYTES: usize = 15_200;
/// The rest of a page, which only other inserts and updates may use.
const RESERVE_BYTES: usize = 1000;
/// The header and the system columns of a record.
const RECORD_OVERHEAD_BYTES: usize = 20;
/// A longer row stores its long values in other pages, and leaves a short record.
const MAX_RECORD_BYTES: usize = 8100;
const SHORT_RECORD_BYTES: usize = 100;

/// Returns `statement` with its rows reordered. `rows` are their ranges, which only commas separate.
pub(super) fn reorder_rows(statement: &[u8], rows: &[Range<usize>]) -> Vec<u8> {
    let mut reordered = Vec::with_capacity(statement.len());
    let header_bytes = rows.first().map_or(statement.len(), |row| row.start);
    reordered.extend_from_slice(&statement[..header_bytes]);

    let sizes = Vec::from_iter(rows.iter().map(|row| record_bytes(row.len())));
    for (position, row) in insert_order(&sizes).into_iter().enumerate() {
        if position > 0 {
            reordered.push(b',');
        }
        reordered.extend_from_slice(&statement[rows[row].clone()]);
    }
    reordered
}

/// Estimates the space that a row takes in a page of the clustered index.
fn record_bytes(sql_bytes: usize) -> usize {
    let bytes = sql_bytes + RECORD_OVERHEAD_BYTES;
    if bytes > MAX_RECORD_BYTES { SHORT_RECORD_BYTES } else { bytes }
}

/// Returns the order in which to insert records with ascending keys and these `sizes`.
fn insert_order(sizes: &[usize]) -> Vec<usize> {
    let mut order = Vec::with_capacity(sizes.len());
    // Each pass handles the rows up to the last of the smallest rows. Rounding lets similar rows share one pass.
    while let Some(moved) = (order.len()..sizes.len()).rev().min_by_key(|row| sizes[*row] / RESERVE_BYTES) {
        let before = order.len()..moved;
        order.push(moved);

        let mut fillers = Vec::new();
        let mut used = sizes[moved];
        for row in before {
            used += sizes[row];
            if used > PAGE_BYTES && sizes[row] <= sizes[moved] + RESERVE_BYTES {
                fillers.push(row);
                used = sizes[moved];
            } else {
                order.push(row);
            }
        }
        order.append(&mut fillers);
    }
    order
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_moved_row_comes_first_and_one_row_of_each_page_last() {
        assert_eq!(insert_order(&[5000; 7]), [6, 0, 1, 3, 4, 2, 5]);
        assert_eq!(insert_order(&[7000; 5]), [4, 0, 2, 1, 3]);
        assert_eq!(insert_order(&[7000, 7000, 7000, 100, 7000, 7000]), [3, 0, 1, 2, 5, 4]);
    }

    proptest! {
        #[test]
        fn a_statement_keeps_each_row_once(sizes in prop::collection::vec(0_usize..10_000, 1..40)) {
            let mut rows = Vec::from_iter(sizes.iter().enumerate().map(|(id, size)| format!("({id} {})", "x".repeat(*size))));
            let mut statement = String::from("VALUES");
            let mut ranges = Vec::new();
            for row in &rows {
                statement.push(if ranges.is_empty() { ' ' } else { ',' });
                ranges.push(statement.len()..statement.len() + row.len());
                statement.push_str(row);
            }
            let reordered = String::from_utf8(reorder_rows(statement.as_bytes(), &ranges)).unwrap();
            let mut found = Vec::from_iter(reordered.strip_prefix("VALUES ").unwrap().split(','));
            found.sort_unstable();
            rows.sort_unstable();
            prop_assert_eq!(found, rows);
        }
    }
}
