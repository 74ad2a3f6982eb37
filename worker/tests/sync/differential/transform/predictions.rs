//! The stops that a state of the source justifies under a case's rules.
use dm_proto::error::Code;

use super::{
    columns::{have_same_family, holds_all_values},
    rules::{RULED_DATABASE, Rules},
};
use crate::differential::snapshot::{Column, Definition, Property, Snapshot};

/// A reason for a stop or a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A latin1 value without a choice is valid UTF-8.
    SuspectValue,
    /// A latin1 value that the user has declared as UTF-8 is invalid.
    InvalidUtf8,
    /// The server finds two rows with the same key after the conversion.
    KeysCollide,
    /// The server rejects the resulting table, or the condition.
    ResultRejected,
    /// A statement has renamed a table or a column that a rule names.
    Renamed,
    /// A table or a column that a rule names is missing, or has a type that the rule cannot widen.
    RuleOutdated,
    /// A column is wider than its rule. The pre-check refuses that, but a task that is running must continue.
    RuleOutgrown,
    /// A column and its rule have types of one family, and neither type holds the other.
    TypeConflict,
    /// The rules give the two ends of a foreign key different types, or make a key with an action case-sensitive.
    ForeignKeyMismatch,
    /// A table with a condition has a foreign key action that the target could not repeat.
    HiddenCascade,
    /// A statement has redefined a ruled column so that only a new copy is certain to have the right rows.
    NeedsNewCopy,
}

impl Cause {
    /// Returns whether a task that continues is at fault.
    pub(super) fn requires_stop(self) -> bool {
        !matches!(self, Self::RuleOutdated | Self::RuleOutgrown | Self::HiddenCascade | Self::NeedsNewCopy)
    }

