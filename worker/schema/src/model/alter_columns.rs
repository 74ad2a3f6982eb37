//! Applies the column changes of an ALTER TABLE. All clauses refer to the column names from before the
//! statement, so names can be swapped.

use super::column::{Column, same_name};
use super::column_parser::{ColumnDefinition, Place, column};
use super::create::primary_of;
use super::error::ModelError;
use super::foreign::ForeignNames;
use super::key::Key;
use super::key_parser::{Element, NewForeignKey, element};
use super::pieces::{expect_punct, name};
use super::string_size::as_before;
use super::table::{INVISIBLE_KEY, TableModel};
use super::types_parser::BINARY_COLLATION;
use crate::lex::Cursor;
use crate::sql_mode::SqlMode;

/// The effect of the statement on an existing column.
enum Fate {
    Stays,
    Renamed(String),
    Changed(Box<Column>),
    /// The column is removed and inserted again at a new position. The number is the index of the clause's
    /// first token.
    Moved(Box<Column>, Place, usize),
    Dropped,
}

/// The state that is carried between the passes over one ALTER TABLE.
pub(super) struct Changes {
    fates: Vec<Fate>,
    keys: Vec<Key>,
    foreign: Vec<NewForeignKey>,
    names: ForeignNames,
    mariadb: bool,
    /// Whether the first column is MySQL's generated invisible primary key, which must remain first.
    invisible_key: bool,
    /// Whether the statement has CONVERT TO, which overrides the character set in column definitions.
    pub converts: bool,
    pub outcome: Outcome,
}

/// The effects of a statement that cannot be read from the resulting model.
#[derive(Default)]
pub(super) struct Outcome {
    /// Names of new columns.
    pub added: Vec<String>,
    /// Names of implicit indexes that were replaced by a new index with the same name.
    pub gave_way: Vec<String>,
}

impl Changes {
    pub fn of(model: &TableModel, mode: SqlMode) -> Self {
        Changes {
            names: ForeignNames::after(model, mode),
            mariadb: mode.is_mariadb(),
            invisible_key: !mode.is_mariadb() && model.has_invisible_key(),
            converts: false,
            fates: model.columns.iter().map(|_| Fate::Stays).collect(),
            keys: Vec::new(),
            foreign: Vec::new(),
            outcome: Outcome::default(),
        }
    }

    /// Records the DROP, MODIFY, CHANGE or RENAME of an existing column at the cursor.
    pub fn existing(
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
        let old = name(c)?;
        if if_exists && model.column_index(&old).is_none() {
            return Ok(());
        }
        let index = model.require_column(&old)?;
        self.fates[index] = match verb.as_str() {
            "DROP" => Fate::Dropped,
            "RENAME" => {
                c.eat_word("TO");
                Fate::Renamed(name(c)?)
            }
            _ => {
                if verb == "MODIFY" {
                    c.go_to(before_name);
                }
                let mut definition = column(sql, c, mode)?;
                self.define(model, &mut definition.column, Some(index));
                self.keys_of(&mut definition);
                match definition.place {
                    Place::Unsaid => Fate::Changed(Box::new(definition.column)),
                    position => Fate::Moved(Box::new(definition.column), position, clause_start),
                }
            }
        };
        Ok(())
    }

    /// Resolves the character set and type of a column definition as the server does. `before` is the index
    /// of the column that it replaces.
    fn define(&self, model: &TableModel, column: &mut Column, before: Option<usize>) {
        if self.converts && column.ty.kind.has_charset() && column.charset.as_deref() != Some("binary") {
            column.charset = None;
            column.collation.take_if(|c| c != BINARY_COLLATION);
        }
        model.settle(column);
        if let Some(before) = before.filter(|_| self.converts && !self.mariadb) {
            as_before(column, &model.columns[before]);
        }
    }

    /// Applies the recorded column changes to the model and its indexes. Moved columns are absent until
    /// [`Self::insert_moved_column`] inserts them.
    pub fn settle(&mut self, model: &mut TableModel) -> Result<(), ModelError> {
        let renames: Vec<(String, Option<String>)> = model
            .columns
            .iter()
            .zip(&self.fates)
            .filter_map(|(old, change)| match change {
                Fate::Stays => None,
                Fate::Dropped => Some((old.name.clone(), None)),
                Fate::Renamed(new) => Some((old.name.clone(), Some(new.clone()))),
                Fate::Changed(new) | Fate::Moved(new, ..) => Some((old.name.clone(), Some(new.name.clone()))),
            })
            .collect();
        let mut columns = Vec::with_capacity(model.columns.len());
        for (mut old, change) in std::mem::take(&mut model.columns).into_iter().zip(&self.fates) {
            match change {
                Fate::Stays => {}
                Fate::Renamed(new) => old.name.clone_from(new),
                Fate::Changed(new) => old = Column::clone(new),
                Fate::Moved(..) | Fate::Dropped => continue,
            }
            columns.push(old);
        }
        model.columns = columns;
        // The invisible key is not kept first if the statement drops or moves it.
        self.invisible_key &= !matches!(self.fates.first(), Some(Fate::Moved(..) | Fate::Dropped));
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
        self.not_null(model);
        for (number, column) in model.columns.iter().enumerate() {
            if model.columns[..number].iter().any(|other| other.is_named(&column.name)) {
                return Err(duplicate(model, &column.name));
            }
        }
        Ok(())
    }

