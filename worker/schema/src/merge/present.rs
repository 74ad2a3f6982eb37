//! Finds the clauses of a statement that are already applied on the target. Operators often create a column
//! or an index there first.

use std::fmt;

use super::holds::alike;
use super::parts::{Alter, Change, Part, without_place};
use super::start::Start;
use crate::lex::tokenize;
use crate::model::{Column, Difference, ForeignKey, Key, TableModel, same_name};
use crate::quote::quote_identifier;
use crate::row::Fit;
use crate::sql_mode::SqlMode;

/// The part of a statement that still has to run on the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Left {
    /// No clause is applied yet.
    Whole,
    /// Some clauses are applied, and this statement contains the others.
    Part(String),
    /// All clauses are applied.
    Nothing,
}

/// The target has an object with the same name but a different definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Differs {
    /// The definition in the statement.
    pub asked: String,
    /// The definition on the target.
    pub there: String,
}

impl fmt::Display for Differs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the statement defines [{}], but the target has [{}]", self.asked, self.there)
    }
}

/// Returns the part of a routed ALTER TABLE, CREATE INDEX or DROP INDEX that is not yet applied on the
/// target. Fails if the target has a conflicting object.
///
/// `create` is the target's `SHOW CREATE TABLE` output. `after` is the source table after the statement, if
/// known.
pub fn left_of(
    sql: &str,
    target: &TableModel,
    create: &str,
    after: Option<&TableModel>,
) -> Result<Left, Differs> {
    let Some(alter) = Alter::parse(sql) else { return Ok(Left::Whole) };
    let table = Table { target, create, source: after, alter: &alter };
    let (mut remaining, mut any_applied) = (Vec::new(), false);
    for clause in &alter.parts {
        // The server evaluates `IF [NOT] EXISTS` itself.
        if !is_conditional(&clause.text) && table.has(clause)? {
            any_applied = true;
        } else {
            remaining.push(clause);
        }
    }
    if !any_applied {
        return Ok(Left::Whole);
    }
    if remaining.iter().all(|clause| clause.change == Change::How) {
        return Ok(Left::Nothing);
    }
    Ok(Left::Part(alter.statement(&remaining.iter().map(|clause| clause.text.clone()).collect::<Vec<_>>())))
}

/// Describes the first relevant difference between the table that a CREATE TABLE defines and the existing
/// target table. Returns `None` if they are equivalent. Column order, index names and table options are
/// ignored.
pub fn same_table(expected: &TableModel, actual: &TableModel) -> Option<String> {
    // The server creates non-unique indexes for foreign keys by itself, so they only count without foreign keys.
    let has_foreign_keys = !expected.foreign_keys.is_empty() || !actual.foreign_keys.is_empty();
    let lacks_key = |table: &TableModel, key: &Key| {
        (key.unique || !has_foreign_keys) && !table.keys.iter().any(|other| alike(key, other))
    };
    let foreign_key_mismatch = |owner: &TableModel, key: &ForeignKey, table: &TableModel| {
        let exists = table.foreign_keys.iter().any(|other| same_foreign(owner, key, other));
        (!exists).then(|| "the foreign keys differ".to_owned())
    };
    expected.diff(actual).into_iter().find_map(|difference| match difference {
        Difference::ColumnRemoved(column) => Some(format!("the target table has no column {}", column.name)),
        Difference::ColumnChanged { old, new, .. } if !same_column(old, new) => {
            Some(format!("column {} has a different definition", old.name))
        }
        Difference::ColumnAdded(column) => Some(format!("only the target table has column {}", column.name)),
        Difference::KeyRemoved(key) if lacks_key(actual, key) => {
            Some(format!("the target table has no index equivalent to {}", key.name))
        }
        Difference::KeyAdded(key) if lacks_key(expected, key) => {
            Some(format!("only the target table has index {}", key.name))
        }
        Difference::ForeignKeyRemoved(key) => foreign_key_mismatch(expected, key, actual),
        Difference::ForeignKeyAdded(key) => foreign_key_mismatch(actual, key, expected),
        _ => None,
    })
}

