//! A definition as far as merging depends on it, as text that is the same for the same columns and keys.

use crate::model::{Column, Generated, Key, KeyPart, TableModel, TypeKind};
use crate::quote::quote_identifier;

impl TableModel {
    /// A `CREATE TABLE` without names of its own, with columns and keys in a fixed order and without defaults, so that shards that are
    /// alike have one text. [`TableModel::parse_create`] reads it.
    pub fn shape(&self) -> String {
        let mut lines: Vec<String> = self.columns.iter().map(column).collect();
        lines.sort();
        let mut keys: Vec<String> = self.keys.iter().map(key).collect();
        keys.sort();
        keys.dedup();
        lines.append(&mut keys);
        format!("CREATE TABLE t ({})", lines.join(", "))
    }
}

fn column(column: &Column) -> String {
    let mut text = format!("{} {}", quote_identifier(&column.name.to_lowercase()), type_of(column));
    if column.ty.unsigned {
        text.push_str(" UNSIGNED");
    }
    column.push_charset(&mut text);
    match column.generated {
        Generated::No => {}
        Generated::Virtual => text.push_str(" AS (1) VIRTUAL"),
        Generated::Stored | Generated::RowPeriod => text.push_str(" AS (1) STORED"),
    }
    text.push_str(if column.nullable { " NULL" } else { " NOT NULL" });
    text
}

/// The type without what is only shown: the width of a number.
fn type_of(column: &Column) -> String {
    use TypeKind::*;
    let ty = &column.ty;
    let is_shown = matches!(ty.kind, TinyInt | SmallInt | MediumInt | Int | BigInt | Year | Date);
    format!("{}{}", ty.kind.name(), if is_shown { String::new() } else { ty.parameters() })
}

fn key(key: &Key) -> String {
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
