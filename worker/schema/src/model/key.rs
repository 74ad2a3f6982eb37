//! Keys and foreign keys.

use super::{column::same_name, verbatim::Verbatim};

/// One part of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPart {
    /// The column name, or `None` if the part is not a column, such as an expression.
    pub column: Option<String>,
    /// Prefix length as written, in characters or bytes.
    pub prefix: Option<u32>,
    /// Descending order.
    pub descending: bool,
    /// The text of a part that is not a column.
    pub expression: Verbatim,
}

impl KeyPart {
    /// Creates an ascending key part on a full column.
    pub(super) fn column(name: &str) -> Self {
        KeyPart {
            column: Some(name.to_owned()),
            prefix: None,
            descending: false,
            expression: Verbatim::default(),
        }
    }
}

/// A key (index) of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// Name; `PRIMARY` for the primary key.
    pub name: String,
    /// Whether the index rejects duplicates.
    pub unique: bool,
    /// Whether this is the primary key.
    pub primary: bool,
    /// Whether this is a FULLTEXT, SPATIAL or VECTOR index, which does not order values.
    pub special: bool,
    /// The keyword of a special index.
    pub keyword: Verbatim,
    /// Parts in key order.
    pub parts: Vec<KeyPart>,
    /// Whether the server created the index for a foreign key, and drops it when another index starts with
    /// the same columns. `SHOW CREATE TABLE` does not reveal this, so the field is `false` for the indexes
    /// that it prints.
    pub implicit: bool,
}

impl Key {
    /// Creates a non-unique index on full columns.
    pub(crate) fn from_columns(name: String, columns: &[String]) -> Self {
        let parts = columns.iter().map(|column| KeyPart::column(column)).collect();
        let keyword = Verbatim::default();
        Key { name, unique: false, primary: false, special: false, keyword, parts, implicit: false }
    }

    /// Returns whether the column, or a prefix of it, is a part of this index.
    pub fn has_column(&self, name: &str) -> bool {
        self.parts.iter().filter_map(|part| part.column.as_deref()).any(|column| same_name(column, name))
    }

    /// Returns whether this index starts with all parts of `other`, so that a foreign key can use it instead.
    pub(crate) fn covers(&self, other: &Key) -> bool {
        !self.special
            && self.parts.len() >= other.parts.len()
            && self.parts.iter().zip(&other.parts).all(|(a, b)| match (&a.column, &b.column) {
                (Some(one), Some(two)) => {
                    same_name(one, two) && a.prefix == b.prefix && a.descending == b.descending
                }
                _ => false,
            })
    }

    /// Returns whether the index has the form of an implicit foreign key index.
    pub(super) fn may_be_implicit(&self) -> bool {
        let plain = |p: &KeyPart| p.column.is_some() && p.prefix.is_none() && !p.descending;
        !self.unique && !self.special && self.parts.iter().all(plain)
    }
}

/// A foreign key, with the properties that affect the order of writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKey {
    /// The constraint name. The server generates one if the statement has none.
    pub name: Option<String>,
    /// Columns of this table.
    pub columns: Vec<String>,
    /// The database of the parent table, or `None` if it is that of this table.
    pub parent_schema: Option<String>,
    /// Parent table.
    pub parent_table: String,
    /// Whether an ON DELETE or ON UPDATE action changes rows of this table (CASCADE, SET NULL, SET DEFAULT).
    pub cascades: bool,
    /// The text after the parent table's name: the referenced columns and the referential actions.
    pub reference_tail: Verbatim,
    /// The number that MariaDB 12.1 and later use as the name of an unnamed key, if it is known.
    pub number: Verbatim,
}

impl ForeignKey {
    /// Returns whether the key has this name on any server version.
    pub fn is_named(&self, name: &str) -> bool {
        self.name.as_deref().is_some_and(|own| same_name(own, name))
            || (!name.is_empty() && self.number.0 == name)
    }
}