/// Returns whether two columns hold the same values and have the same default and attributes, however they
/// are spelled.
fn same_column(expected: &Column, actual: &Column) -> bool {
    let fits = |a, b| matches!(Fit::of(a, b), Ok(Fit::Same | Fit::Wider));
    let equal_if_known = |a: &Option<String>, b: &Option<String>| a.is_none() || b.is_none() || a == b;
    let same_default = match (Start::of(expected), Start::of(actual)) {
        (Start::Unknown, Start::Unknown) => {
            bare(expected.default.as_deref()) == bare(actual.default.as_deref())
        }
        (a, b) => a == b,
    };
    expected.ty.kind.is_equivalent(actual.ty.kind)
        && fits(expected, actual)
        && fits(actual, expected)
        && expected.generated == actual.generated
        && expected.auto_increment == actual.auto_increment
        && expected.on_update_now == actual.on_update_now
        && (expected.nullable || expected.default.is_some() == actual.default.is_some())
        && same_default
        && equal_if_known(&expected.collation, &actual.collation)
}

/// Lower-cases an expression and removes the spaces, parentheses and backticks that servers add when they
/// print it.
fn bare(expression: Option<&str>) -> String {
    let text = expression.unwrap_or_default().to_lowercase();
    text.chars().filter(|c| !c.is_whitespace() && !['(', ')', '`'].contains(c)).collect()
}

/// Returns whether two foreign keys of `table` have the same columns and parent, and both or neither cascade.
fn same_foreign(table: &TableModel, a: &ForeignKey, b: &ForeignKey) -> bool {
    let schema = |key: &ForeignKey| key.parent_schema.clone().unwrap_or_else(|| table.name.schema.clone());
    a.columns.len() == b.columns.len()
        && a.columns.iter().zip(&b.columns).all(|(a, b)| same_name(a, b))
        && same_name(&a.parent_table, &b.parent_table)
        && same_name(&schema(a), &schema(b))
        && a.cascades == b.cascades
}

/// Returns whether a clause has IF EXISTS or IF NOT EXISTS.
fn is_conditional(text: &str) -> bool {
    tokenize(text, SqlMode::default()).is_ok_and(|tokens| {
        tokens.windows(2).any(|t| t[0].is_word("IF") && (t[1].is_word("NOT") || t[1].is_word("EXISTS")))
    })
}

/// Checks the clauses of one statement against the target table.
struct Table<'a> {
    target: &'a TableModel,
    create: &'a str,
    /// The source table after the statement, if known.
    source: Option<&'a TableModel>,
    alter: &'a Alter,
}

