//! Errors from building and verifying a table model.

use crate::lex::LexError;

/// A definition cannot be parsed or does not match the binlog. The task stops instead of guessing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ModelError {
    /// The statement cannot be tokenised.
    #[error("cannot parse the table definition {0}")]
    Lex(#[from] LexError),
    /// The statement has an unknown or malformed clause.
    #[error("cannot parse the table definition at byte {offset} (near {near:?}): {reason}")]
    Syntax {
        /// Byte offset.
        offset: usize,
        /// The text at the offset.
        near: String,
        /// The expected or unknown syntax.
        reason: &'static str,
    },
    /// The change names a column that the model does not have.
    #[error("table {table} has no column {column}")]
    NoColumn {
        /// The quoted table name.
        table: String,
        /// The column name.
        column: String,
    },
    /// The change names a key that the model does not have.
    #[error("table {table} has no index {key}")]
    NoKey {
        /// The quoted table name.
        table: String,
        /// The index name.
        key: String,
    },
    /// The statement adds a column or index that already exists.
    #[error("table {table} already has {name}")]
    Duplicate {
        /// The quoted table name.
        table: String,
        /// The kind and name of the object, such as `column a`.
        name: String,
    },
    /// A TABLE_MAP of the binlog differs from the model.
    #[error("the binlog rows of table {table} do not match its tracked definition: {reason}")]
    Mismatch {
        /// The quoted table name.
        table: String,
        /// The first difference.
        reason: String,
    },
}
