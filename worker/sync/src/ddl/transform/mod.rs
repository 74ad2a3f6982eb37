//! Finds the DDL that cannot be replicated under the task's `transform`.
//!
//! [`dm_schema::reshape`] rewrites one statement by the rule for one definition. The checks here cover what it cannot
//! see: the names that select a rule, the rules of other tables, row conditions, and the reading of latin1 columns.
//!
//! A statement after which a rule no longer fits its table stops the task ([`guard`]). Healing must not resolve that
//! stop, because it would copy what the rule excludes. A statement that would merely give other rows or another definition
//! than the rule requires is healed ([`rows`]).
pub(super) mod failures;
pub(super) mod foreign_keys;
pub(super) mod guard;
pub(super) mod rows;

use dm_proto::config::TableTransform;
use dm_schema::TableName;
use dm_worker_core::rules::Rules;

/// Returns the columns that a table's row condition uses.
fn condition_columns(rules: &Rules, table: &TableName) -> Vec<String> {
    let Some(condition) = rules.transform.parsed_condition_for(table) else { return Vec::new() };
    condition.columns().into_iter().map(str::to_owned).collect()
}

/// Returns whether a table's rules decide which values reach the target. Without such rules, the target would get
/// excluded or garbled values.
fn selects_values(entry: &TableTransform) -> bool {
    entry.condition.is_some() || !entry.excluded_columns.is_empty() || !entry.latin1.is_empty()
}

/// Returns whether a row would be written in the same way in both tables.
fn have_same_rules(rules: &Rules, first: &TableName, second: &TableName) -> bool {
    let transform = &rules.transform;
    let choices = |table| transform.entry_for(table).map(|entry| &entry.latin1).filter(|own| !own.is_empty());

    transform.rule_for(first) == transform.rule_for(second)
        && transform.condition_for(first) == transform.condition_for(second)
        && choices(first) == choices(second)
}