impl Table<'_> {
    /// Returns whether the target already has what the clause creates, or lacks what it drops. Only clauses
    /// that would fail or create a duplicate index count as applied.
    fn has(&self, clause: &Part) -> Result<bool, Differs> {
        let target = self.target;
        let key = |name: &str| target.keys.iter().find(|key| same_name(&key.name, name));
        match &clause.change {
            Change::AddColumn(name) if !self.frees(name) => {
                target.column(name).map_or(Ok(false), |actual| self.has_column(clause, actual))
            }
            Change::DropColumn(name) => Ok(target.column(name).is_none()),
            Change::Column(from, to) if !same_name(from, to) && target.column(from).is_none() => {
                target.column(to).map_or(Ok(false), |actual| self.has_changed(clause, from, actual))
            }
            Change::AddKey => self.has_key(clause),
            Change::DropKey(name) => Ok(key(name).is_none()),
            Change::RenameKey(from, to) => Ok(key(from).is_none() && key(to).is_some()),
            Change::AddForeign => self.has_foreign(clause),
            Change::DropConstraint(name) => {
                let named = format!("CONSTRAINT {} ", quote_identifier(name)).to_lowercase();
                let exists = key(name).is_some() || self.create.to_lowercase().contains(&named);
                Ok(!exists && !self.has_foreign_left())
            }
            Change::Check => self.has_check(clause),
            _ => Ok(false),
        }
    }

    /// Returns whether the target has a foreign key that the source lacks after the statement. It may be the
    /// dropped key under a different name.
    fn has_foreign_left(&self) -> bool {
        let same = |a: &ForeignKey, b: &ForeignKey| {
            a.columns.iter().map(|c| c.to_lowercase()).eq(b.columns.iter().map(|c| c.to_lowercase()))
        };
        let stays =
            |key: &ForeignKey| self.source.is_some_and(|s| s.foreign_keys.iter().any(|own| same(own, key)));
        !self.target.foreign_keys.iter().all(stays)
    }

    /// Returns whether the statement itself drops or renames the object with this name.
    fn frees(&self, name: &str) -> bool {
        self.alter.parts.iter().any(|clause| match &clause.change {
            Change::DropColumn(dropped) | Change::DropKey(dropped) | Change::DropConstraint(dropped) => {
                same_name(dropped, name)
            }
            Change::Column(from, to) | Change::RenameKey(from, to) => {
                same_name(from, name) && !same_name(to, name)
            }
            _ => false,
        })
    }

    /// Returns `table` after the clause `text`, or `None` if the clause cannot be applied.
    fn after(&self, mut table: TableModel, text: &str) -> Option<TableModel> {
        table.apply_alter(&self.alter.statement(&[text.to_owned()]), SqlMode::default()).ok().map(|()| table)
    }

    /// Returns the line of the target's CREATE TABLE that contains `name`, or else the whole statement.
    fn line(&self, name: &str) -> String {
        let lines = || self.create.lines().skip(1).map(str::trim);
        let line = lines().find(|l| l.starts_with(name)).or_else(|| lines().find(|l| l.contains(name)));
        line.unwrap_or(self.create).trim_end_matches(',').to_owned()
    }

    /// Creates the conflict between a clause and the target's definition of `name`.
    fn differs(&self, clause: &Part, name: &str) -> Differs {
        Differs { asked: clause.text.clone(), there: self.line(name) }
    }

    /// Returns whether the target column `actual` is the result of this ADD COLUMN, including its inline
    /// keys. Fails if they differ.
    fn has_column(&self, clause: &Part, actual: &Column) -> Result<bool, Differs> {
        let without = self.target.without_columns(std::iter::once(actual.name.as_str()));
        let (keys, foreign) = (without.keys.len(), without.foreign_keys.len());
        let Some(after) = self.after(without, &without_place(&clause.text)) else { return Ok(false) };
        let Some(expected) = after.column(&actual.name) else { return Ok(false) };
        let has_key = |key: &Key| self.target.keys.iter().any(|other| alike(key, other));
        let has_foreign = |key: &ForeignKey| {
            self.target.foreign_keys.iter().any(|other| same_foreign(self.target, key, other))
        };
        let same = same_column(expected, actual)
            && after.keys.iter().skip(keys).all(has_key)
            && after.foreign_keys.iter().skip(foreign).all(has_foreign);
        if same { Ok(true) } else { Err(self.differs(clause, &quote_identifier(&actual.name))) }
    }

    /// Returns whether the target column `actual` is the result of this clause, which renames column `from`.
    /// Fails if they differ.
    fn has_changed(&self, clause: &Part, from: &str, actual: &Column) -> Result<bool, Differs> {
        let undo = format!("RENAME COLUMN {} TO {}", quote_identifier(&actual.name), quote_identifier(from));
        let previous = self.after(self.target.clone(), &undo);
        let Some(after) = previous.and_then(|table| self.after(table, &without_place(&clause.text))) else {
            return Ok(false);
        };
        match after.column(&actual.name) {
            Some(expected) if same_column(expected, actual) => Ok(true),
            Some(_) => Err(self.differs(clause, &quote_identifier(&actual.name))),
            None => Ok(false),
        }
    }

    /// Returns whether the target already has the index that the clause adds. Fails if a different index has
    /// its name.
    fn has_key(&self, clause: &Part) -> Result<bool, Differs> {
        let bare = TableModel { keys: Vec::new(), foreign_keys: Vec::new(), ..self.target.clone() };
        let Some(expected) = self.after(bare, &clause.text).and_then(|mut after| after.keys.pop()) else {
            return Ok(false);
        };
        let actual = self.target.keys.iter().find(|key| same_name(&key.name, &expected.name));
        let Some(actual) = actual.filter(|_| !self.frees(&expected.name)) else { return Ok(false) };
        let taken = Key { unique: true, special: false, ..actual.clone() };
        let taken = TableModel { keys: vec![taken], foreign_keys: Vec::new(), ..self.target.clone() };
        if self.after(taken, &clause.text).is_some() {
            // The index is unnamed, so the server would generate another name. The source may have several
            // such indexes.
            let count = |table: &TableModel| table.keys.iter().filter(|key| alike(key, &expected)).count();
            return Ok(alike(actual, &expected) && self.source.is_none_or(|s| count(s) <= count(self.target)));
        }
        if alike(actual, &expected) {
            return Ok(true);
        }
        if self.after(self.target.clone(), &clause.text).is_some() {
            // The server replaces an implicit foreign key index.
            return Ok(false);
        }
        let primary = actual.primary.then(|| "PRIMARY KEY".to_owned());
        let name = primary.unwrap_or_else(|| format!("KEY {} ", quote_identifier(&actual.name)));
        Err(self.differs(clause, &name))
    }

    /// Returns whether the target already has the foreign key that the clause adds. Fails if a different one
    /// has its name.
    fn has_foreign(&self, clause: &Part) -> Result<bool, Differs> {
        let bare = TableModel { foreign_keys: Vec::new(), ..self.target.clone() };
        let Some(expected) = self.after(bare, &clause.text).and_then(|mut after| after.foreign_keys.pop())
        else {
            return Ok(false);
        };
        let same = |key: &ForeignKey| same_foreign(self.target, key, &expected);
        // A generated name does not appear in the clause.
        let Some(name) = expected.name.as_ref().filter(|name| clause.text.contains(name.as_str())) else {
            let count = |table: &TableModel| {
                table.foreign_keys.iter().filter(|k| k.columns.iter().eq(expected.columns.iter())).count()
            };
            let all = |source: &TableModel| count(source) <= count(self.target);
            return Ok(self.target.foreign_keys.iter().any(same) && self.source.is_none_or(all));
        };
        let named = |key: &&ForeignKey| key.name.as_ref().is_some_and(|n| same_name(n, name));
        match self.target.foreign_keys.iter().find(named) {
            Some(actual) if !self.frees(name) => match same(actual) {
                true => Ok(true),
                false => Err(self.differs(clause, &format!("CONSTRAINT {} ", quote_identifier(name)))),
            },
            _ => Ok(false),
        }
    }

    /// Returns whether the target already has the named CHECK constraint that the clause adds. Fails if the
    /// conditions differ.
    fn has_check(&self, clause: &Part) -> Result<bool, Differs> {
        let Some((head, expected)) = split_check(&clause.text) else { return Ok(false) };
        let tokens = tokenize(head, SqlMode::default()).unwrap_or_default();
        let Some(name) = tokens.last().and_then(|name| name.identifier()) else { return Ok(false) };
        let constraint = format!("CONSTRAINT {} ", quote_identifier(&name));
        if !self.create.contains(&constraint) || self.frees(&name) {
            return Ok(false);
        }
        let line = self.line(&constraint);
        match split_check(&line) {
            Some((_, actual)) if bare(Some(actual)) == bare(Some(expected)) => Ok(true),
            _ => Err(self.differs(clause, &constraint)),
        }
    }
}

/// Splits a constraint into the text before and after the CHECK keyword.
fn split_check(text: &str) -> Option<(&str, &str)> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let check = tokens.iter().find(|token| token.is_word("CHECK"))?;
    Some((text.get(..check.start)?, text.get(check.end..)?))
}

#[cfg(test)]
mod tests;