    /// Returns the errors that report the cause.
    pub(super) fn codes(self, heals: bool) -> &'static [Code] {
        match self {
            Self::NeedsNewCopy if heals => &[],
            Self::NeedsNewCopy => &[Code::DdlContext],
            Self::SuspectValue => &[Code::SuspectLatin1],
            // The pre-check finds a value in its sample, and the copy finds any other.
            Self::InvalidUtf8 => &[Code::SuspectLatin1, Code::ValueNotRepresentable],
            Self::KeysCollide => &[Code::ConvertedKeysCollide],
            Self::RuleOutgrown => &[Code::TransformRefused],
            Self::Renamed => &[Code::TransformDdl],
            Self::RuleOutdated | Self::TypeConflict => &[Code::TransformRefused, Code::TransformDdl],
            Self::HiddenCascade => &[Code::TransformRefused, Code::CascadeNotReplicated],
            Self::ResultRejected | Self::ForeignKeyMismatch => {
                &[Code::TransformRefused, Code::TransformDdl, Code::DefinitionRejected]
            }
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Prediction {
    pub cause: Cause,
    /// The table as `DATABASE.TABLE`, or the statement.
    pub subject: String,
}

/// Predicts the stops that depend on more than one table's copy. `expected` is the result of the rules for `source`.
pub(super) fn predict_from_definitions(
    rules: &Rules,
    source: &Snapshot,
    expected: &Snapshot,
) -> Vec<Prediction> {
    let mut predictions = Vec::new();

    for (name, table_rules) in &rules.tables {
        let table = source.tables.get(&(RULED_DATABASE.to_owned(), name.clone()));
        let type_of = |column: &str| table?.definition.property(column, Property::Type);
        let lacks_column = table_rules.named_columns().any(|column| type_of(column).is_none());
        let subject = format!("{RULED_DATABASE}.{name}");
        if table.is_none() || lacks_column {
            predictions.push(Prediction { cause: Cause::RuleOutdated, subject: subject.clone() });
        }

        for (column, stated) in &table_rules.types {
            let Some(own) = type_of(column) else { continue };
            if holds_all_values(stated, own) {
                continue;
            }
            if holds_all_values(own, stated) {
                predictions.push(Prediction { cause: Cause::RuleOutgrown, subject: subject.clone() });
                continue;
            }
            // A type of another family may have outgrown the rule, as a long VARCHAR holds every integer.
            let cause = if have_same_family(own, stated) { Cause::TypeConflict } else { Cause::RuleOutdated };
            predictions.push(Prediction { cause, subject: subject.clone() });
        }
    }

    for (child, table) in &source.tables {
        for key in foreign_keys(&child.0, &table.definition) {
            let subject = format!("{}.{}", child.0, child.1);
            let has_equal_types = |state: &Snapshot| {
                let type_of =
                    |table, column| state.tables.get(table)?.definition.property(column, Property::Type);
                type_of(child, &key.column) == type_of(&key.parent, &key.parent_column)
            };
            let ignores_case = |state: &Snapshot| {
                let definition = &state.tables.get(child)?.definition;
                Some(definition.property(&key.column, Property::Collation)?.ends_with("_ci"))
            };
            let misses_rows =
                key.has_action && ignores_case(source) == Some(true) && ignores_case(expected) == Some(false);
            if misses_rows || (has_equal_types(source) && !has_equal_types(expected)) {
                predictions.push(Prediction { cause: Cause::ForeignKeyMismatch, subject: subject.clone() });
            }

            let condition_of =
                |table: &(String, String)| rules.for_table(&table.0, &table.1)?.condition.as_ref();
            let changes_condition =
                condition_of(child).is_some_and(|condition| condition.contains(&key.column));
            if key.has_action && (condition_of(&key.parent).is_some() || changes_condition) {
                predictions.push(Prediction { cause: Cause::HiddenCascade, subject });
            }
        }
    }
    predictions
}

/// Predicts the stops at a statement that has turned the source's state `before` into `after`.
pub(super) fn predict_from_change(rules: &Rules, before: &Snapshot, after: &Snapshot) -> Vec<Prediction> {
    let mut predictions = Vec::new();
    for (name, table) in &after.tables {
        let Some(previous) = before.tables.get(name) else { continue };
        let table_rules = rules.for_table(&name.0, &name.1);

        let needs_new_copy = |column: &Column| {
            let old_name =
                previous_name(&previous.definition.columns, &table.definition.columns, &column.name);
            let sides = [(previous, old_name), (table, column.name.as_str())];
            let [old_type, new_type] =
                sides.map(|(side, name)| side.definition.property(name, Property::Type));
            let [old_collation, new_collation] =
                sides.map(|(side, name)| side.definition.property(name, Property::Collation));
            let (Some(old_type), Some(new_type)) = (old_type, new_type) else { return false };

            let is_named = table_rules.is_some_and(|own| own.names_column(&column.name));
            let is_converted = rules.converts_text && old_collation.is_some();
            let is_narrowed = !holds_all_values(new_type, old_type);
            // The number of fractional digits is part of the value that a condition or a wider column sees.
            let has_other_fraction =
                old_type != new_type && matches!(column.class.as_str(), "datetime" | "decimal");
            let has_other_collation = old_collation != new_collation;
            (is_named && (is_narrowed || has_other_fraction || has_other_collation))
                || (is_converted && is_narrowed)
        };
        if table.definition.columns.iter().any(needs_new_copy) {
            predictions
                .push(Prediction { cause: Cause::NeedsNewCopy, subject: format!("{}.{}", name.0, name.1) });
        }
    }
    predictions
}

/// Returns the name that a column had before a statement. A new name in the position of one that has ended is a rename.
fn previous_name<'t>(before: &'t [Column], after: &[Column], name: &'t str) -> &'t str {
    let position_in = |columns: &[Column], name: &str| columns.iter().position(|column| column.name == name);
    if position_in(before, name).is_some() {
        return name;
    }
    match position_in(after, name).and_then(|position| before.get(position)) {
        Some(old) if position_in(after, &old.name).is_none() => &old.name,
        _ => name,
    }
}

/// Counts the tables and the columns of `source` that a rule names.
pub(super) fn count_ruled_names(rules: &Rules, source: &Snapshot) -> usize {
    let mut count = 0;
    for ((database, name), table) in &source.tables {
        let Some(table_rules) = rules.for_table(database, name) else { continue };
        let columns = table.definition.columns.iter();
        count += 1 + columns.filter(|column| table_rules.names_column(&column.name)).count();
    }
    count
}

/// A foreign key of one column, which is the only kind in the grammar.
struct ForeignKey {
    column: String,
    parent: (String, String),
    parent_column: String,
    has_action: bool,
}

fn foreign_keys(database: &str, definition: &Definition) -> Vec<ForeignKey> {
    let parse = |name: &String| {
        let text = definition.property(name, Property::ForeignKey)?;
        let quoted_names = Vec::from_iter(text.split('`').skip(1).step_by(2));
        let (column, parent_database, parent, parent_column) = match quoted_names[..] {
            [column, parent, parent_column] => (column, database, parent, parent_column),
            [column, database, parent, parent_column] => (column, database, parent, parent_column),
            _ => return None,
        };
        Some(ForeignKey {
            column: column.to_owned(),
            parent: (parent_database.to_owned(), parent.to_owned()),
            parent_column: parent_column.to_owned(),
            has_action: text.contains(" ON "),
        })
    };
    definition.foreign_keys.iter().filter_map(parse).collect()
}
