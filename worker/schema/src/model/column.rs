//! The model of a column.

use super::{types::ColumnType, verbatim::Verbatim};
use crate::charset::default_collation;

/// Whether and how a column is generated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Generated {
    /// Not generated.
    No,
    /// Computed when read, but still present in the row image.
    Virtual,
    /// Computed when written.
    Stored,
    /// MariaDB's ROW START or ROW END of a system-versioned table.
    RowPeriod,
}

/// A column definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Name as written.
    pub name: String,
    /// The data type.
    pub ty: ColumnType,
    /// Whether the column accepts NULL.
    pub nullable: bool,
    /// The canonical character set name of a string, ENUM or SET column, or `None` if it is unspecified.
    pub charset: Option<String>,
    /// The canonical collation name, or `None` if it is unspecified.
    pub collation: Option<String>,
    /// Whether and how the column is generated. Generated columns are never written.
    pub generated: Generated,
    /// Hidden from `SELECT *`.
    pub invisible: bool,
    /// Whether the column has the AUTO_INCREMENT attribute.
    pub auto_increment: bool,
    /// `ON UPDATE CURRENT_TIMESTAMP`: an UPDATE that does not set the column changes it.
    pub on_update_now: bool,
    /// The DEFAULT value as written, if any.
    pub default: Option<String>,
    /// The expression of a generated column.
    pub expression: Verbatim,
    /// The type keyword as written, which distinguishes the spatial types.
    pub type_keyword: Verbatim,
}

impl Column {
    /// Appends the character set and collation of a type that has them.
    pub(crate) fn push_charset(&self, text: &mut String) {
        if !self.ty.kind.has_charset() {
            return;
        }
        if let Some(charset) = &self.charset {
            text.push_str(&format!(" CHARACTER SET {charset}"));
        }
        if let Some(collation) = &self.collation {
            text.push_str(&format!(" COLLATE {collation}"));
        }
    }

    /// Returns the column's collation, or else the default of its character set. Returns `None` if neither is known.
    pub fn effective_collation(&self) -> Option<&str> {
        self.collation.as_deref().or_else(|| default_collation(self.charset.as_deref()?))
    }

    /// Returns whether the column has this name, ignoring case as MySQL and MariaDB do.
    pub fn is_named(&self, name: &str) -> bool {
        same_name(&self.name, name)
    }

    /// Returns whether the server computes the value.
    pub fn is_generated(&self) -> bool {
        self.generated != Generated::No
    }
}

/// Compares two column or index names, ignoring case.
pub(crate) fn same_name(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b) || a.to_lowercase() == b.to_lowercase()
}
