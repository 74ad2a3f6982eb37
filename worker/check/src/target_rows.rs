//! Pre-check of the target tables that already have rows when a load starts.
use std::collections::BTreeSet;

use dm_dial::Query as _;
use dm_proto::{
    config::{OnDuplicate, SubtaskConfig, TaskMode},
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

use super::{CheckItems, switched_target};

pub const ITEM: &str = "target_rows";

/// Warns about the target tables that have rows. `removes_meta` is true if the task starts over, which overwrites them.
pub async fn check_target_rows(
    subtask: &SubtaskConfig,
    removes_meta: bool,
    (source, target): (&mut Conn, &mut Conn),
    items: &mut CheckItems,
) {
    if !matches!(subtask.task_mode, TaskMode::All | TaskMode::Full | TaskMode::LoadSync) {
        return;
    }
    // Invalid rules are reported by the check of the tables.
    let Ok(rules) = Rules::new(subtask) else { return };
    let (migrated, filled) = match tables_with_rows(&rules, source, target).await {
        Ok((_, filled)) if filled.is_empty() => return items.pass(ITEM),
        Ok(found) => found,
        Err(failure) => return items.warn_about(ITEM, &failure),
    };
    if let Err(failure) =
        switched_target::ensure_not_switched(subtask, &migrated, &filled, (source, target)).await
    {
        items.fail(switched_target::ITEM, &failure);
        if !is_ignored(subtask, switched_target::ITEM) {
            return;
        }
    }
    let names = Vec::from_iter(filled.iter().map(TableName::quoted));
    let advice = match (subtask.loader.on_duplicate, removes_meta) {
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

async fn tables_with_rows(
    rules: &Rules,
    source: &mut Conn,
    target: &mut Conn,
) -> Result<(MigratedTables, BTreeSet<TableName>), Failure> {
    let migrated = MigratedTables::read(source, rules).await?;
    let tables: BTreeSet<&TableName> = migrated.tables.iter().map(|table| &table.target).collect();
    let mut tables = Vec::from_iter(tables);
    let failed = |e| from_mysql(&e, Scope::Downstream, "cannot check whether the target tables have rows");
    let existing = catalog::existing_tables(target, &tables, true).await.map_err(failed)?;
    tables.retain(|table| existing.contains(*table));
    // A locked table must cause a warning, not a timeout of the whole pre-check.
    target.query_drop("SET SESSION lock_wait_timeout = 1").await.map_err(failed)?;
    let found = catalog::table_occupancies(target, &tables).await.map_err(failed)?;
    let filled = tables.iter().zip(found).filter(|(_, found)| *found == Occupancy::HasRows);
    let filled = filled.map(|(table, _)| (*table).clone()).collect();
    Ok((migrated, filled))
}
