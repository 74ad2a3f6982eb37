//! The rules by which the values of a target row differ from those of its source row.

use super::extracted::ExtractedColumn;
use crate::model::{Column, TableModel, same_name};

/// How the bytes of a latin1 column are read when its target column is utf8mb4.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TextReading {
    /// Every value is converted.
    #[default]
    Convert,
    /// Values are converted, but one that looks like UTF-8 is an error.
    Undecided,
    /// The bytes are UTF-8 already.
    KeepBytes,
}

/// The rules for the values of one source table. The default copies every value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ValueRules {
    /// The columns that a route adds.
    pub extracted: Vec<ExtractedColumn>,
    /// The source's columns whose values must not leave the worker.
    pub excluded: Vec<String>,
    /// The reading of the latin1 columns that are not in `readings`.
    pub default_reading: TextReading,
    /// The readings of single latin1 columns, by name.
    pub readings: Vec<(String, TextReading)>,
}

impl ValueRules {
    /// Returns whether the values of a source column must not leave the worker.
    pub fn is_excluded(&self, column: &str) -> bool {
        self.excluded.iter().any(|name| same_name(name, column))
    }

    /// Returns how a source column is read. A column that is not latin1 is always converted.
    pub fn reading_of(&self, column: &Column) -> TextReading {
        if !column.ty.kind.has_charset() || column.charset.as_deref() != Some("latin1") {
            return TextReading::Convert;
        }
        let chosen = self.readings.iter().find(|(name, _)| column.is_named(name));
        chosen.map_or(self.default_reading, |(_, reading)| *reading)
    }

    /// Returns how a source column is read for its column on the target.
    pub(crate) fn reading_for(&self, source: &Column, target: &Column) -> TextReading {
        let is_utf8 = matches!(target.charset.as_deref(), Some("utf8mb4" | "utf8mb3"));
        match self.reading_of(source) {
            // A generated value follows from other columns, which have their own choices.
            TextReading::Undecided if target.is_generated() => TextReading::Convert,
            reading if is_utf8 && target.ty.kind.has_charset() => reading,
            _ => TextReading::Convert,
        }
    }

    /// Returns the source table as its target table receives it, for the analysis of keys and defaults.
    ///
    /// An excluded column keeps its position, but loses its name. A target column with that name is therefore treated
    /// like any other column that only the target has.
    pub(crate) fn as_received(&self, mut source: TableModel, target: &TableModel) -> TableModel {
        for column in &mut source.columns {
            if self.is_excluded(&column.name) {
                column.name.clear();
            } else if let Some(other) = target.column(&column.name)
                && self.reading_for(column, other) == TextReading::KeepBytes
            {
                *column = as_utf8(column);
            }
        }
        source
    }
}

/// Returns the definition of a latin1 column whose bytes are UTF-8.
pub(super) fn as_utf8(column: &Column) -> Column {
    Column {
        charset: Some("utf8mb4".to_owned()),
        // The source does not know the letter case of UTF-8 characters, so only equal bytes are certainly equal there.
        collation: Some("latin1_bin".to_owned()),
        ..column.clone()
    }
}
