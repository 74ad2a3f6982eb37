//! Specifications of ALTER TABLE whose meaning depends on the names that the table already has: MariaDB's
//! `IF [NOT] EXISTS`, and `DROP CONSTRAINT`.

use super::specifications::{Rewritten, rewrite_specifications};
use crate::lex::{Cursor, tokenize};
use crate::model::{TableDefaults, TableModel, same_name};
use crate::quote::quote_identifier;
use crate::sql_mode::SqlMode;

/// The named objects of one table.
#[derive(Debug, Clone)]
pub struct TableObjects {
    /// Columns, indexes and foreign keys.
    pub model: TableModel,
    checks: Vec<String>,
    partitions: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ObjectKind {
    Column,
    Index,
    ForeignKey,
    /// A CHECK constraint, a foreign key or a unique key.
    Constraint,
    Partition,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Add,
    Drop,
    Change,
}

/// The action of one specification, and the kind and name of its object.
type ObjectChange = (Action, ObjectKind, String);

impl TableObjects {
    /// Reads the output of `SHOW CREATE TABLE`.
    pub fn from_definition(create: &str) -> Option<Self> {
        let mode = SqlMode::default();
        let model = TableModel::parse_create(create, mode, "", &TableDefaults::default()).ok()?;
        let mut objects = Self::from_model(model);
        for window in tokenize(create, mode).ok()?.windows(3) {
            let Some(name) = window[1].identifier() else { continue };
            if window[0].is_word("CONSTRAINT") && window[2].is_word("CHECK") {
                objects.checks.push(name.into_owned());
            } else if window[0].is_word("PARTITION") && !window[1].is_word("BY") {
                objects.partitions.push(name.into_owned());
            }
        }
        Some(objects)
    }

    /// Describes a table without CHECK constraints and partitions, which a model does not track.
    pub fn from_model(model: TableModel) -> Self {
        Self { model, checks: Vec::new(), partitions: Vec::new() }
    }

    /// Returns whether the table has an index of this name.
    pub fn has_index(&self, name: &str) -> bool {
        self.has_object(ObjectKind::Index, name)
    }

    /// Returns whether the definition lists a partition (not a subpartition) of this name.
    pub fn has_partition(&self, name: &str) -> bool {
        self.has_object(ObjectKind::Partition, name)
    }

    fn has_object(&self, kind: ObjectKind, name: &str) -> bool {
        let named = |own: &String| same_name(own, name);
        match kind {
            ObjectKind::Column => self.model.column(name).is_some(),
            ObjectKind::Index => self.model.keys.iter().any(|key| named(&key.name)),
            ObjectKind::ForeignKey => {
                self.model.foreign_keys.iter().filter_map(|key| key.name.as_ref()).any(named)
            }
            ObjectKind::Constraint => {
                self.checks.iter().any(named)
                    || self.has_object(ObjectKind::ForeignKey, name)
                    || self.model.unique_keys().any(|key| named(&key.name))
            }
            ObjectKind::Partition => self.partitions.iter().any(named),
        }
    }

    /// Removes `IF [NOT] EXISTS` from the clauses of an ALTER TABLE, and drops the clauses whose condition is
    /// false. As in MariaDB, conditions refer to the table before the statement, so `DROP a, ADD IF NOT
    /// EXISTS a INT` only drops the column.
    pub fn resolve_conditions(&self, sql: &str) -> Rewritten {
        let mut earlier = Vec::new();
        rewrite_specifications(sql, |text| {
            let Some(plain) = without_if_exists(text) else {
                earlier.extend(parse_object_change(text));
                return Some(text.to_owned());
            };
            if let Some(names) = dropped_partitions(&plain) {
                let existing = names.iter().filter(|name| self.has_partition(name));
                let existing: Vec<String> = existing.map(|name| quote_identifier(name)).collect();
                return (!existing.is_empty()).then(|| format!("DROP PARTITION {}", existing.join(", ")));
            }
            let mut items = split_add_list(&plain).unwrap_or_else(|| vec![plain]);
            items.retain(|item| self.condition_holds(item, &mut earlier));
            (!items.is_empty()).then(|| items.join(", "))
        })
    }

    /// Returns whether the `IF [NOT] EXISTS` of a clause holds, or `true` if the clause is not recognised.
    /// `earlier` lists the changes of the previous clauses, and this clause's change is appended to it.
    fn condition_holds(&self, text: &str, earlier: &mut Vec<ObjectChange>) -> bool {
        let Some((action, kind, name)) = parse_object_change(text) else { return true };
        let repeated = earlier.iter().any(|(a, k, n)| (*a, *k) == (action, kind) && same_name(n, &name));
        let applies = match action {
            Action::Add => !self.has_object(kind, &name) && !repeated,
            Action::Drop => self.has_object(kind, &name) && !repeated,
            Action::Change => self.has_object(kind, &name),
        };
        earlier.push((action, kind, name));
        applies
    }

