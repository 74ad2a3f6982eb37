//! Names of tables.

use std::fmt;

use crate::quote::quote_identifier;

/// A schema-qualified table name as written (without quotes). An empty `table` names the schema itself, as in
/// CREATE DATABASE.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TableName {
    /// The database, or an empty string if the name is unqualified and there is no default database.
    pub schema: String,
    /// The table, or an empty string if this names a database.
    pub table: String,
}

impl TableName {
    /// Creates a table name from unquoted parts.
    pub fn new(schema: impl Into<String>, table: impl Into<String>) -> Self {
        TableName { schema: schema.into(), table: table.into() }
    }

    /// Creates a name that refers to a database.
    pub fn schema_only(schema: impl Into<String>) -> Self {
        TableName { schema: schema.into(), table: String::new() }
    }

    /// Returns whether this names a database rather than a table.
    pub fn is_schema(&self) -> bool {
        self.table.is_empty()
    }

    /// Returns the name in lower case. Compare folded names wherever two spellings may denote one table.
    #[must_use]
    pub fn folded(&self) -> Self {
        Self::new(self.schema.to_lowercase(), self.table.to_lowercase())
    }

    /// Returns the name quoted with backticks, as in `` `schema`.`table` ``. An empty part is omitted.
    pub fn quoted(&self) -> String {
        match (self.schema.is_empty(), self.table.is_empty()) {
            (_, true) => quote_identifier(&self.schema),
            (true, false) => quote_identifier(&self.table),
            (false, false) => format!("{}.{}", quote_identifier(&self.schema), quote_identifier(&self.table)),
        }
    }
}

/// Displays the quoted name.
impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.quoted())
    }
}
