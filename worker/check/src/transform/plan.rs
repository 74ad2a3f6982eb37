//! Describes what the rules change in each table, for a dry run.
use dm_worker_core::rules::Rules;

use super::tables::SourceTable;

/// The informational item with the description.
pub(super) const ITEM: &str = "transform_plan";
/// The limit for the tables without rules of their own. Further tables are only counted.
const MAX_CONVERTED_TABLES: usize = 100;

/// Returns a summary, followed by an indented line for each table that changes. The tables that the user has named come
/// first, and are all listed.
pub(super) fn describe_plan(rules: &Rules, tables: &[SourceTable]) -> String {
    let mut named = Vec::new();
    let mut converted = Vec::new();
    for SourceTable { model, .. } in tables {
        let name = &model.name;
        if !rules.transform.applies_to(name) {
            continue;
        }

        let mut changes = rules.transform.rule_for(name).changes(model);
        if let Some(condition) = rules.transform.condition_for(name) {
            changes.push(format!("only the rows where {}", condition.replace('\n', " ")));
        }
        if changes.is_empty() {
            continue;
        }

        let list = if rules.transform.entry_for(name).is_some() { &mut named } else { &mut converted };
        list.push(format!("\n  {name}: {}", changes.join("; ")));
    }
    named.sort();
    converted.sort();

    let mut text = format!("the rules change {} of {} tables", named.len() + converted.len(), tables.len());
    text.extend(named);
    text.extend(converted.iter().take(MAX_CONVERTED_TABLES).map(String::as_str));
    if converted.len() > MAX_CONVERTED_TABLES {
        text += &format!("\n  and {} more", converted.len() - MAX_CONVERTED_TABLES);
    }
    text
}
