//! The model of one table.

use super::column::{Column, Generated, same_name};
use super::error::ModelError;
use super::key::{ForeignKey, Key, KeyPart};
use super::string_size::resolve_type_by_length;
use super::types::TypeKind;
use super::types_parser::{BINARY_COLLATION, convert_to_binary_type};
use crate::charset::charset_of_collation;
use crate::name::TableName;

/// The column that MySQL adds with `sql_generate_invisible_primary_key`.
pub(super) const INVISIBLE_KEY_COLUMN: &str = "my_row_id";

/// The character set and collation of a database, which apply if a CREATE TABLE specifies none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableDefaults {
    /// `@@character_set_database` of the schema.
    pub charset: Option<String>,
    /// `@@collation_database` of the schema.
    pub collation: Option<String>,
}

/// A table definition with the detail that row events need: columns, data types, character sets and keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableModel {
    /// The qualified table name.
    pub name: TableName,
    /// Columns in order, generated and invisible ones included.
    pub columns: Vec<Column>,
    /// Keys in order of definition.
    pub keys: Vec<Key>,
    /// Foreign keys.
    pub foreign_keys: Vec<ForeignKey>,
    /// The default character set of new columns, if known.
    pub charset: Option<String>,
    /// The default collation of new columns, if known.
    pub collation: Option<String>,
    /// Storage engine as written.
    pub engine: Option<String>,
    /// Whether the table is a MariaDB sequence, whose entire state is the last row written.
    pub sequence: bool,
    /// Whether the table uses MariaDB's system versioning, so that row events include history rows.
    pub system_versioned: bool,
    /// Whether the table's server accepts text only as UTF-8, regardless of the column's character set, and
    /// vectors only as text.
    pub utf8_only: bool,
    /// Whether the table's server rejects bytes above 0x7F in ascii columns.
    pub validates_ascii: bool,
    /// Whether the table's server lacks the gb18030 character set.
    pub lacks_gb18030: bool,
}

impl TableModel {
    /// Returns whether MySQL treats the primary key as a generated invisible primary key, which always
    /// remains the first column.
    pub(super) fn has_invisible_key(&self) -> bool {
        let Some(first) = self.columns.first() else { return false };
        let is_only_first = |key: &Key| key.parts.len() == 1 && key.has_column(&first.name);
        first.is_named(INVISIBLE_KEY_COLUMN)
            && first.ty.kind == TypeKind::BigInt
            && first.ty.unsigned
            && first.invisible
            && first.auto_increment
            && self.primary_key().is_some_and(is_only_first)
    }

