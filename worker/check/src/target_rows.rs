//! Pre-check of the target tables that already have rows when a load starts.
use std::collections::BTreeSet;

use dm_dial::Query as _;
use dm_proto::{
    config::{OnDuplicate, TaskMode},
    error::Scope,
};
use dm_schema::TableName;
use dm_worker_core::{
    guards::{MigratedTables, format_name_list, is_ignored},
    rules::Rules,
};
use dm_worker_db::{
    catalog::{self, Occupancy},
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use crate::{context::CheckContext, items::CheckItems, switched_target};

pub(crate) const ITEM: &str = "target_rows";

/// Warns about the target tables that have rows.
pub(crate) async fn check_target_rows(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    let subtask = context.subtask;
    if !matches!(subtask.task_mode, TaskMode::All | TaskMode::Full | TaskMode::LoadSync) {
        return;
    }

    // Invalid rules are reported by the check of the tables.
    let Ok(rules) = Rules::new(subtask) else { return };
    let (migrated, existing) = match existing_tables(context, &rules).await {
        Ok(found) => found,
        Err(failure) => return items.warn_about(ITEM, &failure),
    };

    // A table that cannot be read may be locked by the very application that must be protected. After an error, all
    // existing tables therefore count as filled.
    let (filled, unreadable) = match tables_with_rows(&existing, context.target).await {
        Ok(filled) if filled.is_empty() => return items.pass(ITEM),
        Ok(filled) => (filled, None),
        Err(error) => (existing, Some(query_failure(&error))),
    };

    if let Err(failure) =
        switched_target::ensure_not_switched(subtask, &migrated, &filled, context.source, context.target)
            .await
    {
        items.fail(switched_target::ITEM, &failure);
        if !is_ignored(subtask, switched_target::ITEM) {
            return;
        }
    }

    if let Some(failure) = unreadable {
        return items.warn_about(ITEM, &failure);
    }

    let names = Vec::from_iter(filled.iter().map(TableName::quoted));
    // A task that starts over overwrites the rows, even with `on-duplicate-logical: error`.
    let advice = match (subtask.loader.on_duplicate, context.request.begins_anew) {
        (OnDuplicate::Ignore, _) => {
            "With `on-duplicate-logical: ignore`, the load keeps these rows and skips the source rows that have their \
             keys. Check that this is the right target."
        }
        (OnDuplicate::Replace, _) | (_, true) => {
            "The load overwrites their rows that have the key of a source row, and keeps the other rows. Check \
                 that this is the right target."
        }
        (OnDuplicate::Error, false) => {
            "The load stops at the first row whose key already exists. Check that this is the right target, and \
                  empty the tables unless their rows belong there. To keep or overwrite such rows, set \
             `on-duplicate-logical` to `ignore` or `replace` in the task file's `loaders` block."
        }
    };
    items.warn(ITEM, format!("these target tables already have rows: {}", format_name_list(&names)), advice);
}

/// Returns the migrated tables, and those of their target tables that exist.
async fn existing_tables(
    context: &mut CheckContext<'_>,
    rules: &Rules,
) -> Result<(MigratedTables, BTreeSet<TableName>), Failure> {
    let migrated = MigratedTables::select(context.cache.list_tables(context.source).await?, rules);
    let tables: BTreeSet<&TableName> = migrated.tables.iter().map(|table| &table.target).collect();
    let tables = Vec::from_iter(tables);

    let existing = catalog::existing_tables(context.target, &tables, true)
        .await
        .map_err(|error| query_failure(&error))?;
    let existing = tables.into_iter().filter(|table| existing.contains(*table)).cloned().collect();
    Ok((migrated, existing))
}

async fn tables_with_rows(
    tables: &BTreeSet<TableName>,
    target: &mut Conn,
) -> mysql_async::Result<BTreeSet<TableName>> {
    // A locked table must cause a warning, not a timeout of the whole pre-check.
    target.query_drop("SET SESSION lock_wait_timeout = 1").await?;
    let found = catalog::table_occupancies(target, &Vec::from_iter(tables)).await?;
    let filled = tables.iter().zip(found).filter(|(_, found)| *found == Occupancy::HasRows);
    Ok(filled.map(|(table, _)| table.clone()).collect())
}

fn query_failure(error: &mysql_async::Error) -> Failure {
    from_mysql(error, Scope::Downstream, "cannot check whether the target tables have rows")
}
