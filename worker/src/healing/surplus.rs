//! Finds rows of other clients in a target table whose definition no longer matches its source's.
//!
//! No diff can compare such a table. But its rows, plus the unapplied inserts, minus the unapplied deletes, must not
//! outnumber the source's rows.
use std::time::Duration;

use dm_binlog::RowsKind;
use dm_replication::StartAt;
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_target::{ExecutedSet, ResumePoint};
use dm_worker_core::{
    added::objects_changed_by,
    context::SubtaskContext,
    scan::{connect_to_same_server, read_binlog_end, wait_for_commits},
    target_server::TargetCatalog,
    transaction::{binlog_range::BinlogRange, spool::SpooledEvent},
};
use dm_worker_db::{
    catalog::count_rows, connection::QueryTimeout, failure::Failure, source::corrupt_event_failure,
};
use dm_worker_sync::removes_rows;

/// Replication waits for the count, and the source's table cannot be altered meanwhile.
const MAX_COUNTED_ROWS: u64 = 1_000_000;
const COUNT_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(60));

/// Returns how many rows `target` certainly has beyond those of `source`. The result is `None` if the table is large, or if
/// the source may have removed those rows without logging them. Deletes in an ancestor cascade into the table.
pub async fn count_surplus_rows(
    context: &SubtaskContext,
    executed: &ExecutedSet,
    (source, target): (&TableName, &TableName),
    is_ancestor: impl Fn(&TableName) -> bool,
) -> Result<Option<u64>, Failure> {
    let on_target = count_target_rows(context, target).await?;
    let start = match executed.resume_point() {
        _ if on_target == 0 => return Ok(Some(0)),
        _ if on_target == MAX_COUNTED_ROWS => return Ok(None),
        ResumePoint::Gtid(set) => StartAt::Gtid(set),
        ResumePoint::Position(Some(at)) => StartAt::at_or_before(at),
        ResumePoint::Position(None) => return Ok(None),
    };
    let mut conn = connect_to_same_server(context, "autocommit = 1").await?;
    let visible =
        wait_for_commits(&mut conn, &context.identity, |at, end| BinlogRange::of_subtask(context, at, end))
            .await?;
    let counting = count_rows(&mut conn, source, MAX_COUNTED_ROWS);
    let on_source = COUNT_TIMEOUT.query(&format!("cannot count the rows of {source}"), counting).await?;
    if on_source == MAX_COUNTED_ROWS {
        return Ok(None);
    }

    let mut range = BinlogRange::of_subtask(context, start, read_binlog_end(&mut conn).await?).await?;
    let mut inserted = 0;
    let mut deleted = 0;
    let mut may_cascade = false;
    while let Some(transaction) = range.next_transaction().await? {
        if executed.contains(&transaction.txn_id(executed)?) {
            continue;
        }
        let mut parts = transaction.ddl.iter().flat_map(|ddl| &ddl.statements);
        if transaction.has_deferred_failure() || parts.any(|part| replaces_rows(part, source)) {
            return Ok(None);
        }
        let is_counted =
            transaction.xa.is_none() && visible.as_ref().is_some_and(|visible| transaction.end <= *visible);
        let mut events = transaction.events.read()?;
        while let Some(event) = events.next_event()? {
            let SpooledEvent::Rows(rows) = event else { continue };
            let table = TableName::new(rows.table.schema_lossy(), rows.table.table_lossy());
            let rows = rows.decode().map_err(|error| corrupt_event_failure(transaction.end.text(), error))?;
            may_cascade |= rows.kind == RowsKind::Delete && is_ancestor(&table);
            match rows.kind {
                RowsKind::Delete if table == *source => deleted += rows.count(),
                RowsKind::Write if table == *source && is_counted => inserted += rows.count(),
                _ => {}
            }
        }
    }
    let surplus = (on_target + inserted).saturating_sub(on_source + deleted);
    Ok((surplus == 0 || !may_cascade).then_some(surplus))
}

/// Counts the rows of a target table, up to [`MAX_COUNTED_ROWS`].
pub async fn count_target_rows(context: &SubtaskContext, table: &TableName) -> Result<u64, Failure> {
    TargetCatalog::new(context).count_rows(table, MAX_COUNTED_ROWS).await
}

/// Returns whether a statement can leave fewer rows under the name `table`.
fn replaces_rows(part: &DdlStatement, table: &TableName) -> bool {
    let is_named = |name: &TableName| name == table || (name.is_schema() && name.schema == table.schema);
    let removes = matches!(part.kind, DdlKind::DropTable | DdlKind::DropDatabase | DdlKind::TruncateTable);
    objects_changed_by(part).into_iter().any(is_named)
        && (removes || removes_rows(part) || part.new_name.is_some() || part.is_create_or_replace())
}