    /// Returns the position of the column with this name, ignoring case.
    pub fn column_index(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|c| c.is_named(name))
    }

    /// Returns the column with this name, ignoring case.
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.column_index(name).map(|i| &self.columns[i])
    }

    /// Returns the primary key, if any.
    pub fn primary_key(&self) -> Option<&Key> {
        self.keys.iter().find(|k| k.primary)
    }

    /// Returns the unique keys, starting with the primary key.
    pub fn unique_keys(&self) -> impl Iterator<Item = &Key> {
        let (primary, rest): (Vec<_>, Vec<_>) =
            self.keys.iter().filter(|k| k.unique).partition(|k| k.primary);
        primary.into_iter().chain(rest)
    }

    /// Returns the positions of the key's columns, or `None` if a key part is a prefix or an expression.
    pub fn full_key_columns(&self, key: &Key) -> Option<Vec<usize>> {
        key.parts
            .iter()
            .map(|p| match (&p.column, p.prefix) {
                (Some(column), None) => self.column_index(column),
                _ => None,
            })
            .collect()
    }

    /// Returns the key that identifies a row, with the positions of its columns: the first unique key on full
    /// NOT NULL columns, preferring the primary key. Without such a key, rows can only be identified by all
    /// their values.
    pub fn identity_key(&self) -> Option<(&Key, Vec<usize>)> {
        self.unique_keys().find_map(|key| {
            let columns = self.full_key_columns(key)?;
            columns.iter().all(|i| !self.columns[*i].nullable).then_some((key, columns))
        })
    }

    /// Returns a copy of the table with a different name. Generated foreign key names (`t_ibfk_1`) change
    /// with it.
    pub fn renamed(&self, name: TableName) -> TableModel {
        let mut model = self.clone();
        model.rename(name);
        model
    }

    /// Returns a copy of the table without the named columns, which are also removed from its indexes.
    pub fn without_columns<'n>(&self, names: impl Iterator<Item = &'n str> + Clone) -> TableModel {
        let mut model = self.clone();
        let is_removed = |name: &str| names.clone().any(|n| same_name(n, name));
        model.columns.retain(|c| !is_removed(&c.name));
        for key in &mut model.keys {
            key.parts.retain(|p| !p.column.as_deref().is_some_and(is_removed));
        }
        model.keys.retain(|k| !k.parts.is_empty());
        model
    }

    pub(super) fn quoted_name(&self) -> String {
        self.name.to_string()
    }

    /// Returns the position of a column, or an error if it does not exist.
    pub(super) fn require_column(&self, name: &str) -> Result<usize, ModelError> {
        self.column_index(name)
            .ok_or_else(|| ModelError::NoColumn { table: self.quoted_name(), column: name.to_owned() })
    }

    /// Adds an index, generating a missing name as the server does. Implicit foreign key indexes that it
    /// covers are removed, and the columns of a primary key become NOT NULL. If another index has the name
    /// and may be implicit, replaces it and returns the name. Any other duplicate name is an error.
    pub(super) fn add_key(&mut self, mut key: Key) -> Result<Option<String>, ModelError> {
        self.keys.retain(|old| !(old.implicit && key.covers(old)));
        if key.primary {
            key.name = "PRIMARY".to_owned();
        } else if key.name.is_empty() {
            key.name = self.generate_key_name(&key);
        }

        let mut replaced = None;
        if let Some(old) = self.keys.iter().position(|k| same_name(&k.name, &key.name)) {
            // The server silently replaces an implicit foreign key index, so the duplicate name is an error only if
            // the existing index cannot be one.
            let existing = &self.keys[old];
            let uses_existing = |f: &ForeignKey| {
                f.columns.iter().map(Some).eq(existing.parts.iter().map(|p| p.column.as_ref()))
            };
            let needed = self.foreign_keys.iter().any(uses_existing);
            if !existing.may_be_implicit() || !(needed || key.covers(existing)) {
                let name = format!("key {}", key.name);
                return Err(ModelError::Duplicate { table: self.quoted_name(), name });
            }
            replaced = Some(self.keys.remove(old).name);
        }

        for part in &key.parts {
            let Some(column) = &part.column else { continue };
            let index = self.require_column(column)?;
            if key.primary {
                self.columns[index].nullable = false;
            }
        }
        self.keys.push(key);
        Ok(replaced)
    }

    /// Generates an unused index name: the name of the first column, followed by `_2`, `_3` and so on if
    /// necessary.
    fn generate_key_name(&self, key: &Key) -> String {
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

    /// Applies the database's character set and collation to the table and to the columns that have none.
    pub fn inherit_defaults(&mut self, defaults: &TableDefaults) {
        if self.charset.is_none() {
            self.charset.clone_from(&defaults.charset);
            self.collation.clone_from(&defaults.collation);
        }

        let mut columns = std::mem::take(&mut self.columns);
        for column in columns.iter_mut().filter(|c| c.charset.is_none()) {
            self.resolve_column_charset(column);
        }
        self.columns = columns;
    }

    /// Gives a column without a character set the table's default, and resolves the collation and type that
    /// depend on it.
    pub(super) fn resolve_column_charset(&self, column: &mut Column) {
        resolve_charset(column, self.charset.as_ref(), self.collation.as_ref());
    }

    /// Gives each column without a character set the one that `charset` returns, and resolves the collation
    /// and type that depend on it.
    pub fn inherit_charsets(&mut self, charset: impl Fn(&Column) -> Option<String>) {
        for column in self.columns.iter_mut().filter(|c| c.ty.kind.has_charset() && c.charset.is_none()) {
            let charset = charset(column);
            resolve_charset(column, charset.as_ref(), None);
        }
    }
}

/// Completes a column as the server does, using `charset` and `collation` as defaults. This may change the
/// column's type.
fn resolve_charset(column: &mut Column, charset: Option<&String>, collation: Option<&String>) {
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
        // MariaDB's short collation names apply to any character set, which the server prints as a prefix.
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
        convert_to_binary_type(column);
    }
    resolve_type_by_length(column);
}
