//! Specifications of ALTER TABLE whose meaning depends on the names that the table already has: MariaDB's
//! `IF [NOT] EXISTS`, and `DROP CONSTRAINT`.

use super::specifications::{Rewritten, rewrite_specifications};
use crate::alter_table::{
    Added, AlterClause, Altered, Dropped, IndexKind, Operation, PartitionOperation, Renamed, first_clause,
};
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
struct ObjectChange {
    action: Action,
    kind: ObjectKind,
    name: String,
}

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
        rewrite_specifications(sql, |clause, text| {
            let Some(plain) = without_if_exists(text) else {
                earlier.extend(object_change(clause));
                return Some(text.to_owned());
            };

            // The parts of a list have separate conditions.
            let clause = first_clause(&plain)?;
            match clause.operation {
                Operation::Partition(PartitionOperation::Drop) => self.drop_existing_partitions(&clause),
                Operation::AddList => {
                    let mut kept = Vec::new();
                    for item in &clause.items {
                        if self.condition_holds(item, &mut earlier) {
                            kept.push(format!("ADD {}", &plain[item.span()]));
                        }
                    }
                    if kept.is_empty() { None } else { Some(kept.join(", ")) }
                }
                _ => self.condition_holds(&clause, &mut earlier).then(|| plain.clone()),
            }
        })
    }

    /// Returns a DROP PARTITION clause with only the partitions that exist, or `None` if none does.
    fn drop_existing_partitions(&self, clause: &AlterClause<'_>) -> Option<String> {
        let operands = &clause.tokens()[clause.operands().index() - clause.range.start..];
        let names = operands.iter().filter_map(|token| token.identifier());
        let existing: Vec<String> =
            names.filter(|name| self.has_partition(name)).map(|name| quote_identifier(&name)).collect();
        if existing.is_empty() { None } else { Some(format!("DROP PARTITION {}", existing.join(", "))) }
    }

    /// Returns whether the `IF [NOT] EXISTS` of a clause holds, or `true` if the clause is not recognised.
    /// `earlier` lists the changes of the previous clauses, and this clause's change is appended to it.
    fn condition_holds(&self, clause: &AlterClause<'_>, earlier: &mut Vec<ObjectChange>) -> bool {
        let Some(ObjectChange { action, kind, name }) = object_change(clause) else { return true };

        let repeated = earlier
            .iter()
            .any(|other| other.action == action && other.kind == kind && same_name(&other.name, &name));
        let applies = match action {
            Action::Add => !self.has_object(kind, &name) && !repeated,
            Action::Drop => self.has_object(kind, &name) && !repeated,
            Action::Change => self.has_object(kind, &name),
        };

        earlier.push(ObjectChange { action, kind, name });
        applies
    }

    /// Replaces `DROP CONSTRAINT` by the clause for the constraint's type. MySQL 5.7 lacks the general clause, and TiDB
    /// ignores it for keys. Without `keeps_checks` the server has discarded CHECK constraints, so none is left to drop.
    pub fn name_dropped_constraints(&self, sql: &str, keeps_checks: bool) -> Rewritten {
        rewrite_specifications(sql, |clause, text| {
            let Some(name) = dropped_constraint(clause) else { return Some(text.to_owned()) };
            let only_check = clause.operation == Operation::Drop(Dropped::Check);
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
    rewrite_specifications(sql, |clause, text| match dropped_constraint(clause) {
        Some(name) if clause.operation == Operation::Drop(Dropped::Check) => {
            Some(format!("DROP CONSTRAINT {}", quote_identifier(&name)))
        }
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

/// Returns the name in a clause that is exactly `DROP CHECK name` or `DROP CONSTRAINT name`.
fn dropped_constraint(clause: &AlterClause<'_>) -> Option<String> {
    let drops_constraint = matches!(clause.operation, Operation::Drop(Dropped::Check | Dropped::Constraint));
    if drops_constraint && clause.range.len() == 3 { clause.name() } else { None }
}

/// Returns the action of a clause and its object. Returns `None` if the table's objects cannot decide its condition.
fn object_change(clause: &AlterClause<'_>) -> Option<ObjectChange> {
    let (action, kind) = match clause.operation {
        Operation::Add(added) => return added_object(clause, added),
        Operation::Partition(PartitionOperation::Add) => {
            let mut c = clause.operands();
            c.eat_punct('(');
            c.eat_word("PARTITION");
            return Some(ObjectChange {
                action: Action::Add,
                kind: ObjectKind::Partition,
                name: eat_name(&mut c)?,
            });
        }

        Operation::Drop(Dropped::Column) => (Action::Drop, ObjectKind::Column),
        Operation::Drop(Dropped::Index) => (Action::Drop, ObjectKind::Index),
        Operation::Drop(Dropped::ForeignKey) => (Action::Drop, ObjectKind::ForeignKey),
        Operation::Drop(Dropped::Constraint | Dropped::Check) => (Action::Drop, ObjectKind::Constraint),

        Operation::Modify
        | Operation::Change
        | Operation::Alter(Altered::Column)
        | Operation::Rename(Renamed::Column) => (Action::Change, ObjectKind::Column),
        Operation::Alter(Altered::Index) | Operation::Rename(Renamed::Index) => {
            (Action::Change, ObjectKind::Index)
        }
        Operation::Alter(Altered::Constraint | Altered::Check) => (Action::Change, ObjectKind::Constraint),

        // The word after an unknown verb is taken for the name of a column.
        Operation::Unknown => {
            let mut c = clause.after_verb();
            c.eat_word("COLUMN");
            return Some(ObjectChange {
                action: Action::Change,
                kind: ObjectKind::Column,
                name: eat_name(&mut c)?,
            });
        }
        _ => return None,
    };
    Some(ObjectChange { action, kind, name: clause.name()? })
}

/// Returns the object that an ADD clause defines, with the name that the server gives to it.
fn added_object(clause: &AlterClause<'_>, added: Added) -> Option<ObjectChange> {
    let constraint = clause.constraint_name();
    let (kind, name) = match added {
        Added::Column => (ObjectKind::Column, clause.name()?),
        Added::Check => (ObjectKind::Constraint, constraint?),
        Added::ForeignKey => (ObjectKind::ForeignKey, constraint.or_else(|| clause.name())?),
        Added::Index(IndexKind::Primary) => (ObjectKind::Index, "PRIMARY".to_owned()),
        Added::Index(IndexKind::Vector) | Added::Period | Added::SystemVersioning => return None,
        Added::Index(_) => {
            let mut c = clause.operands();
            let own = if c.is_word("USING") { None } else { eat_name(&mut c) };
            while !c.at_end() && !c.eat_punct('(') {
                c.take();
            }
            // An unnamed index is named after its first column.
            (ObjectKind::Index, own.or(constraint).or_else(|| eat_name(&mut c))?)
        }
    };
    Some(ObjectChange { action: Action::Add, kind, name })
}

fn eat_name(c: &mut Cursor<'_, '_>) -> Option<String> {
    Some(c.eat_identifier()?.into_owned())
}
