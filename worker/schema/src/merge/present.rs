//! What of a statement the target's table has already: people make a column or an index there first.

use std::fmt;

use super::holds::alike;
use super::parts::{Alter, Change, Part, without_place};
use super::start::Start;
use crate::lex::tokenize;
use crate::model::{Column, Difference, ForeignKey, Key, TableModel, same_name};
use crate::quote::quote_identifier;
use crate::row::Fit;
use crate::sql_mode::SqlMode;

/// What of a statement is still to be executed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Left {
    /// The target has nothing of it.
    Whole,
    /// This statement does the rest.
    Part(String),
    /// The target has all of it.
    Nothing,
}

/// The target has something else of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Differs {
    /// What the statement makes.
    pub asked: String,
    /// What the target has.
    pub there: String,
}

impl fmt::Display for Differs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the statement makes [{}], and the target has [{}]", self.asked, self.there)
    }
}

/// What is left of an ALTER TABLE, CREATE INDEX or DROP INDEX with the target's names. `create` is the definition of the target's
/// table as the server shows it, `after` the source's table after the statement, where that is known.
pub fn left_of(
    sql: &str,
    target: &TableModel,
    create: &str,
    after: Option<&TableModel>,
) -> Result<Left, Differs> {
    let Some(alter) = Alter::parse(sql) else { return Ok(Left::Whole) };
    let table = Table { target, create, source: after, alter: &alter };
    let (mut left, mut there) = (Vec::new(), false);
    for part in &alter.parts {
        // The server sees to `IF EXISTS` itself.
        if !is_conditional(&part.text) && table.has(part)? {
            there = true;
        } else {
            left.push(part);
        }
    }
    if !there {
        return Ok(Left::Whole);
    }
    if left.iter().all(|part| part.change == Change::How) {
        return Ok(Left::Nothing);
    }
    Ok(Left::Part(alter.statement(&left.iter().map(|part| part.text.clone()).collect::<Vec<_>>())))
}

/// Whether a table is what this `CREATE TABLE` makes; else what they differ in.
pub fn same_table(asked: &TableModel, there: &TableModel) -> Option<String> {
    // The server creates non-unique indexes for foreign keys by itself, so they only count without foreign keys.
    let has_foreign_keys = !asked.foreign_keys.is_empty() || !there.foreign_keys.is_empty();
    let lacks_key = |table: &TableModel, key: &Key| {
        (key.unique || !has_foreign_keys) && !table.keys.iter().any(|other| alike(key, other))
    };
    let foreign_key_mismatch = |owner: &TableModel, key: &ForeignKey, table: &TableModel| {
        let exists = table.foreign_keys.iter().any(|other| same_foreign(owner, key, other));
        (!exists).then(|| "their foreign keys differ".to_owned())
    };
    asked.diff(there).into_iter().find_map(|difference| match difference {
        Difference::ColumnRemoved(column) => {
            Some(format!("the target's table has no column {}", column.name))
        }
        Difference::ColumnChanged { old, new, .. } if !same_column(old, new) => {
            Some(format!("column {} is another one", old.name))
        }
        Difference::ColumnAdded(column) => {
            Some(format!("only the target's table has column {}", column.name))
        }
        Difference::KeyRemoved(key) if lacks_key(there, key) => {
            Some(format!("the target's table has no key like {}", key.name))
        }
        Difference::KeyAdded(key) if lacks_key(asked, key) => {
            Some(format!("only the target's table has a key like {}", key.name))
        }
        Difference::ForeignKeyRemoved(key) => foreign_key_mismatch(asked, key, there),
        Difference::ForeignKeyAdded(key) => foreign_key_mismatch(there, key, asked),
        _ => None,
    })
}

fn same_column(asked: &Column, there: &Column) -> bool {
    let fits = |a, b| matches!(Fit::of(a, b), Ok(Fit::Same | Fit::Wider));
    let said = |a: &Option<String>, b: &Option<String>| a.is_none() || b.is_none() || a == b;
    let begins = match (Start::of(asked), Start::of(there)) {
        (Start::Unknown, Start::Unknown) => bare(asked.default.as_deref()) == bare(there.default.as_deref()),
        (a, b) => a == b,
    };
    asked.ty.kind.is_equivalent(there.ty.kind)
        && fits(asked, there)
        && fits(there, asked)
        && asked.generated == there.generated
        && asked.auto_increment == there.auto_increment
        && asked.on_update_now == there.on_update_now
        && (asked.nullable || asked.default.is_some() == there.default.is_some())
        && begins
        && said(&asked.collation, &there.collation)
}

/// An expression without what servers add to it when they print it.
fn bare(expression: Option<&str>) -> String {
    let text = expression.unwrap_or_default().to_lowercase();
    text.chars().filter(|c| !c.is_whitespace() && !['(', ')', '`'].contains(c)).collect()
}

