//! Finds the foreign keys whose ends no longer match after the rules.

use super::{TableRule, charset::is_case_sensitive, indexes::key_columns, types};
use crate::{
    Column, ForeignKey, SqlMode, TableModel, TableName, lex::tokenize_or_empty, model::format_data_type,
    quote_identifier,
};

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
    /// Whether the key's action would miss rows, because only the target distinguishes upper case from lower case.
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

            for (own, referenced) in key.columns.iter().zip(referenced_columns(key, parent)) {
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

    // The binlog lacks the rows that an action changes, so the target must find the same rows by itself.
    let misses_rows = key.cascades
        && child.source.ty.kind.has_charset()
        && !is_case_sensitive(types::collation(child.source))
        && is_case_sensitive(types::collation(&child.target));

    let (description, remedy) = if parent.is_excluded {
        let description = format!(
            "foreign key {key_name} of {} references the excluded column {}",
            child.table,
            parent.name()
        );
        (description, None)
    } else if (is_ruled(child) || is_ruled(parent)) && !can_be_joined(&child.target, &parent.target) {
        let [own, referenced] =
            [child, parent].map(|end| format!("{} {}", end.name(), types::describe(&end.target)));
        let description = format!("foreign key {key_name} would join {own} to {referenced}");
        (description, child.widened_like(parent).or_else(|| parent.widened_like(child)))
    } else if misses_rows {
        let description = format!(
            "{} would become case-sensitive, so the ON DELETE or ON UPDATE action of foreign key {key_name} would miss \
             the rows that spell their parent's key in another case",
            child.name()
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
        one.charset == other.charset && types::collation(one) == types::collation(other)
    } else {
        (a.is_binary() && b.is_binary()) || types::has_same_type(one, other)
    }
}

/// Returns the parent's columns that a foreign key lists, or else those of the parent's primary key.
pub fn referenced_columns(key: &ForeignKey, parent: &TableModel) -> Vec<String> {
    let tokens = tokenize_or_empty(&key.reference_tail.0, SqlMode::default());
    if !tokens.first().is_some_and(|token| token.is_punct('(')) {
        return parent.primary_key().into_iter().flat_map(key_columns).map(str::to_owned).collect();
    }

    let listed = tokens.iter().take_while(|token| !token.is_punct(')'));
    listed.filter_map(|token| Some(token.identifier()?.into_owned())).collect()
}
