//! The generated names and implicit indexes of foreign keys.

use super::{error::ModelError, key::Key, key_parser::NewForeignKey, table::TableModel};
use crate::{name::TableName, sql_mode::SqlMode};

const GENERATED_NAME_INFIX: &str = "_ibfk_";

/// Generates the names `table_ibfk_1`, `table_ibfk_2` and so on, in statement order.
pub(super) struct ForeignKeyNames {
    last: u32,
    mariadb: bool,
}

impl ForeignKeyNames {
    /// Starts after the highest generated name that `table` already uses.
    pub(super) fn for_table(table: &TableModel, mode: SqlMode) -> Self {
        let prefix = format!("{}{GENERATED_NAME_INFIX}", table.name.table);
        let numbers = table.foreign_keys.iter().filter_map(|f| f.name.as_deref()?.strip_prefix(&prefix));
        Self { last: numbers.filter_map(|n| n.parse().ok()).max().unwrap_or(0), mariadb: mode.is_mariadb() }
    }
}

impl TableModel {
    /// Adds a foreign key, with an implicit index unless an existing index covers it. Returns the name of a
    /// replaced index, as [`TableModel::add_key`] does.
    pub(super) fn add_foreign_key(
        &mut self,
        foreign: NewForeignKey,
        names: &mut ForeignKeyNames,
    ) -> Result<Option<String>, ModelError> {
        let NewForeignKey { key: mut foreign, index_name } = foreign;
        let key_name = foreign.name.clone().or_else(|| index_name.clone()).unwrap_or_default();
        if foreign.name.is_none() && names.mariadb {
            // Only MariaDB also gives the name of the index to the constraint.
            foreign.name = index_name;
        }
        if foreign.name.is_none() {
            foreign.number.0 = self.next_foreign_key_number().unwrap_or_default();
            names.last = names.last.saturating_add(1);
            foreign.name = Some(format!("{}{GENERATED_NAME_INFIX}{}", self.name.table, names.last));
        }

        let key = Key { implicit: true, ..Key::from_columns(key_name, &foreign.columns) };
        self.foreign_keys.push(foreign);

        // An index that covers the foreign key makes a new one unnecessary. The exception is an implicit index with the
        // same columns, because the server keeps the newer of the two.
        let equal = |old: &Key| old.implicit && old.parts.len() == key.parts.len();
        if self.keys.iter().any(|old| old.covers(&key) && !equal(old)) {
            return Ok(None);
        }
        self.add_key(key)
    }

    /// Returns the name that MariaDB 12.1 gives to the next unnamed foreign key. Returns `None` if an earlier version
    /// has named one of the table's keys, because the name is then unknown.
    fn next_foreign_key_number(&self) -> Option<String> {
        let mut highest: u32 = 0;
        for key in &self.foreign_keys {
            let name = if key.number.0.is_empty() { key.name.as_deref()? } else { &key.number.0 };
            if name.contains(GENERATED_NAME_INFIX) {
                return None;
            }
            highest = highest.max(name.parse().unwrap_or(0));
        }
        Some(highest.checked_add(1)?.to_string())
    }

    /// Renames the table and the foreign keys whose names were generated from the table name.
    pub(super) fn rename(&mut self, name: TableName) {
        if name.table != self.name.table {
            for own in self.foreign_keys.iter_mut().filter_map(|f| f.name.as_mut()) {
                let number = own
                    .strip_prefix(self.name.table.as_str())
                    .and_then(|n| n.strip_prefix(GENERATED_NAME_INFIX));
                if let Some(number) = number {
                    *own = format!("{}{GENERATED_NAME_INFIX}{number}", name.table);
                }
            }
        }
        self.name = name;
    }

    pub(super) fn drop_foreign_key(&mut self, name: &str) {
        self.foreign_keys.retain(|key| !key.is_named(name));
    }
}