/// Both of the table's; its own schema may be left out.
fn same_foreign(table: &TableModel, a: &ForeignKey, b: &ForeignKey) -> bool {
    let schema = |key: &ForeignKey| key.parent_schema.clone().unwrap_or_else(|| table.name.schema.clone());
    a.columns.len() == b.columns.len()
        && a.columns.iter().zip(&b.columns).all(|(a, b)| same_name(a, b))
        && same_name(&a.parent_table, &b.parent_table)
        && same_name(&schema(a), &schema(b))
        && a.cascades == b.cascades
}

fn is_conditional(text: &str) -> bool {
    tokenize(text, SqlMode::default()).is_ok_and(|tokens| {
        tokens.windows(2).any(|t| t[0].is_word("IF") && (t[1].is_word("NOT") || t[1].is_word("EXISTS")))
    })
}

struct Table<'a> {
    target: &'a TableModel,
    create: &'a str,
    /// After the statement.
    source: Option<&'a TableModel>,
    alter: &'a Alter,
}

impl Table<'_> {
    /// Whether the target has what the part makes, or lacks what it removes. Only where the server would refuse the part, or would make a
    /// second key of the same columns.
    fn has(&self, part: &Part) -> Result<bool, Differs> {
        let target = self.target;
        let key = |name: &str| target.keys.iter().find(|key| same_name(&key.name, name));
        match &part.change {
            Change::AddColumn(name) if !self.frees(name) => {
                target.column(name).map_or(Ok(false), |there| self.has_column(part, there))
            }
            Change::DropColumn(name) => Ok(target.column(name).is_none()),
            Change::Column(from, to) if !same_name(from, to) && target.column(from).is_none() => {
                target.column(to).map_or(Ok(false), |there| self.has_changed(part, from, there))
            }
            Change::AddKey => self.has_key(part),
            Change::DropKey(name) => Ok(key(name).is_none()),
            Change::RenameKey(from, to) => Ok(key(from).is_none() && key(to).is_some()),
            Change::AddForeign => self.has_foreign(part),
            Change::DropConstraint(name) => {
                let named = format!("CONSTRAINT {} ", quote_identifier(name)).to_lowercase();
                let there = key(name).is_some() || self.create.to_lowercase().contains(&named);
                Ok(!there && !self.has_foreign_left())
            }
            Change::Check => self.has_check(part),
            _ => Ok(false),
        }
    }

    /// The target may have given another name to the foreign key that the source drops.
    fn has_foreign_left(&self) -> bool {
        let same = |a: &ForeignKey, b: &ForeignKey| {
            a.columns.iter().map(|c| c.to_lowercase()).eq(b.columns.iter().map(|c| c.to_lowercase()))
        };
        let stays =
            |key: &ForeignKey| self.source.is_some_and(|s| s.foreign_keys.iter().any(|own| same(own, key)));
        !self.target.foreign_keys.iter().all(stays)
    }

    /// The statement itself makes room for the name.
    fn frees(&self, name: &str) -> bool {
        self.alter.parts.iter().any(|part| match &part.change {
            Change::DropColumn(gone) | Change::DropKey(gone) | Change::DropConstraint(gone) => {
                same_name(gone, name)
            }
            Change::Column(from, to) | Change::RenameKey(from, to) => {
                same_name(from, name) && !same_name(to, name)
            }
            _ => false,
        })
    }

    /// The table after one part of the statement; `None` where the part can't be followed.
    fn after(&self, mut table: TableModel, text: &str) -> Option<TableModel> {
        table.apply_alter(&self.alter.statement(&[text.to_owned()]), SqlMode::default()).ok().map(|()| table)
    }

    /// The line of the target's definition about a column, key or constraint.
    fn line(&self, name: &str) -> String {
        let lines = || self.create.lines().skip(1).map(str::trim);
        let line = lines().find(|l| l.starts_with(name)).or_else(|| lines().find(|l| l.contains(name)));
        line.unwrap_or(self.create).trim_end_matches(',').to_owned()
    }

    fn differs(&self, part: &Part, name: &str) -> Differs {
        Differs { asked: part.text.clone(), there: self.line(name) }
    }

    fn has_column(&self, part: &Part, there: &Column) -> Result<bool, Differs> {
        let without = self.target.without_columns(std::iter::once(there.name.as_str()));
        let (keys, foreign) = (without.keys.len(), without.foreign_keys.len());
        let Some(after) = self.after(without, &without_place(&part.text)) else { return Ok(false) };
        let Some(asked) = after.column(&there.name) else { return Ok(false) };
        let has_key = |key: &Key| self.target.keys.iter().any(|other| alike(key, other));
        let has_foreign = |key: &ForeignKey| {
            self.target.foreign_keys.iter().any(|other| same_foreign(self.target, key, other))
        };
        let same = same_column(asked, there)
            && after.keys.iter().skip(keys).all(has_key)
            && after.foreign_keys.iter().skip(foreign).all(has_foreign);
        if same { Ok(true) } else { Err(self.differs(part, &quote_identifier(&there.name))) }
    }

    fn has_changed(&self, part: &Part, from: &str, there: &Column) -> Result<bool, Differs> {
        let back = format!("RENAME COLUMN {} TO {}", quote_identifier(&there.name), quote_identifier(from));
        let former = self.after(self.target.clone(), &back);
        let Some(after) = former.and_then(|table| self.after(table, &without_place(&part.text))) else {
            return Ok(false);
        };
        match after.column(&there.name) {
            Some(asked) if same_column(asked, there) => Ok(true),
            Some(_) => Err(self.differs(part, &quote_identifier(&there.name))),
            None => Ok(false),
        }
    }

    fn has_key(&self, part: &Part) -> Result<bool, Differs> {
        let bare = TableModel { keys: Vec::new(), foreign_keys: Vec::new(), ..self.target.clone() };
        let Some(asked) = self.after(bare, &part.text).and_then(|mut after| after.keys.pop()) else {
            return Ok(false);
        };
        let there = self.target.keys.iter().find(|key| same_name(&key.name, &asked.name));
        let Some(there) = there.filter(|_| !self.frees(&asked.name)) else { return Ok(false) };
        let taken = Key { unique: true, special: false, ..there.clone() };
        let taken = TableModel { keys: vec![taken], foreign_keys: Vec::new(), ..self.target.clone() };
        if self.after(taken, &part.text).is_some() {
            // It has no name of its own, and the server would find another: the source may have several such keys.
            let count = |table: &TableModel| table.keys.iter().filter(|key| alike(key, &asked)).count();
            return Ok(alike(there, &asked) && self.source.is_none_or(|s| count(s) <= count(self.target)));
        }
        if alike(there, &asked) {
            return Ok(true);
        }
        if self.after(self.target.clone(), &part.text).is_some() {
            // An index that the server made for a foreign key gives way.
            return Ok(false);
        }
        let primary = there.primary.then(|| "PRIMARY KEY".to_owned());
        let name = primary.unwrap_or_else(|| format!("KEY {} ", quote_identifier(&there.name)));
        Err(self.differs(part, &name))
    }

    fn has_foreign(&self, part: &Part) -> Result<bool, Differs> {
        let bare = TableModel { foreign_keys: Vec::new(), ..self.target.clone() };
        let Some(asked) = self.after(bare, &part.text).and_then(|mut after| after.foreign_keys.pop()) else {
            return Ok(false);
        };
        let same = |key: &ForeignKey| same_foreign(self.target, key, &asked);
        // One that the server makes up is not in the text.
        let Some(name) = asked.name.as_ref().filter(|name| part.text.contains(name.as_str())) else {
            let count = |table: &TableModel| {
                table.foreign_keys.iter().filter(|k| k.columns.iter().eq(asked.columns.iter())).count()
            };
            let all = |source: &TableModel| count(source) <= count(self.target);
            return Ok(self.target.foreign_keys.iter().any(same) && self.source.is_none_or(all));
        };
        let named = |key: &&ForeignKey| key.name.as_ref().is_some_and(|n| same_name(n, name));
        match self.target.foreign_keys.iter().find(named) {
            Some(there) if !self.frees(name) => match same(there) {
                true => Ok(true),
                false => Err(self.differs(part, &format!("CONSTRAINT {} ", quote_identifier(name)))),
            },
            _ => Ok(false),
        }
    }

    fn has_check(&self, part: &Part) -> Result<bool, Differs> {
        let Some((head, asked)) = split_check(&part.text) else { return Ok(false) };
        let tokens = tokenize(head, SqlMode::default()).unwrap_or_default();
        let Some(name) = tokens.last().and_then(|name| name.identifier()) else { return Ok(false) };
        let constraint = format!("CONSTRAINT {} ", quote_identifier(&name));
        if !self.create.contains(&constraint) || self.frees(&name) {
            return Ok(false);
        }
        let line = self.line(&constraint);
        match split_check(&line) {
            Some((_, there)) if bare(Some(there)) == bare(Some(asked)) => Ok(true),
            _ => Err(self.differs(part, &constraint)),
        }
    }
}

/// What stands before the word CHECK, and the condition.
fn split_check(text: &str) -> Option<(&str, &str)> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let check = tokens.iter().find(|token| token.is_word("CHECK"))?;
    Some((text.get(..check.start)?, text.get(check.end..)?))
}

#[cfg(test)]
mod tests;
