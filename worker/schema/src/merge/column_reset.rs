//! Removes a shard's old values from a column that it has dropped and adds again, if another shard is ahead of it.
//!
//! The target column then already holds the other shard's new values, so it cannot be replaced. A merged row does not
//! name its shard, but the source knows its own keys. A row that the source has deleted since, or given another key,
//! is corrected by that later event.

use super::{
    alter_statement::AlterStatement,
    shard_merge::{OtherShard, ShardMerge},
};
use crate::{
    model::{Column, TableModel, TypeKind, initial_value::InitialValue},
    name::TableName,
    quote::quote_identifier,
};

impl OtherShard {
    /// Returns whether the shard has a column again after it has dropped the column at least `drops` times.
    pub fn has_added_again(&self, column: &str, drops: u32) -> bool {
        drops > 0
            && self.column(column).is_some()
            && self.drop_counts.get(&column.to_lowercase()) >= Some(&drops)
    }
}

impl ShardMerge {
    /// Sets whether the caller runs a [`ColumnReset`] for each of [`Self::resets`].
    #[must_use]
    pub fn with_resets(mut self, allows_resets: bool) -> Self {
        self.resets = allows_resets.then(Vec::new);
        self
    }

    /// Returns the columns that must get their default in the shard's rows before the merged statements run.
    pub fn resets(&self) -> &[String] {
        self.resets.as_deref().unwrap_or_default()
    }

    /// Returns whether the shard shares the target's column `name` instead of replacing it.
    pub(super) fn should_reset(&self, name: &str) -> bool {
        let drops = self.state.drop_counts.get(&name.to_lowercase()).copied().unwrap_or(0);
        self.resets.is_some() && self.others.iter().any(|other| other.has_added_again(name, drops))
    }

    /// Merges the ADD COLUMN of a column whose old values the caller removes.
    pub(super) fn reset_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let clause = self.add_column(alter, text, name)?;
        let lower = name.to_lowercase();
        // The other shard may have dropped the column long ago, and be about to repeat this shard's statements. It must
        // then find this shard ahead.
        let highest = self.others.iter().filter_map(|other| other.drop_counts.get(&lower)).max();
        self.state.drop_counts.insert(lower, highest.map_or(1, |drops| drops.saturating_add(1)));
        self.state.forget_dropped(name);
        if !self.target_column(name)?.is_generated() {
            self.resets.get_or_insert_default().push(name.to_owned());
            // The source could have replaced the shard by another table since.
            self.doubtful_columns.insert(name.to_owned());
        }
        Ok(clause)
    }
}

/// The SQL that resets one column. Its queries return each key as a parenthesised list of literals.
#[derive(Debug)]
pub struct ColumnReset {
    table: String,
    key_columns: String,
    key_literals: String,
    has_value: String,
    assignments: String,
}

impl ColumnReset {
    /// Returns `None` unless the column has a constant default, and the table a key whose values have exact literals.
    pub fn new(target: &TableModel, column: &str) -> Option<Self> {
        let column = target.column(column)?;
        let name = quote_identifier(&column.name);
        let has_value = match (InitialValue::for_column(column), column.default.as_deref()) {
            (InitialValue::Null, _) => format!("{name} IS NOT NULL"),
            (InitialValue::Value(_), Some(text)) if !text.starts_with('(') => {
                format!("NOT ({name} <=> DEFAULT({name}) AND HEX({name}) <=> HEX(DEFAULT({name})))")
            }
            _ => return None,
        };
        let key = Vec::from_iter(target.identity_key()?.1.into_iter().map(|index| &target.columns[index]));
        let literals: Vec<String> = key.iter().copied().map(literal_expression).collect::<Option<_>>()?;
        let mut assignments = format!("{name} = DEFAULT");
        for kept in target.columns.iter().filter(|other| other.on_update_now && !other.is_named(&column.name))
        {
            assignments += &format!(", {0} = {0}", quote_identifier(&kept.name));
        }
        Some(Self {
            table: target.name.quoted(),
            key_columns: Vec::from_iter(key.iter().map(|column| quote_identifier(&column.name))).join(", "),
            key_literals: format!("CONCAT('(', {}, ')')", literals.join(", ',', ")),
            has_value,
            assignments,
        })
    }

    /// Returns the query for the keys of at most `limit` target rows in which the column is not at its default.
    pub fn candidates_sql(&self, limit: usize) -> String {
        format!("SELECT {} FROM {} WHERE {} LIMIT {limit}", self.key_literals, self.table, self.has_value)
    }

    /// Returns the query for those of `keys` that the source table `shard` has.
    pub fn own_keys_sql(&self, shard: &TableName, keys: &[String]) -> String {
        format!("SELECT {} FROM {} WHERE {}", self.key_literals, shard.quoted(), self.key_condition(keys))
    }

    /// Returns the statement that resets the column in the target rows with these keys.
    pub fn update_sql(&self, keys: &[String]) -> String {
        format!("UPDATE {} SET {} WHERE {}", self.table, self.assignments, self.key_condition(keys))
    }

    fn key_condition(&self, keys: &[String]) -> String {
        format!("({}) IN ({})", self.key_columns, keys.join(","))
    }
}

/// Returns arguments of CONCAT that print a column's value as a literal. The source's column may have another type by
/// now, so no value is printed unconverted.
fn literal_expression(column: &Column) -> Option<String> {
    let name = quote_identifier(&column.name);
    match column.ty.kind {
        kind if kind.is_integer() || kind == TypeKind::Decimal => Some(format!("{name} + 0")),
        kind if kind.is_binary() => Some(format!("'X''', HEX({name}), ''''")),
        kind if kind.is_text() || matches!(kind, TypeKind::Date | TypeKind::DateTime) => {
            Some(format!("'_utf8mb4 X''', HEX(CONVERT({name} USING utf8mb4)), ''''"))
        }
        _ => None,
    }
}
