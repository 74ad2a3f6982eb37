//! Rows of the grant tables, whose columns differ between servers.
use std::collections::BTreeMap;

use mysql_async::{Error, Result, Row, Value};

use super::{Account, right::GRANT_OPTION};

/// A row's values by lower-case column name. It can contain a password hash, so it does not implement `Debug`.
pub(super) struct GrantRow {
    values: BTreeMap<String, String>,
}

impl GrantRow {
    pub(super) fn new(row: &Row) -> Self {
        let values = row.columns_ref().iter().enumerate().map(|(index, column)| {
            let value = match row.as_ref(index) {
                Some(Value::Bytes(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
                _ => String::new(),
            };
            (column.name_str().to_lowercase(), value)
        });
        Self { values: values.collect() }
    }

    /// Returns a value, or `None` if the server lacks the column. NULL is an empty string.
    pub(super) fn get(&self, column: &str) -> Option<&str> {
        self.values.get(column).map(String::as_str)
    }

    /// Returns a value, or an empty string if the server lacks the column.
    pub(super) fn text(&self, column: &str) -> &str {
        self.get(column).unwrap_or_default()
    }

    pub(super) fn flag(&self, column: &str) -> bool {
        matches!(self.text(column), "Y" | "1")
    }

    /// Parses a JSON column. The error does not quote the value.
    pub(super) fn json(&self, column: &str) -> Result<serde_json::Value> {
        match self.text(column) {
            "" => Ok(serde_json::Value::Null),
            text => serde_json::from_str(text).map_err(|_| {
                Error::Other(
                    format!("column `{column}` of account {} is not valid JSON", self.account()).into(),
                )
            }),
        }
    }

    /// Returns the account in the columns `user` and `host`.
    pub(super) fn account(&self) -> Account {
        self.prefixed_account("")
    }

    /// Returns the account in the columns `<prefix>user` and `<prefix>host`.
    pub(super) fn prefixed_account(&self, prefix: &str) -> Account {
        Account::new(self.text(&format!("{prefix}user")), self.text(&format!("{prefix}host")))
    }

    /// Returns the privileges whose `_priv` column is set.
    pub(super) fn flagged_privileges(&self) -> Vec<String> {
        let set = self.values.iter().filter(|(_, value)| *value == "Y");
        set.filter_map(|(column, _)| column.strip_suffix("_priv")).map(privilege_name).collect()
    }

    /// Returns the privileges in a SET column.
    pub(super) fn listed_privileges(&self, column: &str) -> Vec<String> {
        self.text(column).split(',').filter(|name| !name.is_empty()).map(privilege_name).collect()
    }
}

/// Converts the spelling of a static privilege in the grant tables to its spelling in GRANT.
pub(super) fn privilege_name(stored: &str) -> String {
    match stored.to_uppercase().replace('_', " ").as_str() {
        "GRANT" => GRANT_OPTION,
        "SHOW DB" => "SHOW DATABASES",
        "CREATE TMP TABLE" => "CREATE TEMPORARY TABLES",
        "REPL SLAVE" => "REPLICATION SLAVE",
        "REPL CLIENT" => "REPLICATION CLIENT",
        "DELETE VERSIONING ROWS" => "DELETE HISTORY",
        name => name,
    }
    .to_owned()
}
