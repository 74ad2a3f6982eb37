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
use crate::{
    alter_table::{Added, AlterClause, Dropped, Operation, Renamed},
    lex::Cursor,
    sql_mode::SqlMode,
};

/// The effect of the statement on an existing column.
enum ColumnChange {
    Unchanged,
    Renamed(String),
    Changed(Box<Column>),
    /// The column is removed and inserted again at a new position.
    Moved {
        column: Box<Column>,
        position: ColumnPosition,
        /// The index of the first token of the clause that moves the column.
        clause_start: usize,
    },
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
    pub(super) fn new(model: &TableModel, mode: SqlMode) -> Self {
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

    /// Records the DROP, MODIFY, CHANGE or RENAME of an existing column.
    pub(super) fn record_column_change(
        &mut self,
        model: &mut TableModel,
        sql: &str,
        clause: &AlterClause<'_>,
        mode: SqlMode,
    ) -> Result<(), ModelError> {
        // MariaDB's `DROP PERIOD IF EXISTS FOR p` starts like the DROP of a column, but changes no column.
        if clause.operation == Operation::Drop(Dropped::Column) && clause.after_verb().is_word("PERIOD") {
            return Ok(());
        }

        let mut c = clause.operands();
        let old = parse_identifier(&mut c)?;
        if clause.is_conditional && model.column_index(&old).is_none() {
            return Ok(());
        }
        let index = model.require_column(&old)?;

        self.column_changes[index] = match clause.operation {
            Operation::Drop(_) => ColumnChange::Dropped,
            Operation::Rename(Renamed::Column) => {
                c.eat_word("TO");
                ColumnChange::Renamed(parse_identifier(&mut c)?)
            }
            operation => {
                // After MODIFY, the old name is also the start of the new definition.
                if operation == Operation::Modify {
                    c = clause.operands();
                }
                let mut definition = parse_column(sql, &mut c, mode)?;
                self.resolve_column(model, &mut definition.column, Some(index));
                self.queue_inline_keys(&mut definition);

                let column = Box::new(definition.column);
                match definition.position {
                    ColumnPosition::Unspecified => ColumnChange::Changed(column),
                    position => ColumnChange::Moved { column, position, clause_start: clause.range.start },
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
        if self.converts
            && !self.mariadb
            && let Some(before) = before
        {
            size_from_previous_definition(column, &model.columns[before]);
        }
    }

    /// Applies the recorded column changes to the model and its indexes. Moved columns are absent until
    /// [`Self::insert_moved_column`] inserts them.
    pub(super) fn apply_column_changes(&mut self, model: &mut TableModel) -> Result<(), ModelError> {
        self.update_references_to_columns(model);

        let mut columns = Vec::with_capacity(model.columns.len());
        for (mut old, change) in std::mem::take(&mut model.columns).into_iter().zip(&self.column_changes) {
            match change {
                ColumnChange::Unchanged => {}
                ColumnChange::Renamed(new) => old.name.clone_from(new),
                ColumnChange::Changed(new) => old = Column::clone(new),
                ColumnChange::Moved { .. } | ColumnChange::Dropped => continue,
            }
            columns.push(old);
        }
        model.columns = columns;

        // The invisible key is not kept first if the statement drops or moves it.
        if matches!(self.column_changes.first(), Some(ColumnChange::Moved { .. } | ColumnChange::Dropped)) {
            self.invisible_key = false;
        }
        self.force_primary_key_not_null(model);

        for (number, column) in model.columns.iter().enumerate() {
            if model.columns[..number].iter().any(|other| other.is_named(&column.name)) {
                return Err(duplicate_column_error(model, &column.name));
            }
        }
        Ok(())
    }

    /// Renames the columns in the model's indexes and foreign keys, and removes dropped columns from its indexes. The
    /// model must still have its previous columns.
    fn update_references_to_columns(&self, model: &mut TableModel) {
        let change_of = |name: &str| {
            let mut changes = model.columns.iter().zip(&self.column_changes);
            changes.find(|(old, _)| same_name(&old.name, name)).map(|(_, change)| change)
        };
        let is_dropped = |name: &str| matches!(change_of(name), Some(ColumnChange::Dropped));
        let rename = |name: &mut String| match change_of(name) {
            Some(ColumnChange::Renamed(new)) => name.clone_from(new),
            Some(ColumnChange::Changed(column) | ColumnChange::Moved { column, .. }) => {
                name.clone_from(&column.name)
            }
            Some(ColumnChange::Unchanged | ColumnChange::Dropped) | None => {}
        };

        for key in &mut model.keys {
            key.parts.retain(|part| !part.column.as_deref().is_some_and(is_dropped));
            for column in key.parts.iter_mut().filter_map(|part| part.column.as_mut()) {
                rename(column);
            }
        }
        model.keys.retain(|key| !key.parts.is_empty());

        for column in model.foreign_keys.iter_mut().flat_map(|key| &mut key.columns) {
            rename(column);
        }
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

    /// Inserts the column of a MODIFY or CHANGE clause, if the clause has FIRST or AFTER.
    pub(super) fn insert_moved_column(
        &mut self,
        model: &mut TableModel,
        clause: &AlterClause<'_>,
    ) -> Result<(), ModelError> {
        for change in &self.column_changes {
            if let ColumnChange::Moved { column, position, clause_start } = change
                && *clause_start == clause.range.start
            {
                self.insert_column(model, Column::clone(column), position)?;
                self.force_primary_key_not_null(model);
                break;
            }
        }
        Ok(())
    }

    /// Applies an ADD clause. Columns are added immediately, while indexes and foreign keys are queued for
    /// their own passes.
    pub(super) fn apply_add_clause(
        &mut self,
        model: &mut TableModel,
        sql: &str,
        clause: &AlterClause<'_>,
        mode: SqlMode,
    ) -> Result<(), ModelError> {
        let if_not_exists = contains_if_not_exists(&clause.after_verb());
        match clause.operation {
            Operation::Add(Added::SystemVersioning) => {
                model.system_versioned = true;
                Ok(())
            }
            Operation::AddList => {
                let mut rest = clause.operands();
                for item in &clause.items {
                    rest = self.add_definition(model, sql, item, mode, if_not_exists)?;
                    if !rest.is_punct(',') {
                        break;
                    }
                }
                expect_punct(&mut rest, ')')
            }
            _ => self.add_definition(model, sql, clause, mode, if_not_exists).map(drop),
        }
    }

    /// Adds the column or queues the index that a clause or an item of a list defines. Returns a cursor after the
    /// definition.
    fn add_definition<'c, 'a>(
        &mut self,
        model: &mut TableModel,
        sql: &str,
        clause: &'c AlterClause<'a>,
        mode: SqlMode,
        if_not_exists: bool,
    ) -> Result<Cursor<'c, 'a>, ModelError> {
        let mut c = clause.after_verb();
        if let Some(element) = parse_table_element(&mut c)? {
            self.queue_element(model, element, if_not_exists);
            return Ok(c);
        }

        let mut c = clause.operands();
        let definition = parse_column(sql, &mut c, mode)?;
        self.add_column(model, definition, if_not_exists)?;
        Ok(c)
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

    /// Moves the queued indexes into the model.
    pub(super) fn add_queued_keys(&mut self, model: &mut TableModel) -> Result<(), ModelError> {
        self.move_invisible_key_first(model);
        for key in self.keys.drain(..) {
            self.outcome.replaced_keys.extend(model.add_key(key)?);
        }
        Ok(())
    }

    /// Moves the queued foreign keys into the model.
    pub(super) fn add_queued_foreign_keys(&mut self, model: &mut TableModel) -> Result<(), ModelError> {
        self.move_invisible_key_first(model);
        for key in self.foreign_keys.drain(..) {
            self.outcome.replaced_keys.extend(model.add_foreign_key(key, &mut self.foreign_key_names)?);
        }
        Ok(())
    }

    /// Moves a generated invisible primary key column back to the first position.
    fn move_invisible_key_first(&self, model: &mut TableModel) {
        if self.invisible_key
            && let Some(at) = model.column_index(INVISIBLE_KEY_COLUMN)
        {
            model.columns[..=at].rotate_right(1);
        }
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
