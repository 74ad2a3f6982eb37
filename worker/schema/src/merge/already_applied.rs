//! Finds the clauses of a statement that are already applied on the target. Operators often create a column
//! or an index there first.

use std::fmt;

use super::{
    alter_statement::{AlterStatement, Clause, ClauseKind, without_position},
    compatibility::equivalent_keys,
};
use crate::{
    alter_table::{Dropped, Operation},
    lex::{tokenize, tokenize_or_empty},
    model::{Column, Difference, ForeignKey, Key, TableModel, initial_value::InitialValue, same_name},
    quote::quote_identifier,
    row::ColumnFit,
    sql_mode::SqlMode,
};

/// The part of a statement that still has to run on the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemainingDdl {
    /// No clause is applied yet.
    All,
    /// Some clauses are applied, and this statement contains the others.
    Partial(String),
    /// All clauses are applied.
    Nothing,
}

/// The target has an object with the same name but a different definition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DefinitionConflict {
    /// The definition in the statement.
    pub expected: String,
    /// The definition on the target.
    pub actual: String,
}

impl fmt::Display for DefinitionConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the statement defines [{}], but the target has [{}]", self.expected, self.actual)
    }
}

/// Returns the part of a routed ALTER TABLE, CREATE INDEX or DROP INDEX that is not yet applied on the
/// target. Fails if the target has a conflicting object.
///
/// `create` is the target's `SHOW CREATE TABLE` output. `before` and `after` are the source table before and
/// after the statement, if known.
pub fn remaining_ddl(
    sql: &str,
    target: &TableModel,
    create: &str,
    before: Option<&TableModel>,
    after: Option<&TableModel>,
) -> Result<RemainingDdl, DefinitionConflict> {
    let Some(alter) = AlterStatement::parse(sql) else { return Ok(RemainingDdl::All) };
    let table = ClauseChecker { target, create, before, source: after, alter: &alter };

    let mut remaining = Vec::new();
    let mut any_applied = false;
    for clause in &alter.clauses {
        // The server evaluates `IF [NOT] EXISTS` itself, so a conditional clause always remains.
        if !is_conditional(&clause.text) && table.is_applied(clause)? {
            any_applied = true;
        } else {
            remaining.push(clause);
        }
    }

    if !any_applied {
        return Ok(RemainingDdl::All);
    }
    if remaining.iter().all(|clause| clause.kind == ClauseKind::AlgorithmOrLock) {
        return Ok(RemainingDdl::Nothing);
    }
    let texts: Vec<String> = remaining.iter().map(|clause| clause.text.clone()).collect();
    Ok(RemainingDdl::Partial(alter.sql_with(&texts)))
}

/// Returns whether the target has the result of one clause of `alter`. A conflicting object is not that result.
pub(super) fn is_clause_applied(
    alter: &AlterStatement,
    clause: &Clause,
    target: &TableModel,
    create: &str,
) -> bool {
    ClauseChecker { target, create, before: None, source: None, alter }.is_applied(clause) == Ok(true)
}

