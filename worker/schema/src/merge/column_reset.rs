//! Removes a shard's old values from a column that it has dropped and adds again, while other shards use the column.
//!
//! Nothing tells whether the other shards will drop their column too, so their values must stay where they are. A merged
//! row does not name its shard, but the source knows its own keys. A row that the source has deleted since, or given
//! another key, is corrected by that later event.

use super::{
    alter_statement::AlterStatement,
    compatibility::has_same_type,
    shard_merge::{OtherShard, PlannedReset, ShardMerge},
};
use crate::{
    model::{Column, TableModel, TypeKind, initial_value::InitialValue},
    name::TableName,
    quote::quote_identifier,
};

/// Marks the drop count of a shard that has reset the column. The counts then no longer show which shard is ahead, so
/// the mark makes every shard, including this one, prefer a reset from then on.
const HAS_RESET: u32 = 1 << 30;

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
    pub fn resets(&self) -> &[PlannedReset] {
        self.resets.as_deref().unwrap_or_default()
    }

    /// Merges the ADD COLUMN of a dropped column by sharing the target's column. Returns `None`, and changes nothing, if
    /// the shard must replace that column instead. Otherwise returns the clause to run, if any, or the reason to wait.
    pub(super) fn try_reset(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Option<Result<Option<String>, String>> {
        let is_in_use = self.others.iter().any(|other| other.column(name).is_some());
        if self.resets.is_none() || !is_in_use {
            return None;
        }

        let drops = self.state.drop_counts.get(&name.to_lowercase()).copied().unwrap_or(0);
        let is_overtaken = self.others.iter().any(|other| other.has_added_again(name, drops));
        let may_be_first_shard = !is_overtaken && drops & HAS_RESET == 0;
        if may_be_first_shard && !self.restores_column(name) {
            return None;
        }

        let mut merged = self.clone();
        let reset = PlannedReset { column: name.to_owned(), may_be_first_shard };
        match merged.reset_column(alter, text, reset) {
            Ok(clause) => {
                *self = merged;
                Some(Ok(clause))
            }
            // A shard that is ahead would never join a staging column, so this shard waits instead of creating one.
            Err(reason) if is_overtaken => Some(Err(reason)),
            Err(_) => None,
        }
    }

    /// Returns whether the statement adds the column as the other shards have it, so that they may never follow.
    fn restores_column(&self, name: &str) -> bool {
        let Some(added) = self.own.as_ref().and_then(|own| own.after.column(name)) else { return false };
        let Some(existing) = self.target.column(name) else { return false };

        let is_alike = |column: &Column| {
            let collations = column.collation.as_ref().zip(added.collation.as_ref());
            has_same_type(column, added) && collations.is_none_or(|(one, other)| one == other)
        };
        // A shape lacks these attributes, so they are taken from the target.
        let has_same_attributes =
            existing.on_update_now == added.on_update_now && existing.invisible == added.invisible;
        has_same_attributes && self.others.iter().filter_map(|other| other.column(name)).all(is_alike)
    }

    /// Merges the ADD COLUMN of a column whose old values the caller removes.
    fn reset_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        reset: PlannedReset,
    ) -> Result<Option<String>, String> {
        let name = &reset.column;
        let clause = self.add_column(alter, text, name)?;
        *self.state.drop_counts.entry(name.to_lowercase()).or_default() |= HAS_RESET;
        self.state.forget_dropped(name);

        if !self.target_column(name)?.is_generated() {
            // The source could have replaced the shard by another table since, so the column is doubtful even after
            // the reset.
            self.doubtful_columns.insert(name.clone());
            self.resets.get_or_insert_default().push(reset);
        }
        Ok(clause)
    }
}

/// The SQL that resets one column. Its queries return each key as a parenthesised list of literals.
#[derive(Debug)]
pub struct ColumnReset {
    table: String,
    key_columns: Vec<String>,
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

        let (_, key_indexes) = target.identity_key()?;
        let key: Vec<&Column> = key_indexes.into_iter().map(|index| &target.columns[index]).collect();
        let literals: Vec<String> = key.iter().copied().map(literal_expression).collect::<Option<_>>()?;

        // An UPDATE would otherwise give the current time to the columns with ON UPDATE CURRENT_TIMESTAMP.
        let mut assignments = format!("{name} = DEFAULT");
        for kept in target.columns.iter().filter(|other| other.on_update_now && !other.is_named(&column.name))
        {
            assignments += &format!(", {0} = {0}", quote_identifier(&kept.name));
        }

        Some(Self {
            table: target.name.quoted(),
            key_columns: Vec::from_iter(key.iter().map(|column| quote_identifier(&column.name))),
            key_literals: format!("CONCAT('(', {}, ')')", literals.join(", ',', ")),
            has_value,
            assignments,
        })
    }

    /// Returns a query that has a row if the column is not at its default in more than `rows` target rows.
    pub fn exceeds_sql(&self, rows: usize) -> String {
        format!("SELECT 1 FROM {} WHERE {} LIMIT 1 OFFSET {rows}", self.table, self.has_value)
    }

    /// Returns the query for the keys of the next `limit` target rows in which the column is not at its default. `after`
    /// is the last key of the previous result.
    pub fn candidates_sql(&self, after: Option<&str>, limit: usize) -> String {
        let start = after.map(|key| format!(" AND ({})", self.after_condition(key))).unwrap_or_default();
        format!(
            "SELECT {} FROM {} WHERE {}{start} ORDER BY {} LIMIT {limit}",
            self.key_literals,
            self.table,
            self.has_value,
            self.key_columns.join(", ")
        )
    }

    /// Returns the condition for the rows after `key`. Servers do not use an index for a comparison of row
    /// constructors, so the condition has the form `a > 1 OR a = 1 AND b > 2`.
    fn after_condition(&self, key: &str) -> String {
        // The literals are numbers or hexadecimal strings, so none has a comma.
        let literals = key.trim_matches(['(', ')']).split(',');
        let mut equal_prefix = String::new();
        let mut alternatives = Vec::new();
        for (column, literal) in self.key_columns.iter().zip(literals) {
            alternatives.push(format!("{equal_prefix}{column} > {literal}"));
            equal_prefix += &format!("{column} = {literal} AND ");
        }
        alternatives.join(" OR ")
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
        format!("({}) IN ({})", self.key_columns.join(", "), keys.join(","))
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
