//! Applies the column changes of an ALTER TABLE. All clauses refer to the column names from before the
//! statement, so names can be swapped.

use super::{
    column::{Column, same_name},
    column_parser::{ColumnDefinition, ColumnPosition, parse_column},
    create::inline_primary_key,
    error::ModelError,
    foreign_keys::ForeignKeyNames,
    key::Key,
    key_parser::{NewForeignKey, TableElement, parse_table_element},
    parse_helpers::{expect_punct, parse_identifier},
    string_size::size_from_previous_definition,
    table::{INVISIBLE_KEY_COLUMN, TableModel},
    types_parser::BINARY_COLLATION,
};
use crate::{lex::Cursor, sql_mode::SqlMode};

/// The effect of the statement on an existing column.
enum ColumnChange {
    Unchanged,
    Renamed(String),
    Changed(Box<Column>),
    /// The column is removed and inserted again at a new position. The number is the index of the clause's
    /// first token.
    Moved(Box<Column>, ColumnPosition, usize),
    Dropped,
}

/// The state that is carried between the passes over one ALTER TABLE.
pub(super) struct AlterState {
    column_changes: Vec<ColumnChange>,
    keys: Vec<Key>,
    foreign_keys: Vec<NewForeignKey>,
    foreign_key_names: ForeignKeyNames,
    mariadb: bool,
    /// Whether the first column is MySQL's generated invisible primary key, which must remain first.
    invisible_key: bool,
    /// Whether the statement has CONVERT TO, which overrides the character set in column definitions.
    pub converts: bool,
    pub outcome: AlterOutcome,
}

/// The effects of a statement that cannot be read from the resulting model.
#[derive(Default)]
pub(super) struct AlterOutcome {
    /// Names of new columns.
    pub added_columns: Vec<String>,
    /// Names of implicit indexes that were replaced by a new index with the same name.
    pub replaced_keys: Vec<String>,
}

impl AlterState {
    pub fn new(model: &TableModel, mode: SqlMode) -> Self {
        AlterState {
            foreign_key_names: ForeignKeyNames::for_table(model, mode),
            mariadb: mode.is_mariadb(),
            invisible_key: !mode.is_mariadb() && model.has_invisible_key(),
            converts: false,
            column_changes: model.columns.iter().map(|_| ColumnChange::Unchanged).collect(),
            keys: Vec::new(),
            foreign_keys: Vec::new(),
            outcome: AlterOutcome::default(),
        }
    }

    /// Records the DROP, MODIFY, CHANGE or RENAME of an existing column at the cursor.
    pub fn record_column_change(
        &mut self,
        model: &mut TableModel,
        sql: &str,
        c: &mut Cursor<'_, '_>,
        mode: SqlMode,
    ) -> Result<(), ModelError> {
        let clause_start = c.index();
        let verb = c.take().map(|t| t.text.to_ascii_uppercase()).unwrap_or_default();
        if verb == "DROP" {
            if c.is_word("PARTITION") || c.eat_word("PERIOD") {
                return Ok(());
            }
            if c.eat_words(&["SYSTEM", "VERSIONING"]) {
                model.system_versioned = false;
                return Ok(());
            }
        }
        c.eat_word("COLUMN");
        let if_exists = c.eat_words(&["IF", "EXISTS"]);
        let before_name = c.index();
        let old = parse_identifier(c)?;
        if if_exists && model.column_index(&old).is_none() {
            return Ok(());
        }
        let index = model.require_column(&old)?;
        self.column_changes[index] = match verb.as_str() {
            "DROP" => ColumnChange::Dropped,
            "RENAME" => {
                c.eat_word("TO");
                ColumnChange::Renamed(parse_identifier(c)?)
            }
            _ => {
                if verb == "MODIFY" {
                    c.seek(before_name);
                }
                let mut definition = parse_column(sql, c, mode)?;
                self.resolve_column(model, &mut definition.column, Some(index));
                self.queue_inline_keys(&mut definition);
                match definition.position {
                    ColumnPosition::Unspecified => ColumnChange::Changed(Box::new(definition.column)),
                    position => ColumnChange::Moved(Box::new(definition.column), position, clause_start),
                }
            }
        };
        Ok(())
    }

