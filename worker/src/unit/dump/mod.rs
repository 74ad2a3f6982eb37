//! The dump unit: writes the tables into files, as one consistent snapshot of the source sees them.
//!
//! Names and form of the files are those that mydumper, myloader and DM know; nothing is written to the target. They are
//! written into a folder of this attempt, which gets its name when everything is in: what has that name is whole.
mod directory;
mod table;

use std::time::Duration;

use dm_proto::{
    error::{Code, Scope},
    worker::Stage,
};
use dm_schema::TableName;
use tracing::info;

use self::{directory::DumpWriter, table::TableDump};
use crate::{
    catalog::TableSize,
    context::SubtaskContext,
    failure::{Failure, Next},
    rules::Rules,
    scan::{DatabaseList, Progress, Snapshot, TableDefinition, list_tables, lock_of_all},
    unit::UnitEnd,
};

const PROGRESS_EVERY: Duration = Duration::from_millis(100);

/// The databases and tables to dump.
#[derive(Default)]
struct DumpPlan {
    databases: DatabaseList,
    tables: Vec<DumpTable>,
}

struct DumpTable {
    source: TableName,
    definition: TableDefinition,
    rows_estimate: u64,
}

/// Dumps the source's tables. A dump that was cut begins anew: its snapshot is gone.
pub async fn dump(context: &SubtaskContext) -> Result<UnitEnd, Failure> {
    context.status.set_stage(Stage::Running);
    context.status.set_failure(None);
    let progress = Progress::new();
    let reporter = async {
        loop {
            context.status.set_load(progress.report(u64::MAX));
            tokio::time::sleep(PROGRESS_EVERY).await;
        }
    };
    let end = tokio::select! {
        biased;
        () = context.drain.cancelled() => Ok(UnitEnd::Drained),
        end = write(context, &progress) => end.map(|()| UnitEnd::Finished),
        () = reporter => Ok(UnitEnd::Drained),
    };
    context.status.set_load(progress.report(u64::MAX));
    end
}

async fn write(context: &SubtaskContext, progress: &Progress) -> Result<(), Failure> {
    let folder = DumpWriter::prepare(context).await?;
    let rules = Rules::new(&context.subtask)?;
    let flavor = context.identity.flavor;
    let wanted = |name: &TableName| Ok(rules.copies(name));
    let lock = lock_of_all(context, wanted).await?;
    let mut snapshot = Snapshot::open(context, 1, wanted, &lock).await?;
    if snapshot.until.is_some() {
        let message = "the source can't be locked, and writes all the time: files need a snapshot with an exact position";
        return Err(Failure::new(Code::DumpLockRefused, message).scope(Scope::Upstream).next(Next::Person).workaround(
            "Please grant RELOAD (or FLUSH_TABLES) on the source to the account of the source configuration, then execute `resume-task`.",
        ));
    }
    let started = directory::now();
    let at = snapshot.at.clone();
    info!(file = %at.position.file, pos = at.position.pos, gtid = %at.gtids, method = snapshot.method, folder = %folder, "snapshot opened for a dump");
    progress.set_snapshot(snapshot.shown());
    let mut plan = plan(&mut snapshot, &rules).await?;
    plan.tables.sort_by_key(|table| !lock.has(&table.source));
    for database in plan.databases.iter() {
        folder.write_definition(&database.source, None, &database.create).await?;
    }
    for table in &plan.tables {
        table.definition.check_creatable(&table.source, &table.source).map_err(|failure| {
            failure.workaround("Please store each member in one row on the source, or exclude the table. Then resume the task.")
        })?;
    }
    let shown: Vec<usize> = plan
        .tables
        .iter()
        .map(|t| progress.add_table(&t.source.schema, &t.source.table, t.rows_estimate))
        .collect();
    let writing = async {
        for (table, index) in plan.tables.iter().zip(shown) {
            folder
                .write_definition(&table.source.schema, Some(&table.source.table), &table.definition.create)
                .await?;
            progress.begin(index);
            TableDump::new(context, &folder, &table.source, &table.definition.model, rules.condition())?
                .write(&mut snapshot.conn, flavor, progress, index)
                .await?;
            progress.read_whole(index);
            lock.is_read(&table.source);
        }
        lock.all_read();
        Ok(())
    };
    tokio::try_join!(writing, lock.hold())?;
    Snapshot::close(snapshot.into_conns()).await?;
    let folder = folder.finish(&started, &at).await?;
    info!(tables = plan.tables.len(), folder = %folder.display(), "dump finished");
    Ok(())
}

/// All tables that are to be copied, under their own names: routes are for whoever loads the files, and the
/// tables of online schema changes are tables like any other here.
async fn plan(snapshot: &mut Snapshot, rules: &Rules) -> Result<DumpPlan, Failure> {
    let mut plan = DumpPlan::default();
    let (conn, before) = (&mut snapshot.conn, &snapshot.before);
    let all = list_tables(conn).await?;
    before.are_in(&all)?;
    for TableSize { name, rows, .. } in all {
        if rules.copies(&name) {
            let definition = TableDefinition::read(conn, before, &name).await?;
            // Reject ambiguous routes, as a load does.
            rules.extracted(&name)?;
            plan.databases.read_if_missing(conn, &name.schema, &name.schema).await?;
            plan.tables.push(DumpTable { source: name, definition, rows_estimate: rows });
        }
    }
    if plan.tables.is_empty() {
        let message =
            "no table of the source passes the block-allow-list and `extra-args`: there is nothing to dump";
        return Err(Failure::new(Code::DumpFailed, message)
            .scope(Scope::Upstream)
            .next(Next::Person)
            .workaround("Please check the patterns of the task's block-allow-list, and of `extra-args` in its `mydumpers`."));
    }
    let migrated = |schema: &str| rules.databases(&TableName::schema_only(schema)).map(|to| !to.is_empty());
    let own_name = |schema: &str| Ok(migrated(schema)?.then(|| schema.to_owned()).into_iter().collect());
    plan.databases.read_remaining(conn, own_name).await?;
    Ok(plan)
}
