//! Searches for the values of excluded columns in places that the comparison of tables does not read.
use anyhow::Result;

use crate::differential::{background::read_log_text, servers::Servers, snapshot::quote};

/// The start of every value that the grammar writes to a column named `card`.
const MARKER: &str = "SECRET";

/// Returns whether a text has a marked value, plainly or as the hexadecimal digits of a literal.
pub(super) fn has_marker(text: &str) -> bool {
    let digits = String::from_iter(MARKER.bytes().map(|byte| format!("{byte:02X}")));
    text.contains(MARKER) || text.to_uppercase().contains(&digits)
}

/// Describes each marked value in the worker's log after `log_offset`, in its report, and in the target's meta schema.
pub(super) async fn find_leaks(servers: &mut Servers, log_offset: u64) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for line in read_log_text(servers, log_offset)?.lines() {
        texts.push(("the log".to_owned(), line.to_owned()));
    }
    texts.push(("the report".to_owned(), format!("{:?}", servers.report())));

    let columns = "SELECT CONCAT(TABLE_NAME, '.', COLUMN_NAME) FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'dm_meta' \
                   AND TABLE_NAME LIKE 't1\\_%' AND DATA_TYPE REGEXP 'char|text|blob|binary|json'";
    for name in servers.target.column(columns).await? {
        let Some((table, column)) = name.split_once('.') else { continue };
        let query =
            format!("SELECT HEX({0}) FROM dm_meta.{1} WHERE {0} IS NOT NULL", quote(column), quote(table));
        for value in servers.target.column(&query).await? {
            texts.push((format!("dm_meta.{name}"), value));
        }
    }

    let leaks = texts.iter().filter(|(_, text)| has_marker(text));
    Ok(leaks.map(|(place, text)| format!("an excluded value is in {place}: {text}")).collect())
}