    /// Resolves the character set and type of a column definition as the server does. `before` is the index
    /// of the column that it replaces.
    fn resolve_column(&self, model: &TableModel, column: &mut Column, before: Option<usize>) {
        if self.converts && column.ty.kind.has_charset() && column.charset.as_deref() != Some("binary") {
            column.charset = None;
            column.collation.take_if(|c| c != BINARY_COLLATION);
        }
        model.resolve_column_charset(column);
        if let Some(before) = before.filter(|_| self.converts && !self.mariadb) {
            size_from_previous_definition(column, &model.columns[before]);
        }
    }

    /// Applies the recorded column changes to the model and its indexes. Moved columns are absent until
    /// [`Self::insert_moved_column`] inserts them.
    pub fn apply_column_changes(&mut self, model: &mut TableModel) -> Result<(), ModelError> {
        let renames: Vec<(String, Option<String>)> = model
            .columns
            .iter()
            .zip(&self.column_changes)
            .filter_map(|(old, change)| match change {
                ColumnChange::Unchanged => None,
                ColumnChange::Dropped => Some((old.name.clone(), None)),
                ColumnChange::Renamed(new) => Some((old.name.clone(), Some(new.clone()))),
                ColumnChange::Changed(new) | ColumnChange::Moved(new, ..) => {
                    Some((old.name.clone(), Some(new.name.clone())))
                }
            })
            .collect();
        let mut columns = Vec::with_capacity(model.columns.len());
        for (mut old, change) in std::mem::take(&mut model.columns).into_iter().zip(&self.column_changes) {
            match change {
                ColumnChange::Unchanged => {}
                ColumnChange::Renamed(new) => old.name.clone_from(new),
                ColumnChange::Changed(new) => old = Column::clone(new),
                ColumnChange::Moved(..) | ColumnChange::Dropped => continue,
            }
            columns.push(old);
        }
        model.columns = columns;
        // The invisible key is not kept first if the statement drops or moves it.
        self.invisible_key &=
            !matches!(self.column_changes.first(), Some(ColumnChange::Moved(..) | ColumnChange::Dropped));
        let new_name = |name: &str| renames.iter().find(|(old, _)| same_name(old, name)).map(|(_, new)| new);
        for key in &mut model.keys {
            key.parts.retain(|p| p.column.as_deref().is_none_or(|c| new_name(c) != Some(&None)));
            for column in key.parts.iter_mut().filter_map(|p| p.column.as_mut()) {
                if let Some(Some(new)) = new_name(column) {
                    column.clone_from(new);
                }
            }
        }
        model.keys.retain(|k| !k.parts.is_empty());
        for column in model.foreign_keys.iter_mut().flat_map(|f| &mut f.columns) {
            if let Some(Some(new)) = new_name(column) {
                column.clone_from(new);
            }
        }
        self.force_primary_key_not_null(model);
        for (number, column) in model.columns.iter().enumerate() {
            if model.columns[..number].iter().any(|other| other.is_named(&column.name)) {
                return Err(duplicate_column_error(model, &column.name));
            }
        }
        Ok(())
    }

    /// Makes the primary key columns NOT NULL, regardless of their new definitions.
    fn force_primary_key_not_null(&self, model: &mut TableModel) {
        let primary: Vec<String> = model
            .primary_key()
            .map(|k| k.parts.iter().filter_map(|p| p.column.clone()).collect())
            .unwrap_or_default();
        for column in model.columns.iter_mut().filter(|c| primary.iter().any(|p| c.is_named(p))) {
            column.nullable = false;
        }
    }

    /// Inserts the column of the MODIFY or CHANGE clause at the cursor, if the clause has FIRST or AFTER.
    pub fn insert_moved_column(
        &mut self,
        model: &mut TableModel,
        c: &Cursor<'_, '_>,
    ) -> Result<(), ModelError> {
        let at = c.index();
        for change in &self.column_changes {
            if let ColumnChange::Moved(column, place, token) = change
                && *token == at
            {
                self.insert_column(model, Column::clone(column), place)?;
                self.force_primary_key_not_null(model);
                break;
            }
        }
        Ok(())
    }

