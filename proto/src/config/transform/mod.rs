//! The `transform` block of a task file: how the target's tables differ from the source's.

mod block;
mod conflicts;
mod spelling;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(super) use block::TransformYaml;
pub(super) use conflicts::check_settings;

use crate::error::{Code, Error};

/// The rules that derive the target's tables from the source's, for one source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransformConfig {
    /// The conversion of all databases, tables and text columns.
    pub charset: Option<CharsetConfig>,
    /// How the latin1 columns without a choice of their own are read.
    pub latin1: Option<Latin1Choice>,
    /// The rules for single tables, at most one for each table.
    pub tables: Vec<TableTransform>,
    /// The task is the way back of a cutover: the rules derive the source's tables from the target's.
    pub is_reversed: bool,
}

impl TransformConfig {
    /// Returns whether the target's tables are plain copies.
    pub fn is_empty(&self) -> bool {
        self.charset.is_none() && self.tables.is_empty()
    }

    /// Returns whether the target lacks rows or columns of the source.
    pub fn omits_data(&self) -> bool {
        self.tables.iter().any(|table| table.condition.is_some() || !table.excluded_columns.is_empty())
    }

    /// Returns whether the bytes of any latin1 column are taken as UTF-8.
    pub fn reinterprets_latin1(&self) -> bool {
        let of_columns = self.tables.iter().flat_map(|table| table.latin1.values());
        self.latin1.iter().chain(of_columns).any(|choice| *choice == Latin1Choice::Utf8)
    }
}

/// The conversion to utf8mb4.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CharsetConfig {
    /// The collation that the user has named, in lower case.
    pub collation: Option<String>,
}

/// The user's choice of how the bytes in a latin1 column are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Latin1Choice {
    /// The bytes are latin1, and are converted.
    Convert,
    /// The bytes are UTF-8 already, and are kept.
    Utf8,
}

impl Latin1Choice {
    /// Returns the value in a task file and in `--latin1`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Convert => "convert",
            Self::Utf8 => "utf8",
        }
    }
}

/// The rules for one source table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableTransform {
    pub schema: String,
    pub table: String,
    /// Clauses of ALTER TABLE.
    pub alter: Vec<String>,
    pub excluded_columns: Vec<String>,
    /// The SQL condition that the target's rows satisfy.
    pub condition: Option<String>,
    /// The choices for single latin1 columns.
    pub latin1: BTreeMap<String, Latin1Choice>,
}

fn invalid(reason: impl std::fmt::Display) -> Error {
    Code::TransformInvalid.error(format!("transform: {reason}"))
}
