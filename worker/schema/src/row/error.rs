//! Errors from converting rows to SQL.

use std::fmt;

use dm_binlog::DecodeError;

use super::diff::with_printable_strings;

/// A row or table cannot be converted to SQL exactly.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum WriteError {
    /// A source column is missing on the target.
    #[error(
        "target table {table} has no column {column}, so writing to it would fail with Error 1054 \
         (42S22): Unknown column '{column}' in 'field list'"
    )]
    NoTargetColumn {
        /// Target table, quoted.
        table: String,
        /// Column of the source.
        column: String,
    },
    /// A target column cannot hold the values of the source column.
    #[error("{0}")]
    DoesNotFit(Box<Misfit>),
    /// An extract rule of a route cannot fill its column.
    #[error("the route's extract rule cannot fill column {column} of target table {table}: {reason}")]
    Extracted {
        /// Target table, quoted.
        table: String,
        /// The column.
        column: String,
        /// The reason.
        reason: String,
    },
    /// A row image and the table definition have different numbers of columns.
    #[error("a row for table {table} has {got} columns, but the table definition has {expected}")]
    ColumnCount {
        /// Target table, quoted.
        table: String,
        /// Columns of the definition.
        expected: usize,
        /// Columns of the image.
        got: usize,
    },
    /// The image lacks a column that is needed to find the row or to order its change
    /// (`binlog_row_image` is not FULL).
    #[error(
        "a binlog row image for table {table} lacks column {column}: this table requires \
     binlog_row_image=FULL on the source"
    )]
    ImageNotFull {
        /// Target table, quoted.
        table: String,
        /// The column.
        column: String,
    },
    /// Safe mode would replace a row that has a column which the source lacks.
    #[error(
        "column {column} of table {table} exists only on the target, and REPLACE in safe mode would lose its \
     value"
    )]
    TargetColumnOnly {
        /// Target table, quoted.
        table: String,
        /// The column.
        column: String,
    },
    /// A key change may already have been applied, together with its cascades to other tables.
    #[error(
        "cannot safely replay a key change in table {table}, because foreign keys with ON UPDATE or ON \
         DELETE actions may reference the key"
    )]
    CascadingKey {
        /// Target table, quoted.
        table: String,
    },
    /// A value that no strict session accepts, or that does not fit the column's type.
    #[error("cannot write a value to column {column} of table {table}: {reason}")]
    Value {
        /// Target table, quoted.
        table: String,
        /// The column.
        column: String,
        /// The reason.
        reason: String,
    },
    /// A JSON or compressed value is damaged.
    #[error("cannot decode a column value from the binlog: {0}")]
    Decode(#[from] DecodeError),
}

impl WriteError {
    /// Adds the row's key condition to an error about a value.
    pub(super) fn with_row_key(mut self, key: &[u8]) -> Self {
        if let Self::DoesNotFit(misfit) = &mut self
            && !key.is_empty()
        {
            // Bytes that are not UTF-8 are shown in hexadecimal, so that the condition still finds the row.
            let text = std::str::from_utf8(key).map_or_else(|_| with_printable_strings(key), str::to_owned);
            misfit.row = Some(text);
        }
        self
    }

    /// Returns the error's text with the rejected value and the key of its row. `Display` omits both, because it
    /// also serves reports that must have no row values.
    pub fn text_with_values(&self) -> String {
        let mut text = self.to_string();
        if let Self::DoesNotFit(misfit) = self {
            text.extend(misfit.value.iter().map(|value| format!(": {value}")));
            text.extend(misfit.row.iter().map(|key| format!(", in the row with {key}")));
        }
        text
    }
}

/// The category of a [`Misfit`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MisfitKind {
    /// The data type, size, members or nullability of the target column exclude a value.
    #[default]
    DataType,
    /// The character set of the target column lacks characters.
    Charset,
    /// The target server does not accept the bytes of a value as text.
    Encoding,
    /// The target column is generated and would not get the source's value.
    Generated,
    /// A latin1 value looks like UTF-8, and the user has not chosen how its column is read.
    SuspectLatin1,
    /// A latin1 column is taken as UTF-8, but a value is not.
    NotUtf8,
    /// The members or the default of a latin1 column need the user's choice to convert them.
    Latin1Definition,
}

/// The reason why a source column, or one of its values, does not fit into a target column.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct MisfitReason {
    /// The category of the mismatch.
    pub kind: MisfitKind,
    /// The explanation for the user.
    pub text: String,
}

impl MisfitReason {
    pub(super) fn new(kind: MisfitKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into() }
    }

    /// Creates a reason of kind [`MisfitKind::DataType`].
    pub(super) fn data_type(text: impl Into<String>) -> Self {
        Self::new(MisfitKind::DataType, text)
    }
}

/// A source column that does not fit into its target column.
#[derive(Debug, Clone, Default, PartialEq, Eq, thiserror::Error)]
pub struct Misfit {
    /// Source table, quoted.
    pub source_table: String,
    /// Column of the source.
    pub column: String,
    /// The data type of the source column.
    pub source_type: String,
    /// Target table, quoted.
    pub table: String,
    /// Column of the target.
    pub target_column: String,
    /// The data type of the target column.
    pub target_type: String,
    /// The category of the mismatch.
    pub kind: MisfitKind,
    /// The explanation for the user.
    pub reason: String,
    /// The advice, if a wider type on the target would not help.
    pub remedy: Option<String>,
    /// The start of the rejected value, formatted for the user.
    pub value: Option<String>,
    /// The condition on the key of the rejected row.
    pub row: Option<String>,
}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { column, source_type, source_table, target_column, target_type, table, reason, .. } = self;
        write!(f, "column {column} ({source_type}) of {source_table}")?;
        match self.kind {
            // No type on the target would help, so the message does not name that column.
            MisfitKind::SuspectLatin1 | MisfitKind::NotUtf8 | MisfitKind::Latin1Definition => {
                write!(f, ": {reason}")
            }
            _ => write!(f, " does not fit into column {target_column} ({target_type}) of {table}: {reason}"),
        }
    }
}
