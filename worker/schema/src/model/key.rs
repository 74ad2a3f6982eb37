//! Keys and foreign keys.

use super::column::same_name;
use super::wording::Wording;

/// One part of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPart {
    /// Column, or None for an expression (and anything else that is no plain column).
    pub column: Option<String>,
    /// Prefix length as written, in characters or bytes.
    pub prefix: Option<u32>,
    /// Descending order.
    pub descending: bool,
    /// What stands there where it is no column.
    pub expression: Wording,
}

impl KeyPart {
    /// A whole column.
    pub(super) fn column(name: &str) -> Self {
        KeyPart {
            column: Some(name.to_owned()),
            prefix: None,
            descending: false,
            expression: Wording::default(),
        }
    }
}

/// A key (index) of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// Name; `PRIMARY` for the primary key.
    pub name: String,
    /// Refuses duplicates.
    pub unique: bool,
    /// The primary key.
    pub primary: bool,
    /// FULLTEXT, SPATIAL or VECTOR: not an order of values.
    pub special: bool,
    /// Which of them.
    pub word: Wording,
    /// Parts in key order.
    pub parts: Vec<KeyPart>,
    /// The server made it for a foreign key, and drops it when another key begins with its columns. False where only
    /// `SHOW CREATE TABLE` was read, which does not tell.
    pub generated: bool,
}

impl Key {
    /// A key of whole columns.
    pub(super) fn of_columns(name: String, columns: &[String]) -> Self {
        let parts = columns.iter().map(|column| KeyPart::column(column)).collect();
        let word = Wording::default();
        Key { name, unique: false, primary: false, special: false, word, parts, generated: false }
    }

    /// Whatever a foreign key needs the other key for, this one does too: it begins with the same whole columns.
    pub(super) fn serves_as(&self, other: &Key) -> bool {
        !self.special
            && self.parts.len() >= other.parts.len()
            && self.parts.iter().zip(&other.parts).all(|(a, b)| match (&a.column, &b.column) {
                (Some(one), Some(two)) => {
                    same_name(one, two) && a.prefix == b.prefix && a.descending == b.descending
                }
                _ => false,
            })
    }

    /// A server may have made it for a foreign key, as far as its definition tells.
    pub(super) fn may_be_generated(&self) -> bool {
        let plain = |p: &KeyPart| p.column.is_some() && p.prefix.is_none() && !p.descending;
        !self.unique && !self.special && self.parts.iter().all(plain)
    }
}

/// A foreign key, as far as the order of writes depends on it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKey {
    /// Constraint name; the server makes one up where none is written.
    pub name: Option<String>,
    /// Columns of this table.
    pub columns: Vec<String>,
    /// Schema of the parent table; None for this table's own.
    pub parent_schema: Option<String>,
    /// Parent table.
    pub parent_table: String,
    /// A rule of ON DELETE or ON UPDATE that changes rows here (CASCADE, SET NULL, SET DEFAULT).
    pub cascades: bool,
    /// Columns of the parent table, and the rules.
    pub rest: Wording,
}
