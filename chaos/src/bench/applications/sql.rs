//! Builds the SQL that several workloads share.
use std::ops::Range;

/// Joins the texts of `numbers` with commas.
pub(super) fn list(numbers: Range<u32>, text: impl FnMut(u32) -> String) -> String {
    numbers.map(text).collect::<Vec<_>>().join(",")
}

/// Returns the statements that create a table, and fill it with `values` for each `i` below `rows`.
pub(super) fn filled_table(name: &str, columns: &str, values: &str, rows: u32) -> String {
    format!(
        "CREATE TABLE {name} ({columns}); INSERT INTO {name} SELECT {values} FROM numbers WHERE i < {rows}"
    )
}
