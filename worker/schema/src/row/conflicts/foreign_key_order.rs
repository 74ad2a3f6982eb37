//! Lets a cascading DELETE pass the earlier changes of its batch that concern none of the rows that it reaches.
//!
//! Deleting earlier only frees unique values. Later changes never pass the DELETE, because they may need such a value.

use dm_binlog::Value;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{key_column::KeyColumn, order_rule::OrderRule};
use crate::{
    model::{Column, TableModel},
    quote::quote_identifier,
    row::{
        change::{RowChange, RowImage},
        writer::cascades::{ForeignKeyLink, ReferentialAction},
    },
};

/// The columns on one side of a foreign key.
#[derive(Debug, Clone)]
struct Reference {
    /// The mark of a child row whose parent is unknown, and the seed of the marks of the others.
    unknown: u64,
    /// `None` if the worker cannot compare the values as the target does.
    columns: Option<Vec<KeyColumn>>,
}

impl Reference {
    fn new(link: &ForeignKeyLink, names: &[String], source: &TableModel, target: &TableModel) -> Self {
        let column = |name: &String| {
            let to = find_column(target, name)?;
            let index = source.column_index(&to.name)?;
            KeyColumn::new(index, &source.columns[index], to, None).ok()
        };
        let unknown = xxh3_64_with_seed(link.columns.concat().as_bytes(), table_mark(&link.child));
        Self { unknown, columns: names.iter().map(column).collect() }
    }

    /// Returns a mark that is equal for a parent row and its children, or `None` if the image lacks a column or a
    /// value cannot be normalised.
    fn mark(&self, image: RowImage<'_, '_>) -> Option<u64> {
        let mut bytes = Vec::with_capacity(64);
        for column in self.columns.as_ref()? {
            let value: Value<'_> = image[column.index]?;
            if !column.push_normalised(&mut bytes, &value).ok()? {
                return None;
            }
        }
        Some(xxh3_64_with_seed(&bytes, self.unknown))
    }
}

/// The rows that a deletion can reach.
#[derive(Debug, Clone, Default)]
struct Descendants {
    /// The foreign keys that identify child rows.
    children: Vec<Reference>,
    /// The marks of the tables in which any row may be reached.
    tables: Vec<u64>,
}

impl Descendants {
    /// Returns `None` if the order of two deletions can matter, or if a deletion updates rows.
    fn new(source: &TableModel, target: &TableModel, tables: &[TableModel]) -> Option<Self> {
        let mut links = Vec::new();
        for child in tables {
            for key in &child.foreign_keys {
                links.push((child, ForeignKeyLink::from_foreign_key(child, key)?));
            }
        }

        let root = target.name.quoted();
        let mut found = Self::default();
        let mut reached = vec![table_mark(&root)];
        let mut parents = vec![root.as_str()];
        while let Some(parent) = parents.pop() {
            for (child, link) in links.iter().filter(|(_, link)| link.refers_to(parent)) {
                let mark = table_mark(&link.child);
                // With two paths to a table, one deletion may remove the row that restricts another, so their order
                // matters. SET NULL updates rows.
                if reached.contains(&mark) || link.on_delete == ReferentialAction::SetNull {
                    return None;
                }
                reached.push(mark);
                if link.on_delete == ReferentialAction::Cascade {
                    parents.push(&link.child);
                }

                let compares_alike = |(own, other): (&String, &String)| {
                    let columns = find_column(target, own).zip(find_column(child, other));
                    columns.is_some_and(|(own, other)| have_same_equality(own, other))
                };
                if parent == root && link.referenced.iter().zip(&link.columns).all(compares_alike) {
                    found.children.push(Reference::new(link, &link.referenced, source, target));
                } else {
                    found.tables.push(mark);
                }
            }
        }
        Some(found)
    }
}

/// The foreign keys from and to one table.
#[derive(Debug, Clone, Default)]
pub(crate) struct ForeignKeyOrder {
    table: u64,
    parents: Vec<Reference>,
    descendants: Option<Descendants>,
}

impl ForeignKeyOrder {
    /// `descendants` are all target tables that a deletion can reach, if they are known.
    pub(crate) fn new(source: &TableModel, target: &TableModel, descendants: Option<&[TableModel]>) -> Self {
        let links =
            target.foreign_keys.iter().filter_map(|key| ForeignKeyLink::from_foreign_key(target, key));
        Self {
            table: table_mark(&target.name.quoted()),
            parents: links.map(|link| Reference::new(&link, &link.columns, source, target)).collect(),
            descendants: descendants.and_then(|tables| Descendants::new(source, target, tables)),
        }
    }

    /// Marks the table of a change, and the parent rows that its images refer to.
    pub(crate) fn mark_references(&self, change: RowChange<'_, '_>, rules: &mut Vec<OrderRule>) {
        let (before, after) = change.images();
        rules.push(OrderRule::Mark(self.table));
        for parent in &self.parents {
            for image in before.into_iter().chain(after) {
                rules.push(OrderRule::Mark(parent.mark(image).unwrap_or(parent.unknown)));
            }
        }
    }

    /// Orders a cascading DELETE after the changes of the rows that it may reach. Returns `None` if these are unknown.
    pub(crate) fn follow_children(&self, before: RowImage<'_, '_>, rules: &mut Vec<OrderRule>) -> Option<()> {
        let descendants = self.descendants.as_ref()?;
        rules.extend(descendants.tables.iter().copied().map(OrderRule::After));
        for child in &descendants.children {
            rules.extend([child.unknown, child.mark(before)?].map(OrderRule::After));
        }
        Some(())
    }
}

/// Returns whether two columns are known to treat the same values as equal.
fn have_same_equality(a: &Column, b: &Column) -> bool {
    let kind = a.ty.kind;
    kind == b.ty.kind
        && (kind.is_integer() || kind.is_text() || kind.is_binary())
        && a.charset == b.charset
        && a.collation == b.collation
}

fn table_mark(quoted: &str) -> u64 {
    xxh3_64(quoted.to_lowercase().as_bytes())
}

/// Finds a column by its quoted name in lower case.
fn find_column<'t>(table: &'t TableModel, quoted: &str) -> Option<&'t Column> {
    table.columns.iter().find(|column| quote_identifier(&column.name.to_lowercase()) == quoted)
}