    /// Applies an ADD clause. Columns are added immediately, while indexes and foreign keys are queued for
    /// their own passes.
    pub fn apply_add_clause(
        &mut self,
        model: &mut TableModel,
        sql: &str,
        c: &mut Cursor<'_, '_>,
        mode: SqlMode,
    ) -> Result<(), ModelError> {
        c.take();
        if c.is_word("PARTITION") || c.is_words(&["SYSTEM", "VERSIONING"]) {
            model.system_versioned |= c.is_word("SYSTEM");
            return Ok(());
        }
        let if_not_exists = contains_if_not_exists(c);
        if let Some(element) = parse_table_element(c)? {
            self.queue_element(model, element, if_not_exists);
            return Ok(());
        }
        c.eat_word("COLUMN");
        c.eat_words(&["IF", "NOT", "EXISTS"]);
        if !c.eat_punct('(') {
            let definition = parse_column(sql, c, mode)?;
            return self.add_column(model, definition, if_not_exists);
        }
        loop {
            match parse_table_element(c)? {
                Some(element) => self.queue_element(model, element, if_not_exists),
                None => {
                    let definition = parse_column(sql, c, mode)?;
                    self.add_column(model, definition, if_not_exists)?;
                }
            }
            if !c.eat_punct(',') {
                break;
            }
        }
        expect_punct(c, ')')
    }

    /// Queues a new index or foreign key, unless IF NOT EXISTS applies.
    fn queue_element(&mut self, model: &TableModel, element: TableElement, if_not_exists: bool) {
        let exists = |name: &str| model.keys.iter().any(|k| same_name(&k.name, name));
        let foreign_key_exists = |name: Option<&String>| {
            name.is_some_and(|n| {
                model.foreign_keys.iter().any(|f| f.name.as_deref().is_some_and(|f| same_name(f, n)))
            })
        };
        match element {
            TableElement::Key(key) if if_not_exists && exists(&key.name) => {}
            TableElement::Foreign(new)
                if if_not_exists && foreign_key_exists(new.key.name.as_ref().or(new.index_name.as_ref())) => {
            }
            TableElement::Key(key) => self.keys.push(key),
            TableElement::Foreign(key) => self.foreign_keys.push(key),
            TableElement::Period(_) | TableElement::Check => {}
        }
    }

    fn add_column(
        &mut self,
        model: &mut TableModel,
        mut definition: ColumnDefinition,
        if_not_exists: bool,
    ) -> Result<(), ModelError> {
        if model.column_index(&definition.column.name).is_some() {
            return if if_not_exists {
                Ok(())
            } else {
                Err(duplicate_column_error(model, &definition.column.name))
            };
        }
        self.resolve_column(model, &mut definition.column, None);
        self.queue_inline_keys(&mut definition);
        self.outcome.added_columns.push(definition.column.name.clone());
        self.insert_column(model, definition.column, &definition.position)
    }

    fn insert_column(
        &self,
        model: &mut TableModel,
        column: Column,
        place: &ColumnPosition,
    ) -> Result<(), ModelError> {
        let at = match place {
            ColumnPosition::Unspecified => model.columns.len(),
            ColumnPosition::First => 0,
            ColumnPosition::After(other) => model.require_column(other)? + 1,
        };
        model.columns.insert(at, column);
        Ok(())
    }

    /// Queues the indexes and the foreign key that are declared inside a column definition.
    fn queue_inline_keys(&mut self, definition: &mut ColumnDefinition) {
        if definition.primary {
            self.keys.push(inline_primary_key(&definition.column.name));
        }
        self.keys.extend(definition.key.take());
        self.foreign_keys.extend(definition.foreign.take());
    }

    /// Moves the queued indexes into the model, or the queued foreign keys if `foreign` is set. Also moves a
    /// generated invisible primary key column back to the first position.
    pub fn add_queued_keys(&mut self, model: &mut TableModel, foreign: bool) -> Result<(), ModelError> {
        if let Some(at) = model.column_index(INVISIBLE_KEY_COLUMN).filter(|_| self.invisible_key) {
            model.columns[..=at].rotate_right(1);
        }
        let replaced_keys = &mut self.outcome.replaced_keys;
        if foreign {
            for key in self.foreign_keys.drain(..) {
                replaced_keys.extend(model.add_foreign_key(key, &mut self.foreign_key_names)?);
            }
            return Ok(());
        }
        for key in self.keys.drain(..) {
            replaced_keys.extend(model.add_key(key)?);
        }
        Ok(())
    }
}

fn duplicate_column_error(model: &TableModel, column: &str) -> ModelError {
    ModelError::Duplicate { table: model.quoted_name(), name: format!("column {column}") }
}

/// Returns whether IF NOT EXISTS occurs near the start of the clause at the cursor.
fn contains_if_not_exists(c: &Cursor<'_, '_>) -> bool {
    (0..6).any(|ahead| {
        let word = |i: usize, w: &str| c.peek_at(ahead + i).is_some_and(|t| t.is_word(w));
        word(0, "IF") && word(1, "NOT") && word(2, "EXISTS")
    })
}
