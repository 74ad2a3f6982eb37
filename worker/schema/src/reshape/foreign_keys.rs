//! Finds the foreign keys whose ends no longer match after the rules.

use super::{TableRule, types};
use crate::{Column, ForeignKey, TableModel, TableName, model::format_data_type, quote_identifier};

/// A pair of columns that a foreign key can join on the source, but not on the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKeyMismatch {
    /// The source table that has the foreign key.
    pub child: TableName,
    /// The source table that the foreign key references.
    pub parent: TableName,
    /// The foreign key, with its two columns and their types on the target.
    pub description: String,
    /// A table, and the clause of its `alter` rule with which the ends match.
    pub remedy: Option<(TableName, String)>,
    /// Whether the ends match, but the key's action can miss rows, because the target compares their text differently.
    pub misses_rows: bool,
}

/// One column of a foreign key, or the column that it references.
struct End<'t> {
    table: &'t TableName,
    source: &'t Column,
    target: Column,
    is_excluded: bool,
}

/// Compares the ends of the foreign keys between these source tables, each after its rule.
pub fn foreign_key_mismatches(tables: &[(&TableModel, &TableRule)]) -> Vec<ForeignKeyMismatch> {
    let mut mismatches = Vec::new();
    for &(child, child_rule) in tables {
        for key in &child.foreign_keys {
            let schema = key.parent_schema.as_deref().unwrap_or(&child.name.schema);
            let name = TableName::new(schema, &key.parent_table);
            let exact = tables.iter().find(|(table, _)| table.name == name);
            let found =
                exact.or_else(|| tables.iter().find(|(table, _)| table.name.folded() == name.folded()));
            let Some(&(parent, parent_rule)) = found else { continue };

            for (own, referenced) in key.columns.iter().zip(key.referenced_columns_in(parent)) {
                let ends = End::find(child, child_rule, own).zip(End::find(parent, parent_rule, &referenced));
                mismatches.extend(ends.and_then(|(child, parent)| compare_ends(key, &child, &parent)));
            }
        }
    }
    mismatches
}

impl<'t> End<'t> {
    fn find(table: &'t TableModel, rule: &TableRule, column: &str) -> Option<Self> {
        let source = table.column(column)?;
        Some(Self {
            table: &table.name,
            source,
            target: rule.target_column(table, source),
            is_excluded: rule.is_excluded(column),
        })
    }

    fn name(&self) -> String {
        format!("{}.{}", self.table, quote_identifier(&self.source.name))
    }

    /// Returns the rule that gives this end the type of the other end, if that type is wider.
    fn widened_like(&self, other: &Self) -> Option<(TableName, String)> {
        let becomes_text = other.target.ty.kind.has_charset() && !self.source.ty.kind.has_charset();
        let narrower = if becomes_text { self.source } else { &self.target };
        if !types::is_wider(narrower, &other.target) {
            return None;
        }

        let ty = if becomes_text { types::describe(&other.target) } else { format_data_type(&other.target) };
        Some((self.table.clone(), format!("MODIFY {} {ty}", quote_identifier(&self.source.name))))
    }
}

fn compare_ends(key: &ForeignKey, child: &End<'_>, parent: &End<'_>) -> Option<ForeignKeyMismatch> {
    let key_name = quote_identifier(key.name.as_deref().unwrap_or_default());
    let is_ruled = |end: &End<'_>| !types::has_same_storage(end.source, &end.target);

    let has_other_types =
        (is_ruled(child) || is_ruled(parent)) && !can_be_joined(&child.target, &parent.target);
    // The binlog lacks the rows that an action changes, so the target must find the same rows by itself.
    let misses_rows = key.cascades
        && !parent.is_excluded
        && !has_other_types
        && types::compares_differently(child.source, &child.target);

    let (description, remedy) = if parent.is_excluded {
        let description = format!(
            "foreign key {key_name} of {} references the excluded column {}",
            child.table,
            parent.name()
        );
        (description, None)
    } else if has_other_types {
        let [own, referenced] =
            [child, parent].map(|end| format!("{} {}", end.name(), types::describe(&end.target)));
        let description = format!("foreign key {key_name} would join {own} to {referenced}");
        (description, child.widened_like(parent).or_else(|| parent.widened_like(child)))
    } else if misses_rows {
        let description = format!(
            "{} of foreign key {key_name} changes from {} to {}",
            child.name(),
            child.source.effective_collation().or(child.source.charset.as_deref()).unwrap_or_default(),
            child.target.effective_collation().unwrap_or_default()
        );
        (description, None)
    } else {
        return None;
    };
    Some(ForeignKeyMismatch {
        child: child.table.clone(),
        parent: parent.table.clone(),
        description,
        remedy,
        misses_rows,
    })
}

/// Returns whether InnoDB accepts a foreign key between two columns. Only strings may differ in length.
fn can_be_joined(one: &Column, other: &Column) -> bool {
    let [a, b] = [one, other].map(|column| column.ty.kind);
    if a.has_charset() && b.has_charset() {
        one.charset == other.charset && one.effective_collation() == other.effective_collation()
    } else {
        (a.is_binary() && b.is_binary()) || types::has_same_type(one, other)
    }
}