    /// Makes the primary key columns NOT NULL, regardless of their new definitions.
    fn not_null(&self, model: &mut TableModel) {
        let primary: Vec<String> = model
            .primary_key()
            .map(|k| k.parts.iter().filter_map(|p| p.column.clone()).collect())
            .unwrap_or_default();
        for column in model.columns.iter_mut().filter(|c| primary.iter().any(|p| c.is_named(p))) {
            column.nullable = false;
        }
    }

    /// Inserts the column of the MODIFY or CHANGE clause at the cursor, if the clause has FIRST or AFTER.
    pub fn place(&mut self, model: &mut TableModel, c: &Cursor<'_, '_>) -> Result<(), ModelError> {
        let at = c.index();
        for change in &self.fates {
            if let Fate::Moved(column, place, token) = change
                && *token == at
            {
                self.insert(model, Column::clone(column), place)?;
                self.not_null(model);
                break;
            }
        }
        Ok(())
    }

    /// Applies an ADD clause. Columns are added immediately, while indexes and foreign keys are queued for
    /// their own passes.
    pub fn add(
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
        if let Some(element) = element(c)? {
            self.element(model, element, if_not_exists);
            return Ok(());
        }
        c.eat_word("COLUMN");
        c.eat_words(&["IF", "NOT", "EXISTS"]);
        if !c.eat_punct('(') {
            let definition = column(sql, c, mode)?;
            return self.add_column(model, definition, if_not_exists);
        }
        loop {
            match element(c)? {
                Some(element) => self.element(model, element, if_not_exists),
                None => {
                    let definition = column(sql, c, mode)?;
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
    fn element(&mut self, model: &TableModel, element: Element, if_not_exists: bool) {
        let exists = |name: &str| model.keys.iter().any(|k| same_name(&k.name, name));
        let foreign_key_exists = |name: Option<&String>| {
            name.is_some_and(|n| {
                model.foreign_keys.iter().any(|f| f.name.as_deref().is_some_and(|f| same_name(f, n)))
            })
        };
        match element {
            Element::Key(key) if if_not_exists && exists(&key.name) => {}
            Element::Foreign(new)
                if if_not_exists && foreign_key_exists(new.key.name.as_ref().or(new.index_name.as_ref())) => {
            }
            Element::Key(key) => self.keys.push(key),
            Element::Foreign(key) => self.foreign.push(key),
            Element::Period(_) | Element::Other => {}
        }
    }

    fn add_column(
        &mut self,
        model: &mut TableModel,
        mut definition: ColumnDefinition,
        if_not_exists: bool,
    ) -> Result<(), ModelError> {
        if model.column_index(&definition.column.name).is_some() {
            return if if_not_exists { Ok(()) } else { Err(duplicate(model, &definition.column.name)) };
        }
        self.define(model, &mut definition.column, None);
        self.keys_of(&mut definition);
        self.outcome.added.push(definition.column.name.clone());
        self.insert(model, definition.column, &definition.place)
    }

    fn insert(&self, model: &mut TableModel, column: Column, place: &Place) -> Result<(), ModelError> {
        let at = match place {
            Place::Unsaid => model.columns.len(),
            Place::First => 0,
            Place::After(other) => model.require_column(other)? + 1,
        };
        model.columns.insert(at, column);
        Ok(())
    }

    /// Queues the indexes and the foreign key that are declared inside a column definition.
    fn keys_of(&mut self, definition: &mut ColumnDefinition) {
        if definition.primary {
            self.keys.push(primary_of(&definition.column.name));
        }
        self.keys.extend(definition.key.take());
        self.foreign.extend(definition.foreign.take());
    }

    /// Moves the queued indexes into the model, or the queued foreign keys if `foreign` is set.
    pub fn keys(&mut self, model: &mut TableModel, foreign: bool) -> Result<(), ModelError> {
        if let Some(at) = model.column_index(INVISIBLE_KEY).filter(|_| self.invisible_key) {
            model.columns[..=at].rotate_right(1);
        }
        let replaced_keys = &mut self.outcome.gave_way;
        if foreign {
            for key in self.foreign.drain(..) {
                replaced_keys.extend(model.add_foreign(key, &mut self.names)?);
            }
            return Ok(());
        }
        for key in self.keys.drain(..) {
            replaced_keys.extend(model.add_key(key)?);
        }
        Ok(())
    }
}

fn duplicate(model: &TableModel, column: &str) -> ModelError {
    ModelError::Duplicate { table: model.table_text(), name: format!("column {column}") }
}

/// Returns whether IF NOT EXISTS occurs near the start of the clause at the cursor.
fn contains_if_not_exists(c: &Cursor<'_, '_>) -> bool {
    (0..6).any(|ahead| {
        let word = |i: usize, w: &str| c.peek_at(ahead + i).is_some_and(|t| t.is_word(w));
        word(0, "IF") && word(1, "NOT") && word(2, "EXISTS")
    })
}
