//! Checks the sources and tables that a diff request selects.
use std::collections::BTreeSet;

use dm_proto::{
    diff::selecting_entries,
    error::{Code, Error, shell_word},
};
use dm_state::State;
use futures::{StreamExt as _, stream};

use super::details::MAX_CONCURRENT_REQUESTS;
use crate::{api::workers::tables::fetch_task_tables, context::LeaderContext};

/// Limits the list of selected tables, because it is part of the replicated state and of every assignment.
const MAX_TABLE_ENTRIES: usize = 1000;
/// Two MySQL identifiers and a dot.
const MAX_ENTRY_CHARS: usize = 129;
const MAX_ENTRIES_IN_ERROR: usize = 10;

/// Returns the `requested` sources of a task in order, or all its sources if none is requested.
pub(super) fn select_sources(state: &State, task: &str, requested: &[String]) -> Result<Vec<String>, Error> {
    let not_found = |message: String| {
        Code::TaskNotFound
            .error(message)
            .with_workaround("Check the task and source names with `dmctl query-status`.")
    };
    let stored =
        state.tasks.get(task).ok_or_else(|| not_found(format!("task {task} has no source or not exist")))?;
    if let Some(unknown) = requested.iter().find(|id| !stored.subtasks.contains_key(*id)) {
        return Err(not_found(format!("task {task} has no source {unknown}")));
    }
    Ok(stored.subtasks.keys().filter(|id| requested.is_empty() || requested.contains(id)).cloned().collect())
}

/// Returns the entries without backticks, sorted and without duplicates, so that equal selections compare equal.
pub(crate) fn normalise_tables(task: &str, entries: &[String]) -> Result<Vec<String>, Error> {
    if entries.len() > MAX_TABLE_ENTRIES {
        let count = entries.len();
        return Err(Code::DiffRejected
            .error(format!("cannot compare task {task}: the request lists {count} tables, and the limit is {MAX_TABLE_ENTRIES}"))
            .with_workaround("Select whole databases as DATABASE.*, or omit the list to compare all tables."));
    }
    let names = entries.iter().map(|entry| {
        unquote_entry(entry).ok_or_else(|| {
            let shown: String = entry.chars().take(MAX_ENTRY_CHARS).collect();
            Code::DiffRejected
                .error(format!("cannot compare task {task}: {shown:?} is not a qualified table name"))
                .with_workaround("Write each table as DATABASE.TABLE or DATABASE.*.")
        })
    });
    Ok(names.collect::<Result<BTreeSet<_>, _>>()?.into_iter().collect())
}

/// Converts `db.t`, in which either name may be in backticks, to the form without quotes.
fn unquote_entry(entry: &str) -> Option<String> {
    let (database, table) = entry
        .match_indices('.')
        .take(MAX_ENTRY_CHARS)
        .find_map(|(dot, _)| Some((unquote_name(&entry[..dot])?, unquote_name(&entry[dot + 1..])?)))?;
    Some(format!("{database}.{table}")).filter(|name| name.chars().count() <= MAX_ENTRY_CHARS)
}

/// Returns `None` if the name is empty or its quoting is incomplete.
fn unquote_name(name: &str) -> Option<String> {
    let name = match name.strip_prefix('`') {
        None => name.to_owned(),
        Some(rest) => {
            rest.strip_suffix('`').filter(|inner| !inner.replace("``", "").contains('`'))?.replace("``", "`")
        }
    };
    (!name.is_empty()).then_some(name)
}

/// Fails if an entry matches no table that the task migrates from `sources`. A misspelt name would otherwise
/// yield a diff without differences.
pub(super) async fn check_tables_migrated(
    ctx: &LeaderContext,
    task: &str,
    sources: &[String],
    entries: &[String],
) -> Result<(), Error> {
    let mut unmatched: BTreeSet<&str> = entries.iter().map(String::as_str).collect();
    let requests: Vec<_> = sources.iter().map(|source| fetch_task_tables(ctx, task, source)).collect();
    let mut listings = stream::iter(requests).buffer_unordered(MAX_CONCURRENT_REQUESTS);
    while !unmatched.is_empty() {
        let Some(listing) = listings.next().await else { return Err(unmatched_error(task, &unmatched)) };
        let (_, listing) = listing?;
        if let Some(error) = listing.error {
            return Err(error.into());
        }
        for t in &listing.tables {
            for (database, table) in [(&t.schema, &t.table), (&t.target_schema, &t.target_table)] {
                for entry in selecting_entries(database, table) {
                    unmatched.remove(entry.as_str());
                }
            }
        }
    }
    Ok(())
}

fn unmatched_error(task: &str, unmatched: &BTreeSet<&str>) -> Error {
    let names: Vec<_> = unmatched.iter().take(MAX_ENTRIES_IN_ERROR).map(|name| format!("{name:?}")).collect();
    let more = match unmatched.len() - names.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let names = names.join(", ");
    let word = shell_word(task);
    Code::DiffRejected
        .error(format!("task {task} migrates no table that matches {names}{more} from the selected sources"))
        .with_workaround(format!(
            "Use the exact name on the source or the target, including its letter case, or compare all \
             tables with `dmctl diff {word}`."
        ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backticks_are_stripped_and_malformed_entries_rejected() {
        for (entry, name) in [
            ("db.t", "db.t"),
            ("`db`.*", "db.*"),
            ("`a.b`.`c.d`", "a.b.c.d"),
            ("`a``.b`.`ü`", "a`.b.ü"),
            ("db.a`b", "db.a`b"),
        ] {
            assert_eq!(unquote_entry(entry).as_deref(), Some(name));
        }
        for entry in ["", "t", "db.", ".t", "`db.t`", "db.`t", "``.t", &format!("db.{}", "t".repeat(200))] {
            assert_eq!(unquote_entry(entry), None, "{entry}");
        }
    }
}