/// Describes the first relevant difference between the table that a CREATE TABLE defines and the existing
/// target table. Returns `None` if they are equivalent. Column order, index names and table options are
/// ignored.
pub fn describe_table_mismatch(expected: &TableModel, actual: &TableModel) -> Option<String> {
    // The server creates non-unique indexes for foreign keys by itself, so they only count without foreign keys.
    let has_foreign_keys = !expected.foreign_keys.is_empty() || !actual.foreign_keys.is_empty();
    let lacks_key = |table: &TableModel, key: &Key| {
        (key.unique || !has_foreign_keys) && !table.keys.iter().any(|other| equivalent_keys(key, other))
    };
    let foreign_key_mismatch = |owner: &TableModel, key: &ForeignKey, table: &TableModel| {
        let exists = table.foreign_keys.iter().any(|other| equivalent_foreign_keys(owner, key, other));
        (!exists).then(|| "the foreign keys differ".to_owned())
    };

    expected.diff(actual).into_iter().find_map(|difference| match difference {
        Difference::ColumnRemoved(column) => Some(format!("the target table has no column {}", column.name)),
        Difference::ColumnChanged { old, new, .. } if !equivalent_columns(old, new) => {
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
pub(super) fn equivalent_columns(expected: &Column, actual: &Column) -> bool {
    let fits = |a, b| matches!(ColumnFit::between(a, b), Ok(ColumnFit::Same | ColumnFit::Wider));
    let equal_if_known = |a: &Option<String>, b: &Option<String>| a.is_none() || b.is_none() || a == b;
    expected.ty.kind.is_equivalent(actual.ty.kind)
        && fits(expected, actual)
        && fits(actual, expected)
        && expected.generated == actual.generated
        && expected.auto_increment == actual.auto_increment
        && expected.on_update_now == actual.on_update_now
        && (expected.nullable || expected.default.is_some() == actual.default.is_some())
        && same_initial_value(expected, actual)
        && equal_if_known(&expected.collation, &actual.collation)
}

/// Returns whether the defaults of two columns are the same value or the same expression.
pub(crate) fn same_initial_value(one: &Column, other: &Column) -> bool {
    match (InitialValue::for_column(one), InitialValue::for_column(other)) {
        (InitialValue::Unknown, InitialValue::Unknown) => {
            normalise_expression(one.default.as_deref()) == normalise_expression(other.default.as_deref())
        }
        (a, b) => a == b,
    }
}

/// Lower-cases an expression and removes the spaces, parentheses and backticks that servers add when they
/// print it.
fn normalise_expression(expression: Option<&str>) -> String {
    let text = expression.unwrap_or_default().to_lowercase();
    text.chars().filter(|c| !c.is_whitespace() && !['(', ')', '`'].contains(c)).collect()
}

/// Returns whether two foreign keys of `table` have the same columns and parent, and both or neither cascade.
fn equivalent_foreign_keys(table: &TableModel, a: &ForeignKey, b: &ForeignKey) -> bool {
    let schema = |key: &ForeignKey| key.parent_schema.clone().unwrap_or_else(|| table.name.schema.clone());
    a.columns.len() == b.columns.len()
        && a.columns.iter().zip(&b.columns).all(|(a, b)| same_name(a, b))
        && same_name(&a.parent_table, &b.parent_table)
        && same_name(&schema(a), &schema(b))
        && a.cascades == b.cascades
}

/// Returns whether a clause has IF EXISTS or IF NOT EXISTS.
pub(super) fn is_conditional(text: &str) -> bool {
    tokenize(text, SqlMode::default()).is_ok_and(|tokens| {
        tokens.windows(2).any(|t| t[0].is_word("IF") && (t[1].is_word("NOT") || t[1].is_word("EXISTS")))
    })
}

/// Checks the clauses of one statement against the target table.
struct ClauseChecker<'a> {
    target: &'a TableModel,
    create: &'a str,
    /// The source table before the statement, if known.
    before: Option<&'a TableModel>,
    /// The source table after the statement, if known.
    source: Option<&'a TableModel>,
    alter: &'a AlterStatement,
}

impl ClauseChecker<'_> {
    /// Returns whether the target already has what the clause creates, or lacks what it drops. Only clauses
    /// that would fail or create a duplicate index count as applied.
    fn is_applied(&self, clause: &Clause) -> Result<bool, DefinitionConflict> {
        let target = self.target;
        let key = |name: &str| target.keys.iter().find(|key| same_name(&key.name, name));
        match &clause.kind {
            ClauseKind::AddColumn(name) if !self.frees_name(name) => {
                target.column(name).map_or(Ok(false), |actual| self.is_column_added(clause, actual))
            }
            ClauseKind::DropColumn(name) => Ok(target.column(name).is_none()),
            ClauseKind::ChangeColumn(from, to) if !same_name(from, to) && target.column(from).is_none() => {
                target.column(to).map_or(Ok(false), |actual| self.is_column_renamed(clause, from, actual))
            }
            ClauseKind::AddKey => self.is_key_added(clause),
            ClauseKind::DropKey(name) => Ok(key(name).is_none() && self.is_known_index(name)),
            ClauseKind::RenameKey(from, to) => Ok(key(from).is_none() && key(to).is_some()),
            ClauseKind::AddForeignKey => self.is_foreign_key_added(clause),
            ClauseKind::DropConstraint(name) => {
                let named = format!("CONSTRAINT {} ", quote_identifier(name)).to_lowercase();
                let exists = key(name).is_some() || self.create.to_lowercase().contains(&named);
                Ok(!exists
                    && !self.has_extra_foreign_key()
                    && !self.may_drop_unknown_foreign_key(clause, name))
            }
            ClauseKind::AddCheck => self.is_check_added(clause),
            _ => Ok(false),
        }
    }

    /// Returns `false` if the source's table is known and has no index of this name. The target may then have the
    /// dropped index under another name, so a missing name does not prove that the drop is applied.
    fn is_known_index(&self, name: &str) -> bool {
        self.before.is_none_or(|table| table.keys.iter().any(|key| same_name(&key.name, name)))
    }

    /// Returns whether a clause may drop one of the target's foreign keys by a name that the source's definition lacks.
    /// Such a clause must not count as applied, because the foreign key would keep deleting rows on the target.
    fn may_drop_unknown_foreign_key(&self, clause: &Clause, name: &str) -> bool {
        let Some(before) = self.before else { return false };
        let names_foreign_key = match clause.operation() {
            Operation::Drop(Dropped::ForeignKey) => true,
            // DROP CONSTRAINT can also name a CHECK constraint, which the model does not have, so only a numeric name
            // is taken for a foreign key.
            Operation::Drop(Dropped::Constraint) => name.parse::<u32>().is_ok(),
            _ => false,
        };
        names_foreign_key
            && !self.target.foreign_keys.is_empty()
            && !before.foreign_keys.iter().any(|key| key.is_named(name))
    }

    /// Returns whether the target has a foreign key that the source lacks after the statement. It may be the
    /// dropped key under a different name. If the source's definition is unknown, every foreign key counts.
    fn has_extra_foreign_key(&self) -> bool {
        let same = |a: &ForeignKey, b: &ForeignKey| {
            a.columns.iter().map(|c| c.to_lowercase()).eq(b.columns.iter().map(|c| c.to_lowercase()))
        };
        let stays =
            |key: &ForeignKey| self.source.is_some_and(|s| s.foreign_keys.iter().any(|own| same(own, key)));
        !self.target.foreign_keys.iter().all(stays)
    }

    /// Returns whether the statement itself drops or renames the object with this name.
    fn frees_name(&self, name: &str) -> bool {
        self.alter.clauses.iter().any(|clause| match &clause.kind {
            ClauseKind::DropColumn(dropped)
            | ClauseKind::DropKey(dropped)
            | ClauseKind::DropConstraint(dropped) => same_name(dropped, name),
            ClauseKind::ChangeColumn(from, to) | ClauseKind::RenameKey(from, to) => {
                same_name(from, name) && !same_name(to, name)
            }
            _ => false,
        })
    }

    /// Returns `table` after the clause `text`, or `None` if the clause cannot be applied.
    fn with_clause_applied(&self, mut table: TableModel, text: &str) -> Option<TableModel> {
        table.apply_alter(&self.alter.sql_with(&[text.to_owned()]), SqlMode::default()).ok().map(|()| table)
    }

    /// Returns the line of the target's CREATE TABLE that contains `name`, or else the whole statement.
    fn definition_line(&self, name: &str) -> String {
        let lines = || self.create.lines().skip(1).map(str::trim);
        let line = lines().find(|l| l.starts_with(name)).or_else(|| lines().find(|l| l.contains(name)));
        line.unwrap_or(self.create).trim_end_matches(',').to_owned()
    }

    /// Creates the conflict between a clause and the target's definition of `name`.
    fn conflict(&self, clause: &Clause, name: &str) -> DefinitionConflict {
        DefinitionConflict { expected: clause.text.clone(), actual: self.definition_line(name) }
    }

    /// Returns whether the target column `actual` is the result of this ADD COLUMN, including its inline
    /// keys. Fails if they differ.
    fn is_column_added(&self, clause: &Clause, actual: &Column) -> Result<bool, DefinitionConflict> {
        let without = self.target.without_columns(std::iter::once(actual.name.as_str()));
        let other_keys = without.keys.len();
        let other_foreign_keys = without.foreign_keys.len();
        let Some(after) = self.with_clause_applied(without, &without_position(&clause.text)) else {
            return Ok(false);
        };
        let Some(expected) = after.column(&actual.name) else { return Ok(false) };

        let has_key = |key: &Key| self.target.keys.iter().any(|other| equivalent_keys(key, other));
        let has_foreign = |key: &ForeignKey| {
            self.target.foreign_keys.iter().any(|other| equivalent_foreign_keys(self.target, key, other))
        };
        let same = equivalent_columns(expected, actual)
            && after.keys.iter().skip(other_keys).all(has_key)
            && after.foreign_keys.iter().skip(other_foreign_keys).all(has_foreign);
        if same { Ok(true) } else { Err(self.conflict(clause, &quote_identifier(&actual.name))) }
    }

    /// Returns whether the target column `actual` is the result of this clause, which renames column `from`.
    /// Fails if they differ.
    fn is_column_renamed(
        &self,
        clause: &Clause,
        from: &str,
        actual: &Column,
    ) -> Result<bool, DefinitionConflict> {
        let undo = format!("RENAME COLUMN {} TO {}", quote_identifier(&actual.name), quote_identifier(from));
        let previous = self.with_clause_applied(self.target.clone(), &undo);
        let Some(after) =
            previous.and_then(|table| self.with_clause_applied(table, &without_position(&clause.text)))
        else {
            return Ok(false);
        };
        match after.column(&actual.name) {
            Some(expected) if equivalent_columns(expected, actual) => Ok(true),
            Some(_) => Err(self.conflict(clause, &quote_identifier(&actual.name))),
            None => Ok(false),
        }
    }

    /// Returns whether the target already has the index that the clause adds. Fails if a different index has
    /// its name.
    fn is_key_added(&self, clause: &Clause) -> Result<bool, DefinitionConflict> {
        let bare = TableModel { keys: Vec::new(), foreign_keys: Vec::new(), ..self.target.clone() };
        let Some(expected) =
            self.with_clause_applied(bare, &clause.text).and_then(|mut after| after.keys.pop())
        else {
            return Ok(false);
        };

        let actual = self.target.keys.iter().find(|key| same_name(&key.name, &expected.name));
        let Some(actual) = actual else { return Ok(false) };
        if self.frees_name(&expected.name) {
            return Ok(false);
        }

        // This tests whether the clause names its index: only a clause without a name can be applied to a table in
        // which a unique key has taken that name.
        let taken = Key { unique: true, special: false, ..actual.clone() };
        let taken = TableModel { keys: vec![taken], foreign_keys: Vec::new(), ..self.target.clone() };
        if self.with_clause_applied(taken, &clause.text).is_some() {
            // The index is unnamed, so the server would generate another name. The source may have several equivalent
            // indexes, so the clause counts as applied only if the target has at least as many.
            let count =
                |table: &TableModel| table.keys.iter().filter(|key| equivalent_keys(key, &expected)).count();
            return Ok(equivalent_keys(actual, &expected)
                && self.source.is_none_or(|s| count(s) <= count(self.target)));
        }

        if equivalent_keys(actual, &expected) {
            return Ok(true);
        }
        if self.with_clause_applied(self.target.clone(), &clause.text).is_some() {
            // The existing index is an implicit foreign key index, which the server replaces, so the clause can run.
            return Ok(false);
        }

        let name = if actual.primary {
            "PRIMARY KEY".to_owned()
        } else {
            format!("KEY {} ", quote_identifier(&actual.name))
        };
        Err(self.conflict(clause, &name))
    }

    /// Returns whether the target already has the foreign key that the clause adds. Fails if a different one
    /// has its name.
    fn is_foreign_key_added(&self, clause: &Clause) -> Result<bool, DefinitionConflict> {
        let bare = TableModel { foreign_keys: Vec::new(), ..self.target.clone() };
        let Some(expected) =
            self.with_clause_applied(bare, &clause.text).and_then(|mut after| after.foreign_keys.pop())
        else {
            return Ok(false);
        };

        let same = |key: &ForeignKey| equivalent_foreign_keys(self.target, key, &expected);
        // A generated name does not appear in the clause. Such a foreign key is recognised by its definition, and the
        // target must have as many foreign keys on these columns as the source.
        let Some(name) = expected.name.as_ref().filter(|name| clause.text.contains(name.as_str())) else {
            let count = |table: &TableModel| {
                table.foreign_keys.iter().filter(|k| k.columns.iter().eq(expected.columns.iter())).count()
            };
            let all = |source: &TableModel| count(source) <= count(self.target);
            return Ok(self.target.foreign_keys.iter().any(same) && self.source.is_none_or(all));
        };

        let named = |key: &&ForeignKey| key.name.as_ref().is_some_and(|n| same_name(n, name));
        let Some(actual) = self.target.foreign_keys.iter().find(named) else { return Ok(false) };
        if self.frees_name(name) {
            Ok(false)
        } else if same(actual) {
            Ok(true)
        } else {
            Err(self.conflict(clause, &format!("CONSTRAINT {} ", quote_identifier(name))))
        }
    }

    /// Returns whether the target already has the named CHECK constraint that the clause adds. Fails if the
    /// conditions differ.
    fn is_check_added(&self, clause: &Clause) -> Result<bool, DefinitionConflict> {
        let Some((head, expected)) = split_check(&clause.text) else { return Ok(false) };
        let tokens = tokenize_or_empty(head, SqlMode::default());
        let Some(name) = tokens.last().and_then(|name| name.identifier()) else { return Ok(false) };

        let constraint = format!("CONSTRAINT {} ", quote_identifier(&name));
        if !self.create.contains(&constraint) || self.frees_name(&name) {
            return Ok(false);
        }

        let line = self.definition_line(&constraint);
        match split_check(&line) {
            Some((_, actual))
                if normalise_expression(Some(actual)) == normalise_expression(Some(expected)) =>
            {
                Ok(true)
            }
            _ => Err(self.conflict(clause, &constraint)),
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
