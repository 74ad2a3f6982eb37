//! Works out, once for each table, the indexes and child tables whose pages `page_reads` queries.
use crate::{
    model::{ColumnType, Key, TableModel, TypeKind},
    quote::quote_identifier,
    row::writer::{
        cascades::ForeignKeyLink,
        fragments::{EncodedChange, RowKind, SqlFragments, has_bit},
    },
};

/// Limits the rows that one join reads, because a parent row can have any number of children.
const MAX_CHILD_ROWS: usize = 256;

/// A secondary index in which a query can find the entry of one row.
#[derive(Debug, Clone)]
pub(super) struct IndexLookup {
    /// The table with a hint for the index, under the alias `i`.
    pub(super) table: String,
    /// The source positions of the columns. Those of a non-unique index end with the primary key.
    pub(super) columns: Vec<usize>,
    /// The query for the entries that rows have before their change.
    pub(super) current_entries: JoinQuery,
    /// The least size of each column in an entry. `None` if a range condition cannot scan the index in both directions.
    pub(super) least_sizes: Option<Vec<StoredSize>>,
}

/// A lower bound of the bytes that a value takes in an index.
#[derive(Debug, Clone, Copy)]
pub(super) enum StoredSize {
    Fixed(usize),
    /// The size follows from the value's literal.
    Variable,
}

impl StoredSize {
    /// Returns `None` for a type whose literals are not compared in the order of its index.
    fn of_type(ty: &ColumnType) -> Option<Self> {
        use TypeKind::*;
        Some(match ty.kind {
            TinyInt | SmallInt | Year => Self::Fixed(1),
            MediumInt | Int | Decimal | Date | DateTime | Timestamp => Self::Fixed(3),
            BigInt => Self::Fixed(8),
            Char | Binary => Self::Fixed(ty.length.unwrap_or(1) as usize),
            VarChar | VarBinary => Self::Variable,
            _ => return None,
        })
    }

    pub(super) fn bytes(self, literal: &[u8]) -> usize {
        let quote = literal.iter().position(|byte| *byte == b'\'');
        match (self, quote) {
            (Self::Fixed(bytes), _) => bytes,
            (Self::Variable, Some(quote)) => literal.len().saturating_sub(quote + 2),
            (Self::Variable, None) => 0,
        }
    }
}

impl IndexLookup {
    pub(super) fn is_changed_by(&self, fragments: &SqlFragments, change: &EncodedChange) -> bool {
        change.kind != RowKind::Update
            || self.columns.iter().any(|&i| has_bit(fragments.get(change.changed), i))
    }
}

/// The text before and after the changed table and its condition.
#[derive(Debug, Clone)]
pub(super) struct JoinQuery {
    pub(super) prefix: String,
    pub(super) suffix: String,
}

impl JoinQuery {
    /// Joins the `own` columns of the changed rows to the `other` columns of `table`, whose alias is `i`.
    fn new(selected: &str, own: &[String], table: &str, other: &[String]) -> Self {
        let conditions: Vec<_> =
            own.iter().zip(other).map(|(own, other)| format!("i.{other}=r.{own}")).collect();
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
pub(crate) struct PageReads {
    pub(super) indexes: Vec<IndexLookup>,
    pub(super) children: Vec<JoinQuery>,
}

impl PageReads {
    pub(crate) fn for_table(source: &TableModel, target: &TableModel) -> Self {
        let lookup = |key: &Key| {
            let mut columns = target.full_key_columns(key)?;
            if !key.unique {
                let mut primary = target.full_key_columns(target.keys.iter().find(|key| key.primary)?)?;
                primary.retain(|column| !columns.contains(column));
                columns.extend(primary);
            }

            let names = || columns.iter().map(|&i| target.columns[i].name.as_str());
            let quoted: Vec<_> = names().map(quote_identifier).collect();
            let table = format!("{} i FORCE INDEX ({})", target.name.quoted(), quote_identifier(&key.name));

            // With a descending part, ORDER BY would sort half of the index, so neighbouring pages are read only if
            // the index and the primary key are ascending.
            let is_ascending = |key: &Key| key.parts.iter().all(|part| !part.descending);
            let is_ordered =
                is_ascending(key) && target.keys.iter().filter(|key| key.primary).all(is_ascending);
            let sizes = columns.iter().map(|&i| StoredSize::of_type(&target.columns[i].ty));

            Some(IndexLookup {
                least_sizes: if is_ordered { sizes.collect() } else { None },
                columns: names().map(|name| source.column_index(name)).collect::<Option<_>>()?,
                current_entries: JoinQuery::new("1", &quoted, &table, &quoted),
                table,
            })
        };
        let secondary = target.keys.iter().filter(|key| !key.primary && !key.special);
        Self { indexes: secondary.filter_map(lookup).collect(), children: Vec::new() }
    }

    /// Adds the rows of those `tables` that refer to `parent`.
    pub(crate) fn add_children(&mut self, parent: &TableModel, tables: &[TableModel]) {
        for child in tables {
            // The query selects a column that is in no index. Otherwise the server would read only an index, and not
            // the rows.
            let unindexed = child
                .columns
                .iter()
                .find(|column| !child.keys.iter().any(|key| key.has_column(&column.name)));
            let selected = match unindexed {
                Some(column) => format!("LENGTH(i.{})", quote_identifier(&column.name)),
                None => "i.*".to_owned(),
            };

            let table = format!("{} i", child.name.quoted());
            let links =
                child.foreign_keys.iter().filter_map(|key| ForeignKeyLink::from_foreign_key(child, key));
            for link in links.filter(|link| link.refers_to(&parent.name.quoted())) {
                self.children.push(JoinQuery::new(&selected, &link.referenced, &table, &link.columns));
            }
        }
    }
}
