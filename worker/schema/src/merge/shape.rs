//! The shape of a table: a canonical text of the columns and keys that matter for a shard merge.

use super::compatibility::incompatibilities;
use crate::model::{Column, Generated, Key, KeyPart, TableModel, TypeKind};
use crate::quote::quote_identifier;

impl TableModel {
    /// Returns a canonical CREATE TABLE that is equal for equivalent shards. It has sorted columns and
    /// indexes, and no defaults, table name or index names. [`TableModel::parse_create`] can parse it.
    pub fn shape(&self) -> String {
        let mut lines: Vec<String> = self.columns.iter().map(column_shape).collect();
        lines.sort();
        let mut keys: Vec<String> = self.keys.iter().map(key_shape).collect();
        keys.sort();
        keys.dedup();
        lines.append(&mut keys);
        format!("CREATE TABLE t ({})", lines.join(", "))
    }

    /// Returns whether two shards have the same column types and unique keys, however their servers print them.
    pub fn has_same_shape(&self, other: &Self) -> bool {
        self.columns.len() == other.columns.len()
            && incompatibilities(self, other).is_empty()
            && incompatibilities(other, self).is_empty()
    }
}

/// Formats a column for [`TableModel::shape`].
fn column_shape(column: &Column) -> String {
    let mut text = format!("{} {}", quote_identifier(&column.name.to_lowercase()), type_shape(column));
    if column.ty.unsigned {
        text.push_str(" UNSIGNED");
    }
    column.push_charset(&mut text);
    match column.generated {
        Generated::No => {}
        Generated::Virtual => text.push_str(&format!(" AS ({}) VIRTUAL", column.canonical_expression())),
        Generated::Stored | Generated::RowPeriod => {
            text.push_str(&format!(" AS ({}) STORED", column.canonical_expression()))
        }
    }
    text.push_str(if column.nullable { " NULL" } else { " NOT NULL" });
    text
}

/// Formats the data type of a column without its display width.
fn type_shape(column: &Column) -> String {
    use TypeKind::*;
    let ty = &column.ty;
    let is_display_width = matches!(ty.kind, TinyInt | SmallInt | MediumInt | Int | BigInt | Year | Date);
    format!("{}{}", ty.kind.name(), if is_display_width { String::new() } else { ty.format_parameters() })
}

/// Formats an index, without its name, for [`TableModel::shape`].
fn key_shape(key: &Key) -> String {
    let part = |part: &KeyPart| match (&part.column, part.prefix) {
        (Some(column), Some(prefix)) => format!("{}({prefix})", quote_identifier(&column.to_lowercase())),
        (Some(column), None) => quote_identifier(&column.to_lowercase()),
        (None, _) => "(1)".to_owned(),
    };
    let kind = match key {
        Key { primary: true, .. } => "PRIMARY KEY",
        Key { unique: true, .. } => "UNIQUE KEY",
        Key { special: true, .. } => "FULLTEXT KEY",
        _ => "KEY",
    };
    let parts: Vec<String> = key.parts.iter().map(part).collect();
    format!("{kind} ({})", parts.join(","))
}
