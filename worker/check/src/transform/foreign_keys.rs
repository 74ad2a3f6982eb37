//! Reports the foreign keys whose two ends the rules give different types, and the rules that make them match again.
use std::collections::BTreeMap;

use dm_schema::{
    TableName,
    reshape::{ForeignKeyMismatch, TableRule, foreign_key_mismatches},
};
use dm_worker_core::rules::{Rules, TEXT_CASCADES_ITEM};
use dm_worker_db::problem::Problem;

use super::{
    advice::{AlterRules, refusal},
    tables::SourceTable,
};
use crate::items::format_entries;

/// Returns a blocker if the target would reject a foreign key. The trial cannot show that, because a scratch table
/// references no real parent.
pub(super) fn check_foreign_keys(
    rules: &Rules,
    tables: &[SourceTable],
    is_new: impl Fn(&TableName) -> bool,
) -> Option<Problem> {
    let mut mismatches = find_mismatches(rules, tables, &BTreeMap::new());
    mismatches
        .retain(|mismatch| !mismatch.misses_rows && (is_new(&mismatch.child) || is_new(&mismatch.parent)));
    if mismatches.is_empty() {
        return None;
    }

    let entries = Vec::from_iter(mismatches.iter().map(|mismatch| mismatch.description.clone()));
    let message = format!("the two ends of foreign keys no longer match: {}", format_entries(&entries));
    let needed = rules_for_matching_ends(rules, tables, mismatches);
    if needed.is_empty() {
        return Some(refusal(
            message,
            "Change the rules so that both columns exist, with the same type and collation.",
        ));
    }
    Some(Problem { flag_advice: needed.for_flags(), ..refusal(message, &needed.for_task_file()) })
}

/// Returns a blocker if a cascade can miss rows on the target. The rows that the application will write are unknown, so
/// only the user can tell that it never does.
pub(super) fn check_text_cascades(
    rules: &Rules,
    tables: &[SourceTable],
    is_new: impl Fn(&TableName) -> bool,
) -> Option<Problem> {
    let mut mismatches = find_mismatches(rules, tables, &BTreeMap::new());
    mismatches.retain(|mismatch| mismatch.misses_rows && is_new(&mismatch.child));
    if mismatches.is_empty() || rules.transform.accepts_text_cascades {
        return None;
    }

    let entries = Vec::from_iter(mismatches.into_iter().map(|mismatch| mismatch.description));
    let message = format!(
        "a cascade on the target would miss a row whose key equals its parent's only under the source's collation, such \
         as by case, an accent or a trailing space: {}",
        format_entries(&entries)
    );
    let advice = format!(
        "If the application always stores the parent's key exactly, as with generated ids, add `{TEXT_CASCADES_ITEM}` to \
         `ignore-checking-items`."
    );
    Some(Problem { name: TEXT_CASCADES_ITEM.to_owned(), ..refusal(message, &advice) })
}

/// Finds the mismatches under the task's rules, of which `extended` replaces some.
fn find_mismatches(
    rules: &Rules,
    tables: &[SourceTable],
    extended: &BTreeMap<TableName, TableRule>,
) -> Vec<ForeignKeyMismatch> {
    let rule_of = |name| extended.get(name).unwrap_or_else(|| rules.transform.rule_for(name));
    foreign_key_mismatches(&Vec::from_iter(
        tables.iter().map(|table| (&table.model, rule_of(&table.model.name))),
    ))
}

/// Collects the remedies of the mismatches. A widened column can be an end of further keys, so the remedies are applied
/// until they cause no new mismatch, and the user gets all rules at once.
fn rules_for_matching_ends(
    rules: &Rules,
    tables: &[SourceTable],
    mut mismatches: Vec<ForeignKeyMismatch>,
) -> AlterRules {
    let mut needed = AlterRules::default();
    let mut extended = BTreeMap::new();
    loop {
        let mut has_grown = false;
        for (table, clause) in mismatches.into_iter().filter_map(|mismatch| mismatch.remedy) {
            has_grown |= needed.add(&table, clause);

            let rule = rules.transform.rule_for(&table);
            let stated = rules.transform.entry_for(&table).map_or(&[][..], |entry| &entry.alter);
            let clauses = [stated, needed.clauses_of(&table)].concat();
            // A remedy can contradict a stated rule, which the advice then tells the user to replace.
            if let Ok(rule) = TableRule::new(rule.charset().cloned(), &clauses, rule.excluded_columns()) {
                extended.insert(table, rule);
            }
        }

        if !has_grown {
            return needed;
        }
        mismatches = find_mismatches(rules, tables, &extended);
    }
}
