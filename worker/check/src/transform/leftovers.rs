//! Finds the copies that online schema change tools have left of a table whose columns or rows are excluded.
//!
//! Such a copy matches no rule. The task skips the names that `online-ddl` knows, but would migrate all others.
use dm_proto::error::shell_word;
use dm_schema::TableName;
use dm_worker_core::rules::Rules;
use dm_worker_db::problem::Problem;

use super::{
    advice::{refusal, table_in_flag},
    tables::SourceTable,
};
use crate::items::format_entries;

/// The words that gh-ost, pt-online-schema-change and Spirit append to the name of a copy.
const COPY_SUFFIXES: [&str; 4] = ["new", "old", "gho", "del"];
/// The words that LHM, Facebook's OnlineSchemaChange and openark kit prepend.
const COPY_PREFIXES: [&str; 4] = ["lhma_", "lhmn_", "__osc_", "__oak_"];

pub(super) fn check_leftovers(
    rules: &Rules,
    tables: &[SourceTable],
    is_new: impl Fn(&TableName) -> bool,
) -> Option<Problem> {
    let mut entries = Vec::new();
    let mut flags = Vec::new();
    for original in tables.iter().map(|table| &table.model.name).filter(|name| is_new(name)) {
        let Some(entry) = rules.transform.entry_for(original) else { continue };

        for copy in tables.iter().map(|table| &table.model) {
            if copy.name.schema != original.schema || !is_named_like_copy(rules, &copy.name, original) {
                continue;
            }

            let copied = rules.transform.rule_for(&copy.name).apply(copy);
            let reveals_column = entry.excluded_columns.iter().any(|column| copied.column(column).is_some());
            let reveals_rows =
                entry.condition.is_some() && rules.transform.condition_for(&copy.name).is_none();
            if reveals_column || reveals_rows {
                entries.push(format!("{} of {original}", copy.name));
                flags.push(format!("--exclude {}", shell_word(&table_in_flag(&copy.name))));
            }
        }
    }
    if entries.is_empty() {
        return None;
    }

    let message = format!(
        "tables look like copies from an online schema change, and would be migrated with the data that the rules \
         exclude: {}",
        format_entries(&entries)
    );
    let advice = "Drop the copies, give them the same rules, or exclude them with block-allow-list.";
    let flag_advice = format!("Drop the copies, give them the same rules, or add {}.", flags.join(" "));
    Some(Problem { flag_advice, ..refusal(message, advice) })
}

fn is_named_like_copy(rules: &Rules, copy: &TableName, original: &TableName) -> bool {
    let name = copy.table.to_lowercase();
    let table = original.table.to_lowercase();
    if name == table || !name.contains(&table) {
        return false;
    }

    // The tools add underscores until a name is free, and some add the time before or after their word.
    let is_time = |c: char| c.is_ascii_digit() || c == '_';
    let has_suffix = name.split_once(&table).is_some_and(|(before, after)| {
        let word = after.trim_matches(is_time);
        !before.is_empty() && before.chars().all(|c| c == '_') && COPY_SUFFIXES.contains(&word)
    });
    let has_prefix = name.strip_suffix(&table).is_some_and(|before| {
        before.ends_with('_') && COPY_PREFIXES.iter().any(|prefix| before.starts_with(prefix))
    });
    has_suffix
        || has_prefix
        || rules.possible_originals(copy).iter().any(|known| known.table.to_lowercase() == table)
}
