//! Checks that each rule names something that the task migrates, and that it applies exactly.
use std::collections::HashMap;

use dm_proto::config::SubtaskConfig;
use dm_schema::{Dialect, TableName, collation::KnownCollations, quote_identifier};
use dm_target::Profile;
use dm_worker_core::{rules::Rules, translation::preview_target_definition};
use dm_worker_db::{failure::Failure, problem::Problem};

use super::{advice::refusal, tables::SourceTable};
use crate::items::format_entries;

/// Refuses the rules whose table is not migrated. A misspelt name would let the task copy what was to be excluded.
pub(super) fn check_named_tables(
    subtask: &SubtaskConfig,
    has_other_sources: bool,
    rules: &Rules,
    tables: &[SourceTable],
) -> Option<Problem> {
    let used = Vec::from_iter(tables.iter().filter_map(|table| rules.transform.entry_for(&table.model.name)));
    let unused = subtask.transform.tables.iter().filter(|entry| !used.contains(entry));
    let names = Vec::from_iter(unused.map(|entry| TableName::new(&entry.schema, &entry.table).to_string()));
    if names.is_empty() {
        return None;
    }

    let message = format!(
        "rules name tables that the task does not migrate from source {}: {}",
        subtask.source_id,
        format_entries(&names)
    );
    let mut advice = "Correct the names, which are those on the source, or remove the rules.".to_owned();
    if has_other_sources {
        advice += " If a rule is meant for another source, give it a `source-id`.";
    }
    Some(refusal(message, &advice))
}

/// Refuses the rules that do not apply exactly to the definitions of their tables.
pub(super) fn check_tables(
    rules: &Rules,
    dialect: &Dialect,
    tables: &[SourceTable],
    is_new: impl Fn(&TableName) -> bool,
) -> Option<Problem> {
    let mut entries = Vec::new();
    for SourceTable { model, create, target } in tables {
        let name = &model.name;
        if !rules.transform.applies_to(name) || !is_new(name) {
            continue;
        }

        let checked = rules
            .transform
            .check_table(name, create)
            .and_then(|()| preview_target_definition(create, (name, target), rules, dialect, |_| {}));
        entries.extend(checked.err().map(|failure| failure.message_with_cause()));
    }

    if entries.is_empty() {
        return None;
    }
    Some(refusal(
        format_entries(&entries),
        "Correct or remove these rules, or exclude the tables with block-allow-list.",
    ))
}

/// Refuses a named collation that the target lacks, because the translation would substitute another one.
pub(super) fn check_collation(rules: &Rules, profile: &Profile) -> Option<Problem> {
    let collation = rules.transform.config().charset.as_ref()?.collation.as_ref()?;
    let known = KnownCollations::new(profile.collations.clone());
    // Another item reports a target whose profile is unknown.
    if known.is_empty() || known.server_spelling(collation).is_some() {
        return None;
    }

    let message = format!("the target does not have the collation {}", quote_identifier(collation));
    Some(refusal(message, "Choose a collation of utf8mb4 that SHOW COLLATION lists on the target."))
}

/// Refuses the rules for tables that routes merge. The definition of such a target table is no function of one source
/// table.
pub(super) fn check_routes(
    rules: &Rules,
    other_subtasks: &[SubtaskConfig],
    tables: &[SourceTable],
) -> Result<Option<Problem>, Failure> {
    let others = other_subtasks.iter().map(Rules::new).collect::<Result<Vec<_>, _>>()?;
    let mut writers: HashMap<TableName, usize> = HashMap::new();
    for table in tables {
        *writers.entry(table.target.folded()).or_default() += 1;
    }

    let mut entries = Vec::new();
    for SourceTable { model, target, .. } in tables {
        let name = &model.name;
        if !rules.transform.applies_to(name) {
            continue;
        }

        if !rules.extracted_columns(name)?.is_empty() {
            entries.push(format!("a route adds columns to {name}"));
        } else if writers[&target.folded()] > 1 {
            entries.push(format!("{name} is merged with other tables into {target}"));
        } else if let Some(other) = others.iter().find(|other| other.may_write_to(target)) {
            entries.push(format!("source {} may also write to {target}", other.source_id));
        }
    }
    if entries.is_empty() {
        return Ok(None);
    }

    let message = format!("the rules do not apply to merged tables: {}", format_entries(&entries));
    let advice = "Migrate merged tables with a separate task that has no `transform`. If another source has no such \
                  table, exclude its name there with block-allow-list.";
    Ok(Some(refusal(message, advice)))
}
