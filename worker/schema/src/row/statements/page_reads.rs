//! Queries that make the target read the pages which row changes will need. Their results have no meaning.
use super::{
    page_read_plan::{IndexLookup, StoredSize},
    sorted_rows::{push_all, push_list},
};
use crate::row::writer::{
    fragments::{EncodedChange, RowKind, SqlFragments},
    row_writer::RowWriter,
};

/// One connection reads the pages of a query one after the other, so short queries keep more reads in progress.
const ROWS_PER_QUERY: usize = 8;
/// A neighbour needs its own statement, because MySQL skips the index dives only outside a UNION.
const ROWS_PER_NEIGHBOUR_QUERY: usize = 4;
const PAGE_BYTES: usize = 16 << 10;
/// The size of a record's header, and of the shortest usual primary key.
const ENTRY_OVERHEAD_BYTES: usize = 9;
/// Each row has its own lookup. For a list of keys and stale statistics, MySQL scans a covering index despite the hint.
const UNION: &[u8] = b" UNION ALL ";

impl RowWriter {
    /// Appends the queries for the changes of one statement. `cascades` means that they run foreign key actions.
    pub fn push_page_reads(
        &self,
        queries: &mut Vec<Vec<u8>>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
        cascades: bool,
    ) {
        let mut changes: Vec<_> =
            changes.iter().filter(|change| !fragments.get(change.key).is_empty()).collect();
        if self.integer_key().is_some() {
            // The statement visits its rows in the order of the key, so their pages are read in that order.
            changes.sort_by_key(|change| change.number);
        }

        // A cascade needs several pages for each row, so its queries have fewer rows.
        let rows_per_query = if cascades { 2 } else { ROWS_PER_QUERY };
        for changes in changes.chunks(rows_per_query) {
            let kind = changes[0].kind;
            let query_rows = |prefix: &str, suffix: &str| {
                let mut sql = Vec::new();
                push_list(&mut sql, UNION, changes, |out, change| {
                    push_all(out, &[b"(", prefix.as_bytes()]);
                    self.push_table_with_hint(out);
                    push_all(out, &[b" WHERE ", fragments.get(change.key), suffix.as_bytes(), b")"]);
                });
                sql
            };

            queries.push(query_rows("SELECT 1 FROM ", ""));
            for index in &self.page_reads.indexes {
                if !changes.iter().any(|change| index.is_changed_by(fragments, change)) {
                    continue;
                }
                if kind != RowKind::Insert {
                    queries.push(query_rows(&index.current_entries.prefix, &index.current_entries.suffix));
                }
                queries.extend(self.new_entries_query(index, fragments, changes));
            }

            if cascades {
                for join in &self.page_reads.children {
                    queries.push(query_rows(&join.prefix, &join.suffix));
                }
            }
        }
    }

    /// Appends the queries for both neighbours of the index pages into which the changes insert an entry.
    pub fn push_neighbour_reads(
        &self,
        queries: &mut Vec<Vec<u8>>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
    ) {
        for index in &self.page_reads.indexes {
            let Some(sizes) = &index.least_sizes else { continue };
            let entries = changes
                .iter()
                .filter(|change| index.is_changed_by(fragments, change))
                .filter_map(|change| self.new_entry(index, fragments, change));
            let scans: Vec<_> = entries.map(|entry| neighbour_scans(&index.table, &entry, sizes)).collect();
            queries.extend(scans.chunks(ROWS_PER_NEIGHBOUR_QUERY).map(|scans| scans.join(&b';')));
        }
    }

    /// Returns the query for the positions at which the changes insert index entries, if they have all values.
    fn new_entries_query(
        &self,
        index: &IndexLookup,
        fragments: &SqlFragments,
        changes: &[&EncodedChange],
    ) -> Option<Vec<u8>> {
        let mut lookups = Vec::new();
        for change in changes {
            let mut sql = format!("SELECT 1 FROM {} WHERE ", index.table).into_bytes();
            push_comparison(&mut sql, &self.new_entry(index, fragments, change)?, b"=");
            lookups.push(sql);
        }
        Some(lookups.join(UNION))
    }

    /// Returns the entry that a change writes into an index, if the change has all of its values.
    fn new_entry<'a>(
        &'a self,
        index: &IndexLookup,
        fragments: &'a SqlFragments,
        change: &EncodedChange,
    ) -> Option<Vec<EntryPart<'a>>> {
        let part = |&column: &usize| {
            let (_, value) = self.written_columns(fragments, change).find(|(i, _)| *i == column)?;
            Some(EntryPart { column: &self.columns[column].quoted, value: fragments.get(value) })
        };
        index.columns.iter().map(part).collect()
    }
}

struct EntryPart<'a> {
    column: &'a [u8],
    value: &'a [u8],
}

/// Appends a condition that compares the last of `parts` with `operator`, and all others for equality.
fn push_comparison(out: &mut Vec<u8>, parts: &[EntryPart<'_>], operator: &[u8]) {
    let Some((last, equal)) = parts.split_last() else { return };
    for part in equal {
        push_all(out, &[part.column, b"=", part.value, b" AND "]);
    }
    push_all(out, &[last.column, operator, last.value]);
}

/// Returns two statements that each pass as many entries as a page can hold, starting at `entry`.
fn neighbour_scans(table: &str, entry: &[EntryPart<'_>], sizes: &[StoredSize]) -> Vec<u8> {
    let entry_bytes: usize = entry.iter().zip(sizes).map(|(part, size)| size.bytes(part.value)).sum();
    let limit = format!(" LIMIT {},1", PAGE_BYTES / (entry_bytes + ENTRY_OVERHEAD_BYTES));

    let push_scan = |out: &mut Vec<u8>, operator: &[u8]| {
        push_all(out, &[b"SELECT 1 FROM ", table.as_bytes(), b" WHERE "]);
        // The range optimizer does not use an index for a comparison of rows, so `(a,b)>(1,2)` is written as
        // `a>1 OR a=1 AND b>2`.
        push_list(out, b" OR ", 1..=entry.len(), |out, parts| {
            push_comparison(out, &entry[..parts], operator)
        });
    };

    let mut sql = Vec::new();
    // ORDER BY would cause index dives, so the forward scan has none. The backward scan needs it, and the dives are
    // harmless there, because its range starts at the first page.
    push_scan(&mut sql, b">");
    push_all(&mut sql, &[limit.as_bytes(), b";"]);
    push_scan(&mut sql, b"<");
    sql.extend_from_slice(b" ORDER BY ");
    push_list(&mut sql, b",", entry, |out, part| push_all(out, &[part.column, b" DESC"]));
    sql.extend_from_slice(limit.as_bytes());
    sql
}
