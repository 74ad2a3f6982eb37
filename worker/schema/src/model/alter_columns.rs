//! Columns of one ALTER TABLE. It is one change: columns are named as they were before it, so that names may be swapped.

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

/// What happens to a column that was there.
enum Fate {
    Stays,
    Renamed(String),
    Changed(Box<Column>),
    /// Taken out; the specification puts it where it says, and is known by its first token.
    Moved(Box<Column>, Place, usize),
    Dropped,
}

/// The columns from before the statement and what becomes of them.
pub(super) struct Changes {
    fates: Vec<Fate>,
    keys: Vec<Key>,
    foreign: Vec<NewForeignKey>,
    names: ForeignNames,
    mariadb: bool,
    /// The first column is MySQL's invisible primary key, and stays the first.
    invisible_key: bool,
    /// CONVERT TO gives all its character set, whatever they say themselves.
    pub converts: bool,
    pub outcome: Outcome,
}

/// What a statement has done besides.
#[derive(Default)]
pub(super) struct Outcome {
    /// Names of new columns.
    pub added: Vec<String>,
    /// Names of keys that were there under the name of a new one.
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

    /// DROP, MODIFY, CHANGE and RENAME of a column.
    pub fn existing(
        &mut self,
        model: &mut TableModel,
        sql: &str,
        c: &mut Cursor<'_, '_>,
        mode: SqlMode,
    ) -> Result<(), ModelError> {
        let place = c.index();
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
                    said => Fate::Moved(Box::new(definition.column), said, place),
                }
            }
        };
        Ok(())
    }

    /// What the server makes of a definition.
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

    /// Puts the fates into the model; columns that move are out of it until [`Changes::place`].
    pub fn settle(&mut self, model: &mut TableModel) -> Result<(), ModelError> {
        let renames: Vec<(String, Option<String>)> = model
            .columns
            .iter()
            .zip(&self.fates)
            .filter_map(|(old, fate)| match fate {
                Fate::Stays => None,
                Fate::Dropped => Some((old.name.clone(), None)),
                Fate::Renamed(new) => Some((old.name.clone(), Some(new.clone()))),
                Fate::Changed(new) | Fate::Moved(new, ..) => Some((old.name.clone(), Some(new.name.clone()))),
            })
            .collect();
        let mut columns = Vec::with_capacity(model.columns.len());
        for (mut old, fate) in std::mem::take(&mut model.columns).into_iter().zip(&self.fates) {
            match fate {
                Fate::Stays => {}
                Fate::Renamed(new) => old.name.clone_from(new),
                Fate::Changed(new) => old = Column::clone(new),
                Fate::Moved(..) | Fate::Dropped => continue,
            }
            columns.push(old);
        }
        model.columns = columns;
        // It goes, or finds its own place.
        self.invisible_key &= !matches!(self.fates.first(), Some(Fate::Moved(..) | Fate::Dropped));
        let fate_of = |name: &str| renames.iter().find(|(old, _)| same_name(old, name)).map(|(_, new)| new);
        for key in &mut model.keys {
            key.parts.retain(|p| p.column.as_deref().is_none_or(|c| fate_of(c) != Some(&None)));
            for column in key.parts.iter_mut().filter_map(|p| p.column.as_mut()) {
                if let Some(Some(new)) = fate_of(column) {
                    column.clone_from(new);
                }
            }
        }
        model.keys.retain(|k| !k.parts.is_empty());
        for column in model.foreign_keys.iter_mut().flat_map(|f| &mut f.columns) {
            if let Some(Some(new)) = fate_of(column) {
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

    /// The columns of the primary key stay NOT NULL whatever a change says.
    fn not_null(&self, model: &mut TableModel) {
        let primary: Vec<String> = model
            .primary_key()
            .map(|k| k.parts.iter().filter_map(|p| p.column.clone()).collect())
            .unwrap_or_default();
        for column in model.columns.iter_mut().filter(|c| primary.iter().any(|p| c.is_named(p))) {
            column.nullable = false;
        }
    }

    /// MODIFY or CHANGE with FIRST or AFTER.
    pub fn place(&mut self, model: &mut TableModel, c: &Cursor<'_, '_>) -> Result<(), ModelError> {
        let at = c.index();
        for fate in &self.fates {
            if let Fate::Moved(column, place, token) = fate
                && *token == at
            {
                self.insert(model, Column::clone(column), place)?;
                self.not_null(model);
                break;
            }
        }
        Ok(())
    }

    /// ADD: the columns of it now, keys and constraints in their own passes.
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

    fn element(&mut self, model: &TableModel, element: Element, if_not_exists: bool) {
        let exists = |name: &str| model.keys.iter().any(|k| same_name(&k.name, name));
        let joined = |name: Option<&String>| {
            name.is_some_and(|n| {
                model.foreign_keys.iter().any(|f| f.name.as_deref().is_some_and(|f| same_name(f, n)))
            })
        };
        match element {
            Element::Key(key) if if_not_exists && exists(&key.name) => {}
            Element::Foreign(new)
                if if_not_exists && joined(new.key.name.as_ref().or(new.index_name.as_ref())) => {}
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

    /// What a column's definition says about keys.
    fn keys_of(&mut self, definition: &mut ColumnDefinition) {
        if definition.primary {
            self.keys.push(primary_of(&definition.column.name));
        }
        self.keys.extend(definition.key.take());
        self.foreign.extend(definition.foreign.take());
    }

    /// Adds the keys, or the foreign keys, once.
    pub fn keys(&mut self, model: &mut TableModel, foreign: bool) -> Result<(), ModelError> {
        if let Some(at) = model.column_index(INVISIBLE_KEY).filter(|_| self.invisible_key) {
            model.columns[..=at].rotate_right(1);
        }
        let gave_way = &mut self.outcome.gave_way;
        if foreign {
            for key in self.foreign.drain(..) {
                gave_way.extend(model.add_foreign(key, &mut self.names)?);
            }
            return Ok(());
        }
        for key in self.keys.drain(..) {
            gave_way.extend(model.add_key(key)?);
        }
        Ok(())
    }
}

fn duplicate(model: &TableModel, column: &str) -> ModelError {
    ModelError::Duplicate { table: model.table_text(), name: format!("column {column}") }
}

fn contains_if_not_exists(c: &Cursor<'_, '_>) -> bool {
    (0..6).any(|ahead| {
        let word = |i: usize, w: &str| c.peek_at(ahead + i).is_some_and(|t| t.is_word(w));
        word(0, "IF") && word(1, "NOT") && word(2, "EXISTS")
    })
}
