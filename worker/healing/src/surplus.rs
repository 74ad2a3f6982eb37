//! Finds rows of other clients in a target table whose definition no longer matches its source's.
//!
//! No diff can compare such a table. But its rows, plus the unapplied inserts, minus the unapplied deletes and
//! their cascades, must not outnumber the source's rows.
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
    tables::TableRegistry,
    target_server::TargetCatalog,
    transaction::{BinlogRange, SpooledEvent},
};
use dm_worker_db::{
    catalog::count_rows, connection::QueryTimeout, failure::Failure, source::corrupt_event_failure,
};
use dm_worker_scan::{connect_to_same_server, read_binlog_end, wait_for_commits};
use dm_worker_sync::removes_rows;

use super::cascades::PendingCascades;

/// The count stops here, because replication waits for it, and the source's table cannot be altered meanwhile.
const MAX_COUNTED_ROWS: u64 = 1_000_000;
const COUNT_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(60));

/// The result of a count.
pub(crate) enum Surplus {
    /// The target certainly has this many rows beyond those of the source.
    Rows(u64),
    /// An unapplied DDL statement removes rows of the table without logging them.
    Replaced,
    /// The table is too large, or the effect of the unapplied changes on it is unknown.
    Unknown,
}

/// Counts the rows that `target` has beyond those of `source`.
pub(crate) async fn count_surplus_rows(
    context: &SubtaskContext,
    registry: &mut TableRegistry,
    executed: &ExecutedSet,
    source: &TableName,
    target: &TableName,
) -> Result<Surplus, Failure> {
    let on_target = count_target_rows(context, target).await?;
    if on_target == 0 {
        return Ok(Surplus::Rows(0));
    }
    if on_target == MAX_COUNTED_ROWS {
        return Ok(Surplus::Unknown);
    }
    let start = match executed.resume_point() {
        ResumePoint::Gtid(set) => StartAt::Gtid(set),
        ResumePoint::Position(Some(at)) => StartAt::at_or_before(at),
        ResumePoint::Position(None) => return Ok(Surplus::Unknown),
    };

    // The source's count includes at least the transactions up to `visible`.
    let mut conn = connect_to_same_server(context, "autocommit = 1").await?;
    let visible =
        wait_for_commits(&mut conn, &context.identity, |at, end| BinlogRange::of_subtask(context, at, end))
            .await?;
    let counting = count_rows(&mut conn, source, MAX_COUNTED_ROWS);
    let on_source = COUNT_TIMEOUT.query(&format!("cannot count the rows of {source}"), counting).await?;
    if on_source == MAX_COUNTED_ROWS {
        return Ok(Surplus::Unknown);
    }

    // Add up what the transactions that the target still lacks do to the table.
    let mut cascades = PendingCascades::new(registry, target).await?;
    let mut range = BinlogRange::of_subtask(context, start, read_binlog_end(&mut conn).await?).await?;
    let mut inserted = 0;
    let mut deleted = 0;
    while let Some(transaction) = range.next_transaction().await? {
        if executed.contains(&transaction.txn_id(executed)?) {
            continue;
        }

        let mut parts = transaction.ddl.iter().flat_map(|ddl| &ddl.statements);
        if parts.any(|part| replaces_rows(part, source)) {
            return Ok(Surplus::Replaced);
        }
        if transaction.has_deferred_failure() {
            return Ok(Surplus::Unknown);
        }

        // An insert counts only if `on_source` certainly includes it, whereas every delete counts. An uncertain
        // transaction can thus only lower the surplus.
        let is_counted =
            transaction.xa.is_none() && visible.as_ref().is_some_and(|visible| transaction.end <= *visible);
        let mut events = transaction.events.read()?;
        while let Some(event) = events.next_event()? {
            let SpooledEvent::Rows(rows) = event else { continue };
            let table = TableName::new(rows.table.schema_lossy(), rows.table.table_lossy());
            let rows = rows.decode().map_err(|error| corrupt_event_failure(transaction.end.text(), error))?;
            if let Some(written) = registry.tracker.rules.target_of(&table)? {
                cascades.observe(registry, &table, &written, &rows, is_counted).await?;
            }
            match rows.kind {
                RowsKind::Delete if table == *source => deleted += rows.count(),
                RowsKind::Write if table == *source && is_counted => inserted += rows.count(),
                _ => {}
            }
        }
    }

    let surplus = (on_target + inserted).saturating_sub(on_source + deleted);
    if surplus == 0 {
        return Ok(Surplus::Rows(0));
    }

    let cascaded = cascades.count_removed_rows(context).await?;
    Ok(cascaded.map_or(Surplus::Unknown, |rows| Surplus::Rows(surplus.saturating_sub(rows))))
}

/// Counts the rows of a target table, up to [`MAX_COUNTED_ROWS`].
pub(crate) async fn count_target_rows(context: &SubtaskContext, table: &TableName) -> Result<u64, Failure> {
    TargetCatalog::new(context).count_rows(table, MAX_COUNTED_ROWS).await
}

/// Returns whether a statement can leave fewer rows under the name `table`.
fn replaces_rows(part: &DdlStatement, table: &TableName) -> bool {
    let is_named = |name: &TableName| name == table || (name.is_schema() && name.schema == table.schema);
    let removes = matches!(part.kind, DdlKind::DropTable | DdlKind::DropDatabase | DdlKind::TruncateTable);
    let is_affected = objects_changed_by(part).into_iter().any(is_named);
    is_affected && (removes || removes_rows(part) || part.new_name.is_some() || part.is_create_or_replace())
}
