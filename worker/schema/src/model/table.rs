//! The model of one table.

use super::column::{Column, Generated, same_name};
use super::error::ModelError;
use super::key::{ForeignKey, Key, KeyPart};
use super::string_size::by_length;
use super::types::TypeKind;
use super::types_parser::{BINARY_COLLATION, to_binary};
use crate::charset::charset_of_collation;
use crate::name::TableName;

/// The column that MySQL adds with `sql_generate_invisible_primary_key`.
pub(super) const INVISIBLE_KEY: &str = "my_row_id";

/// Charset and collation of the schema, used where a CREATE TABLE says nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableDefaults {
    /// `@@character_set_database` of the schema.
    pub charset: Option<String>,
    /// `@@collation_database` of the schema.
    pub collation: Option<String>,
}

/// What row events need to know of a table: columns, their types and charsets, and keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableModel {
    /// Name.
    pub name: TableName,
    /// Columns in order, generated and invisible ones included.
    pub columns: Vec<Column>,
    /// Keys in order of definition.
    pub keys: Vec<Key>,
    /// Foreign keys.
    pub foreign_keys: Vec<ForeignKey>,
    /// Default charset for new columns, None where not known.
    pub charset: Option<String>,
    /// Default collation for new columns, None where not known.
    pub collation: Option<String>,
    /// Storage engine as written.
    pub engine: Option<String>,
    /// MariaDB keeps a sequence in it, whose whole state is the last row that was written.
    pub sequence: bool,
    /// MariaDB's system versioning: row events hold history rows too.
    pub system_versioned: bool,
    /// Its server takes text only as UTF-8, whatever the character set of a column is, and vectors as text.
    pub utf8_only: bool,
    /// Its server rejects bytes above 0x7F in ascii columns.
    pub validates_ascii: bool,
    /// Its server does not know the character set gb18030.
    pub lacks_gb18030: bool,
}

impl TableModel {
    /// MySQL has made its primary key, or would take it for such a one: it stays the first column.
    pub(super) fn has_invisible_key(&self) -> bool {
        let Some(first) = self.columns.first() else { return false };
        let alone = |key: &Key| matches!(key.parts.as_slice(), [part] if part.column.as_deref().is_some_and(|c| first.is_named(c)));
        first.is_named(INVISIBLE_KEY)
            && first.ty.kind == TypeKind::BigInt
            && first.ty.unsigned
            && first.invisible
            && first.auto_increment
            && self.primary_key().is_some_and(alone)
    }

