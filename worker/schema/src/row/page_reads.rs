//! Queries that make the target read the pages which row changes will need. Their results have no meaning.
use super::{
    EncodedChange, RowKind, RowWriter, SqlFragments,
    cascades::ForeignKeyLink,
    fragments::has_bit,
    sorted_rows::{push_all, push_list},
};
use crate::{Key, TableModel, quote_identifier};

/// One connection reads the pages of a query one after the other, so short queries keep more reads in progress.
const ROWS_PER_QUERY: usize = 16;
/// Each row has its own lookup. For a list of keys and stale statistics, MySQL scans a covering index despite the hint.
const UNION: &[u8] = b" UNION ALL ";
/// A parent row can have any number of children.
const MAX_CHILD_ROWS: usize = 256;

/// A secondary index in which a query can find the entry of one row.
#[derive(Debug, Clone)]
struct IndexLookup {
    /// The table with a hint for the index, under the alias `i`.
    table: String,
    /// The source positions of the columns. Those of a non-unique index end with the primary key.
    columns: Vec<usize>,
    /// The query for the entries that rows have before their change.
    current_entries: JoinQuery,
}

/// The text before and after the changed table and its condition.
#[derive(Debug, Clone)]
struct JoinQuery {
    prefix: String,
    suffix: String,
}

impl JoinQuery {
    /// Joins the `own` columns of the changed rows to the `other` columns of `table`, whose alias is `i`.
    fn new(selected: &str, own: &[String], table: &str, other: &[String]) -> Self {
        let conditions =
            Vec::from_iter(own.iter().zip(other).map(|(own, other)| format!("i.{other}=r.{own}")));
        Self {
            prefix: format!("SELECT {selected} FROM (SELECT {} FROM ", own.join(",")),
            suffix: format!(
                ") r STRAIGHT_JOIN {table} ON {} LIMIT {MAX_CHILD_ROWS}",
                conditions.join(" AND ")
            ),
        }
    }
}

/// The pages that a change needs in addition to its row.
#[derive(Debug, Clone, Default)]
pub(super) struct PageReads {
    indexes: Vec<IndexLookup>,
    children: Vec<JoinQuery>,
}

impl PageReads {
    pub fn for_table(source: &TableModel, target: &TableModel) -> Self {
        let lookup = |key: &Key| {
            let mut columns = target.full_key_columns(key)?;
            if !key.unique {
                let mut primary = target.full_key_columns(target.keys.iter().find(|key| key.primary)?)?;
                primary.retain(|column| !columns.contains(column));
                columns.extend(primary);
            }
            let names = || columns.iter().map(|&i| target.columns[i].name.as_str());
            let quoted = Vec::from_iter(names().map(quote_identifier));
            let table = format!("{} i FORCE INDEX ({})", target.name.quoted(), quote_identifier(&key.name));
            Some(IndexLookup {
                columns: names().map(|name| source.column_index(name)).collect::<Option<_>>()?,
                current_entries: JoinQuery::new("1", &quoted, &table, &quoted),
                table,
            })
        };
        let secondary = target.keys.iter().filter(|key| !key.primary && !key.special);
        Self { indexes: secondary.filter_map(lookup).collect(), children: Vec::new() }
    }

    /// Adds the rows of those `tables` that refer to `parent`.
    pub fn add_children(&mut self, parent: &TableModel, tables: &[TableModel]) {
        for child in tables {
            // Without a column that no index has, the server would not read the rows.
            let unindexed = child
                .columns
                .iter()
                .find(|column| !child.keys.iter().any(|key| key.has_column(&column.name)));
            let selected = unindexed.map_or_else(
                || "i.*".to_owned(),
                |column| format!("LENGTH(i.{})", quote_identifier(&column.name)),
            );
            let table = format!("{} i", child.name.quoted());
            let links =
                child.foreign_keys.iter().filter_map(|key| ForeignKeyLink::from_foreign_key(child, key));
            for link in links.filter(|link| link.refers_to(&parent.name.quoted())) {
                self.children.push(JoinQuery::new(&selected, &link.referenced, &table, &link.columns));
            }
        }
    }
}

impl RowWriter {
    /// Appends the queries for the changes of one statement. `cascades` means that they run foreign key actions.
    pub fn push_page_reads(
        &self,
        queries: &mut Vec<Vec<u8>>,
        fragments: &SqlFragments,
        changes: &[EncodedChange],
        cascades: bool,
    ) {
        let mut changes =
            Vec::from_iter(changes.iter().filter(|change| !fragments.get(change.key).is_empty()));
        if self.integer_key().is_some() {
            // The statement visits its rows in this order.
            changes.sort_by_key(|change| change.number);
        }
        // A cascade needs several pages for each row.
        for changes in changes.chunks(if cascades { 2 } else { ROWS_PER_QUERY }) {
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
                let changes_index = |change: &&EncodedChange| {
                    index.columns.iter().any(|&i| has_bit(fragments.get(change.changed), i))
                };
                if kind == RowKind::Update && !changes.iter().any(changes_index) {
                    continue;
                }
                if kind != RowKind::Insert {
                    queries.push(query_rows(&index.current_entries.prefix, &index.current_entries.suffix));
                }
                queries.extend(self.new_entries_query(index, fragments, changes));
            }
            if cascades {
                queries.extend(
                    self.page_reads.children.iter().map(|join| query_rows(&join.prefix, &join.suffix)),
                );
            }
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
            let mut sql = format!("SELECT 1 FROM {}", index.table).into_bytes();
            let mut separator = " WHERE ";
            for &column in &index.columns {
                let (_, value) = self.written_columns(fragments, change).find(|(i, _)| *i == column)?;
                push_all(
                    &mut sql,
                    &[separator.as_bytes(), &self.columns[column].quoted, b"=", fragments.get(value)],
                );
                separator = " AND ";
            }
            lookups.push(sql);
        }
        Some(lookups.join(UNION))
    }
}
