//! The dump unit: writes the source's tables to files from one consistent snapshot.
//!
//! The files have the names and the format that mydumper, myloader and DM use. Nothing is written to the
//! target. The directory gets its final name last, so a directory with that name is always complete.
mod directory;
mod table;

use std::{sync::atomic::AtomicU64, time::Duration};

use dm_proto::{
    error::{Code, Scope},
    worker::Stage,
};
use dm_schema::TableName;
use dm_worker_core::{context::SubtaskContext, rules::Rules, unit::UnitEnd};
use dm_worker_db::{
    catalog::TableSize,
    failure::{Failure, RetryPolicy},
};
use dm_worker_scan::{
    DatabaseList, Progress, Snapshot, TableDefinition, Throttle, apply_rate_limit, list_tables,
    read_lock_for_dump,
};
use futures::future::{BoxFuture, try_join_all};
use mysql_async::Conn;
use parking_lot::Mutex;
use tracing::info;

use self::{
    directory::DumpWriter,
    table::{Pace, TableFileWriter},
};
use crate::errors::gave_way_error;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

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

/// Dumps the source's tables and reports the progress. An interrupted dump starts from scratch, because its
/// snapshot is gone.
pub fn dump(context: &SubtaskContext) -> BoxFuture<'_, Result<UnitEnd, Failure>> {
    Box::pin(async move {
        context.status.set_stage(Stage::Running);
        context.status.set_failure(None);

        let progress = Progress::new();
        let throttle = Throttle::new(context).blocked_until_probed();
        let reporter = async {
            loop {
                let (limit, pause) = throttle.limit_and_delay();
                context.status.set_load(apply_rate_limit(progress.report(u64::MAX), &limit, pause));
                tokio::time::sleep(PROGRESS_INTERVAL).await;
            }
        };

        let end = tokio::select! {
            biased;
            () = context.drain.cancelled() => Ok(UnitEnd::Drained),
            end = write_dump(context, &progress, &throttle) => end.map(|()| UnitEnd::Finished),
            failure = Box::pin(throttle.pause_while_overloaded(|reason| progress.set_throttled(reason))) => Err(failure),
            () = reporter => Ok(UnitEnd::Drained),
        };
        context.status.set_load(progress.report(u64::MAX));
        end
    })
}

/// Opens a snapshot, and writes all definitions and rows to the dump directory.
async fn write_dump(
    context: &SubtaskContext,
    progress: &Progress,
    throttle: &Throttle,
) -> Result<(), Failure> {
    let output = DumpWriter::prepare(context).await?;
    let rules = Rules::new(&context.subtask)?;
    let flavor = context.identity.flavor;

    let wanted = |name: &TableName| Ok(rules.selects_for_load(name));
    let lock = read_lock_for_dump(context, wanted).await?;
    throttle.wait().await;
    let (mut snapshot, guard) =
        Snapshot::open(context, context.subtask.mydumper.threads, wanted, &lock).await?;
    let started = directory::metadata_timestamp();
    let at = snapshot.location.clone();
    info!(file = %at.position.file, pos = at.position.pos, gtid = %at.gtids, method = snapshot.method, folder = %output, "snapshot opened for a dump");
    progress.set_snapshot(snapshot.describe());

    let mut plan = guard.run(plan_dump(&mut snapshot, &rules)).await?.ok_or_else(gave_way_error)?;
    // The locked tables come first, so that the application can write to them again soon.
    plan.tables.sort_by_key(|table| !lock.covers(&table.source));
    for database in plan.databases.iter() {
        output.write_definition(&database.source, None, &database.create).await?;
    }

    for table in &plan.tables {
        table.definition.check_creatable(&table.source, &table.source).map_err(|failure| {
            failure.workaround(
                "Store each member in one row on the source, or exclude the table. Then run `resume-task`.",
            )
        })?;
    }

    let progress_indexes: Vec<usize> = plan
        .tables
        .iter()
        .map(|t| progress.add_table(&t.source.schema, &t.source.table, t.rows_estimate))
        .collect();
    // The first connection holds the metadata locks of all tables, so the other connections see the same definitions.
    let queue = Mutex::new(plan.tables.iter().zip(progress_indexes));
    let overdraft = AtomicU64::new(0);
    let write_tables = async |conn: &mut Conn| {
        loop {
            let next = queue.lock().next();
            let Some((DumpTable { source, definition, .. }, index)) = next else {
                return Ok::<_, Failure>(());
            };
            output.write_definition(&source.schema, Some(&source.table), &definition.create).await?;
            progress.start_table(index);
            let pace = Pace { progress, index, throttle, overdraft: &overdraft };
            TableFileWriter::new(context, &output, source, definition, rules.where_condition())?
                .write(conn, flavor, pace)
                .await?;
            progress.mark_fully_read(index);
            lock.mark_read(source);
        }
    };

    let mut writers = Vec::new();
    for conn in snapshot.conns.iter_mut().take(snapshot.threads) {
        writers.push(write_tables(conn));
    }
    let writing = async {
        try_join_all(writers).await?;
        lock.mark_all_read();
        Ok(())
    };
    Box::pin(guard.run(async { tokio::try_join!(writing, lock.hold()) }))
        .await?
        .ok_or_else(gave_way_error)?;

    guard.close(snapshot.conns).await?;
    let output = output.finish(&started, &at).await?;
    info!(tables = plan.tables.len(), folder = %output.display(), "dump finished");
    Ok(())
}

/// Reads the definitions of all databases and tables to dump. They keep their source names, because routes
/// apply when the dump is loaded. Tables of online schema change tools are dumped like any other.
async fn plan_dump(snapshot: &mut Snapshot, rules: &Rules) -> Result<DumpPlan, Failure> {
    let mut plan = DumpPlan::default();
    let conn = &mut snapshot.conns[0];
    let fingerprints = &snapshot.fingerprints;
    let all = list_tables(conn).await?;
    fingerprints.verify_none_dropped(&all)?;

    for TableSize { name, rows, .. } in all {
        if rules.selects_for_load(&name) {
            let definition = TableDefinition::read(conn, fingerprints, &name).await?;
            // Reject ambiguous routes, as a load does.
            rules.extracted_columns(&name)?;
            plan.databases.read_if_missing(conn, &name.schema, &name.schema).await?;
            plan.tables.push(DumpTable { source: name, definition, rows_estimate: rows });
        }
    }

    if plan.tables.is_empty() {
        let message =
            "there is nothing to dump: no source table matches the block-allow-list and `extra-args`";
        return Err(Failure::new(Code::DumpFailed, message)
            .scope(Scope::Upstream)
            .retry_policy(RetryPolicy::Manual)
            .workaround(
                "Check the patterns in the task's block-allow-list, and in `extra-args` of its `mydumpers`.",
            ));
    }

    // Databases without tables are dumped too.
    let own_name = |schema: &str| {
        let is_migrated = !rules.target_databases(&TableName::schema_only(schema))?.is_empty();
        Ok(if is_migrated { vec![schema.to_owned()] } else { Vec::new() })
    };
    plan.databases.read_remaining(conn, own_name).await?;
    Ok(plan)
}