    /// Index of a column by name.
    pub fn column_index(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|c| c.is_named(name))
    }

    /// A column by name.
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.column_index(name).map(|i| &self.columns[i])
    }

    /// The primary key.
    pub fn primary_key(&self) -> Option<&Key> {
        self.keys.iter().find(|k| k.primary)
    }

    /// The unique keys, the primary key first.
    pub fn unique_keys(&self) -> impl Iterator<Item = &Key> {
        let (primary, rest): (Vec<_>, Vec<_>) =
            self.keys.iter().filter(|k| k.unique).partition(|k| k.primary);
        primary.into_iter().chain(rest)
    }

    /// Indices of a key's columns when it names whole columns only (no prefix, no expression).
    pub fn whole_columns(&self, key: &Key) -> Option<Vec<usize>> {
        key.parts
            .iter()
            .map(|p| match (&p.column, p.prefix) {
                (Some(column), None) => self.column_index(column),
                _ => None,
            })
            .collect()
    }

    /// The key that identifies a row: the primary key, else the first unique key of whole NOT NULL columns.
    /// None: rows can only be told apart by all their values.
    pub fn identity_key(&self) -> Option<(&Key, Vec<usize>)> {
        self.unique_keys().find_map(|key| {
            let columns = self.whole_columns(key)?;
            columns.iter().all(|i| !self.columns[*i].nullable).then_some((key, columns))
        })
    }

    /// The same table under another name.
    pub fn renamed(&self, name: TableName) -> TableModel {
        let mut model = self.clone();
        model.rename(name);
        model
    }

    /// The table without columns that only the target has, in its keys neither.
    pub fn without_columns<'n>(&self, names: impl Iterator<Item = &'n str> + Clone) -> TableModel {
        let mut model = self.clone();
        let gone = |name: &str| names.clone().any(|n| same_name(n, name));
        model.columns.retain(|c| !gone(&c.name));
        for key in &mut model.keys {
            key.parts.retain(|p| !p.column.as_deref().is_some_and(gone));
        }
        model.keys.retain(|k| !k.parts.is_empty());
        model
    }

    pub(super) fn table_text(&self) -> String {
        self.name.to_string()
    }

    pub(super) fn require_column(&self, name: &str) -> Result<usize, ModelError> {
        self.column_index(name)
            .ok_or_else(|| ModelError::NoColumn { table: self.table_text(), column: name.to_owned() })
    }

    /// Adds a key, giving it a name where it has none, as the server does. Gives the name of a key that has it already, and must
    /// have given way before.
    pub(super) fn add_key(&mut self, mut key: Key) -> Result<Option<String>, ModelError> {
        self.keys.retain(|old| !(old.generated && key.serves_as(old)));
        if key.primary {
            key.name = "PRIMARY".to_owned();
        } else if key.name.is_empty() {
            key.name = self.free_key_name(&key);
        }
        let mut former = None;
        if let Some(old) = self.keys.iter().position(|k| same_name(&k.name, &key.name)) {
            // One that the server made for a foreign key gives way to another.
            let own = &self.keys[old];
            let of_foreign =
                |f: &ForeignKey| f.columns.iter().map(Some).eq(own.parts.iter().map(|p| p.column.as_ref()));
            let needed = self.foreign_keys.iter().any(of_foreign);
            if !own.may_be_generated() || !(needed || key.serves_as(own)) {
                let name = format!("key {}", key.name);
                return Err(ModelError::Duplicate { table: self.table_text(), name });
            }
            former = Some(self.keys.remove(old).name);
        }
        for part in &key.parts {
            let Some(column) = &part.column else { continue };
            let index = self.require_column(column)?;
            if key.primary {
                self.columns[index].nullable = false;
            }
        }
        self.keys.push(key);
        Ok(former)
    }

    /// First column's name, then with _2, _3 and so on.
    fn free_key_name(&self, key: &Key) -> String {
        let base = match key.parts.first() {
            Some(KeyPart { column: Some(column), .. }) => column.clone(),
            _ => "functional_index".to_owned(),
        };
        let taken =
            |name: &str| same_name(name, "PRIMARY") || self.keys.iter().any(|k| same_name(&k.name, name));
        if !taken(&base) {
            return base;
        }
        (2..).map(|n| format!("{base}_{n}")).find(|name| !taken(name)).unwrap_or(base)
    }

    /// Gives the table and its columns the schema's charset where a change has left it to the schema.
    pub fn inherit(&mut self, defaults: &TableDefaults) {
        if self.charset.is_none() {
            self.charset.clone_from(&defaults.charset);
            self.collation.clone_from(&defaults.collation);
        }
        let mut columns = std::mem::take(&mut self.columns);
        columns.iter_mut().filter(|c| c.charset.is_none()).for_each(|column| self.settle(column));
        self.columns = columns;
    }

    /// Gives columns without a charset the table's, and the names and sizes that depend on it.
    pub(super) fn settle(&self, column: &mut Column) {
        settle(column, self.charset.as_ref(), self.collation.as_ref());
    }

    /// Gives columns whose definition leaves the character set open the one that is told, and all that depends on it.
    pub fn inherit_charsets(&mut self, charset: impl Fn(&Column) -> Option<String>) {
        for column in self.columns.iter_mut().filter(|c| c.ty.kind.has_charset() && c.charset.is_none()) {
            let charset = charset(column);
            settle(column, charset.as_ref(), None);
        }
    }
}

fn settle(column: &mut Column, charset: Option<&String>, collation: Option<&String>) {
    if column.ty.kind.has_charset() {
        if column.collation.as_deref() == Some(BINARY_COLLATION) {
            column.charset = column.charset.take().or_else(|| charset.cloned());
            column.collation = column.charset.as_ref().map(|charset| format!("{charset}_bin"));
        }
        if column.charset.is_none() {
            match &column.collation {
                Some(collation) => {
                    let own = charset_of_collation(collation).map(str::to_owned);
                    column.charset = own.or_else(|| charset.cloned());
                }
                None => {
                    column.charset = charset.cloned();
                    column.collation = collation.cloned();
                }
            }
        }
        // MariaDB's short names go with any charset and are shown with it.
        if let (Some(charset), Some(collation)) = (&column.charset, &column.collation)
            && collation.starts_with("uca")
        {
            column.collation = Some(format!("{charset}_{collation}"));
        }
    }
    if column.generated == Generated::RowPeriod {
        column.nullable = false;
    }
    if column.charset.as_deref() == Some("binary") {
        to_binary(column);
    }
    by_length(column);
}
