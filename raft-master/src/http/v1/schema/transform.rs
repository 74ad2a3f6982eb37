//! The rules by which a task's target tables differ from its source tables.
//!
//! DM's types ignore an unknown field. These reject it, because a misspelled exclusion would copy the column.
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Rules by which the target's tables differ from the source's, as in the `transform` block of a task file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TaskTransform {
    /// `utf8mb4` converts all databases, tables and text columns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub charset: Option<String>,
    /// The collation of the converted text. The default corresponds to each column's own collation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collation: Option<String>,
    /// The choice for the latin1 columns that have none of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latin1: Option<Latin1Choice>,
    /// The rules for single tables, one entry for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tables: Option<Vec<TaskTableTransform>>,
    /// Set in the reverse task of a cutover, whose source has the transformed tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reversed: Option<bool>,
}

/// The rules for one source table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TaskTableTransform {
    /// The source that has the table. The default is every source of the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_name: Option<String>,
    /// The database on the source. It is a name, not a pattern.
    pub schema: String,
    /// The table on the source. It is a name, not a pattern.
    pub table: String,
    /// Clauses of ALTER TABLE that widen a column or add an index that is not unique.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alter: Option<Vec<String>>,
    /// The columns that the target's table lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclude_columns: Option<Vec<String>>,
    /// An SQL condition. The target has exactly the rows that satisfy it.
    #[serde(rename = "where", default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
    /// The choices for single latin1 columns, by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latin1: Option<BTreeMap<String, Latin1Choice>>,
}

/// What the bytes in a latin1 column mean: `convert` converts them, and `utf8` takes them as UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Latin1Choice {
    Convert,
    Utf8,
}
