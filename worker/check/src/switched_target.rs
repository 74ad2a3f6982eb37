//! Pre-check that keeps a new load away from tables to which a cutover has moved the application. A cluster that has
//! lost its data directory knows that switch only from the servers.

use std::collections::BTreeSet;

use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_worker_core::guards::{MigratedTables, SwitchedTables};
use dm_worker_db::{
    catalog,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

pub(crate) const ITEM: &str = "switched_target";

/// Fails if the application may be writing to one of the `filled` target tables.
pub(crate) async fn ensure_not_switched(
    subtask: &SubtaskConfig,
    migrated: &MigratedTables,
    filled: &BTreeSet<TableName>,
    source: &mut Conn,
    target: &mut Conn,
) -> Result<(), Failure> {
    let sealing_task = find_seal(subtask, filled, target).await;
    let sealing_task = sealing_task
        .map_err(|e| from_mysql(&e, Scope::Downstream, "cannot read the checkpoints on the target"))?;

    let barred = catalog::list_barrier_triggers(source, migrated.source_schemas()).await;
    let barred = barred.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot list the source's triggers"))?;
    let barred: BTreeSet<TableName> = barred.into_iter().map(|trigger| trigger.table).collect();

    let has_barred_table =
        migrated.tables.iter().any(|table| barred.contains(&table.source) && filled.contains(&table.target));

    let address = format!("{}:{}", subtask.target.host, subtask.target.port);
    let evidence = match sealing_task {
        Some(task) => format!("the cutover of task {task} has moved the application to {address}"),
        None if has_barred_table => {
            format!("a cutover has closed the source's tables, and {address} has rows in them")
        }
        None => return Ok(()),
    };

    let message =
        format!("{evidence}, so a new copy would overwrite the application's data with outdated rows");
    Err(Failure::new(Code::TaskSwitched, message).workaround(format!(
        "If the application uses {address}, the migration is complete. Only if it does not, drop the migrated databases \
         there, or ignore the check `{ITEM}`."
    )))
}

/// Returns the task whose seal covers one of the tables.
async fn find_seal(
    subtask: &SubtaskConfig,
    tables: &BTreeSet<TableName>,
    target: &mut Conn,
) -> mysql_async::Result<Option<String>> {
    let covers = |record: &SwitchedTables| {
        // A seal of release 0.2.0 lists no tables, so a seal under this task's own name always counts.
        (record.is_seal && record.task.eq_ignore_ascii_case(&subtask.task))
            || tables.iter().any(|table| record.contains(table))
    };
    let records = SwitchedTables::read_all(target, &subtask.meta_schema).await?;
    Ok(records.into_iter().find(covers).map(|record| record.task))
}