    /// Replaces `DROP CONSTRAINT` by the clause for the constraint's type. MySQL 5.7 lacks the general clause, and TiDB
    /// ignores it for keys. Without `keeps_checks` the server has discarded CHECK constraints, so none is left to drop.
    pub fn name_dropped_constraints(&self, sql: &str, keeps_checks: bool) -> Rewritten {
        rewrite_specifications(sql, |text| {
            let Some((only_check, name)) = dropped_constraint(text) else { return Some(text.to_owned()) };
            let quoted = quote_identifier(&name);
            if self.checks.iter().any(|check| same_name(check, &name)) {
                Some(format!("DROP CHECK {quoted}"))
            } else if only_check || !self.has_object(ObjectKind::Constraint, &name) {
                keeps_checks.then(|| text.to_owned())
            } else if self.has_object(ObjectKind::ForeignKey, &name) {
                Some(format!("DROP FOREIGN KEY {quoted}"))
            } else if same_name(&name, "PRIMARY") {
                Some("DROP PRIMARY KEY".to_owned())
            } else {
                Some(format!("DROP INDEX {quoted}"))
            }
        })
    }
}

/// Replaces MySQL's `DROP CHECK` by `DROP CONSTRAINT`, the only form that MariaDB has.
pub fn drop_checks_as_constraints(sql: &str) -> Rewritten {
    rewrite_specifications(sql, |text| match dropped_constraint(text) {
        Some((true, name)) => Some(format!("DROP CONSTRAINT {}", quote_identifier(&name))),
        _ => Some(text.to_owned()),
    })
}

/// Returns the text without its first `IF [NOT] EXISTS`, or `None` if it has none.
pub fn without_if_exists(text: &str) -> Option<String> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    while !c.at_end() {
        let start = c.offset();
        if c.eat_words(&["IF", "EXISTS"]) || c.eat_words(&["IF", "NOT", "EXISTS"]) {
            return Some(format!("{}{}", &text[..start], text[c.end_of_last()..].trim_start()));
        }
        c.take();
    }
    None
}

/// Parses `DROP CHECK name` or `DROP CONSTRAINT name`. Returns whether the keyword is CHECK, and the name.
fn dropped_constraint(text: &str) -> Option<(bool, String)> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let [drop, what, name] = tokens.as_slice() else { return None };
    let matches = drop.is_word("DROP") && (what.is_word("CHECK") || what.is_word("CONSTRAINT"));
    Some((what.is_word("CHECK"), name.identifier().filter(|_| matches)?.into_owned()))
}

/// Returns the names in a DROP PARTITION clause, or `None` for any other clause.
fn dropped_partitions(text: &str) -> Option<Vec<String>> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let names = tokens.iter().skip(2).filter_map(|token| Some(token.identifier()?.into_owned()));
    Cursor::new(&tokens).is_words(&["DROP", "PARTITION"]).then(|| names.collect())
}

/// Splits `ADD [COLUMN] (a INT, b INT)` into one specification per item.
fn split_add_list(text: &str) -> Option<Vec<String>> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    let adds = c.eat_word("ADD");
    c.eat_word("COLUMN");
    if !adds || !c.eat_punct('(') {
        return None;
    }
    let mut items = Vec::new();
    loop {
        let start = c.offset();
        c.skip_item();
        items.push(format!("ADD {}", text.get(start..c.end_of_last())?));
        if !c.eat_punct(',') {
            return Some(items);
        }
    }
}

/// Returns the action of an ALTER TABLE clause and the object on which it operates.
fn parse_object_change(text: &str) -> Option<ObjectChange> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let c = &mut Cursor::new(&tokens);
    let verb = c.take()?;
    if c.is_words(&["PERIOD", "FOR"]) {
        return None;
    }
    if verb.is_word("ADD") {
        let (kind, name) = parse_added_object(c)?;
        return Some((Action::Add, kind, name));
    }
    let kind = if c.eat_words(&["FOREIGN", "KEY"]) {
        ObjectKind::ForeignKey
    } else if c.eat_any_word(&["INDEX", "KEY"]) {
        ObjectKind::Index
    } else if c.eat_word("CONSTRAINT") {
        ObjectKind::Constraint
    } else {
        c.eat_word("COLUMN");
        ObjectKind::Column
    };
    let action = if verb.is_word("DROP") { Action::Drop } else { Action::Change };
    Some((action, kind, c.eat_identifier()?.into_owned()))
}

/// Returns the kind and name of the object that is defined after `ADD`.
fn parse_added_object(c: &mut Cursor<'_, '_>) -> Option<(ObjectKind, String)> {
    let named = c.eat_word("CONSTRAINT") && !c.is_any_word(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]);
    let constraint = if named { c.eat_identifier() } else { None };
    let (kind, name) = if c.is_word("CHECK") {
        (ObjectKind::Constraint, constraint?)
    } else if c.is_word("PRIMARY") {
        (ObjectKind::Index, "PRIMARY".into())
    } else if c.eat_words(&["FOREIGN", "KEY"]) {
        (ObjectKind::ForeignKey, constraint.or_else(|| c.eat_identifier())?)
    } else if c.eat_word("PARTITION") {
        c.eat_punct('(');
        c.eat_word("PARTITION");
        (ObjectKind::Partition, c.eat_identifier()?)
    } else if c.is_any_word(&["UNIQUE", "FULLTEXT", "SPATIAL", "INDEX", "KEY"]) {
        c.take();
        c.eat_any_word(&["INDEX", "KEY"]);
        let own = if c.is_word("USING") { None } else { c.eat_identifier() };
        while !c.at_end() && !c.eat_punct('(') {
            c.take();
        }
        // An unnamed index is named after its first column.
        (ObjectKind::Index, own.or(constraint).or_else(|| c.eat_identifier())?)
    } else {
        c.eat_word("COLUMN");
        (ObjectKind::Column, c.eat_identifier()?)
    };
    Some((kind, name.into_owned()))
}
