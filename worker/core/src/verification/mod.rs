//! Tracks which target tables a diff has verified, and which need a diff because of a later event.
//!
//! The rules are in [`Ledger`]. This layer keeps the ledger on the target.
mod missed_rows;
mod reporting;
mod store;

use std::time::{Duration, SystemTime};

use dm_proto::diff::selects_table;
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};
pub use dm_table_state::{
    ALL_TABLES, Outcome, Ownership, PendingEvents, RowEffect, Suspicion, TableEvent, TableResult,
};
use dm_table_state::{Ledger, Obstacle, TableFacts, TableRecord};
use dm_worker_db::{connection::QueryTimeout, failure::Failure};
use tracing::warn;

pub(crate) use self::missed_rows::miss_observer;
pub use self::reporting::start_reporting;
use self::store::LedgerStore;
use crate::{context::SubtaskContext, rules::Rules, status::SubtaskStatus};

/// The name of the guards' finding that rows may be wrong. An equal diff of all tables removes the finding.
pub(crate) const DAMAGE_FINDING: &str = "damaged_rows";
/// The reason of the risk to all tables that accompanies [`DAMAGE_FINDING`].
pub(crate) const DAMAGE_REASON: &str =
    "a trigger, an event, a lost cascade or an unlogged change may have affected it";
/// A stopping unit waits at most this long for its risks to be stored.
const FLUSH_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(2));

/// Returns the serial of the latest event. The serial is stored first, so that no other worker can give it to a
/// later event.
pub async fn current_serial(context: &SubtaskContext) -> Result<u64, Failure> {
    load(context).await?;
    let state = &context.status.verification;
    let (serial, stored) = state.read(|ledger| (ledger.serial(), ledger.stored_serial()));
    if stored != Some(serial) {
        update_and_save(context, Ledger::start_using).await?;
    }
    Ok(serial)
}

/// Returns the reason if `table` was put at risk after `serial`, or has received the rows of another table.
pub async fn risk_since(
    context: &SubtaskContext,
    table: &TableName,
    serial: u64,
) -> Result<Option<String>, Failure> {
    load(context).await?;
    Ok(context.status.verification.read(|ledger| ledger.risk_since(table, serial).map(str::to_owned)))
}

/// Returns why `table` keeps rows that any of the task's sources has removed, if it does. A repair must not delete
/// the extra rows of such a table. The reason is stored before its statement enters the executed set.
pub async fn kept_rows_reason(
    context: &SubtaskContext,
    table: &TableName,
) -> Result<Option<String>, Failure> {
    Ok(stored_records(context, table).await?.into_iter().find_map(|record| record.kept_rows))
}

/// Marks `table` as the only copy of deleted rows. The mark is stored before the DELETE enters the executed set.
pub async fn record_ignored_delete(context: &SubtaskContext, table: &TableName) -> Result<(), Failure> {
    load(context).await?;
    let is_marked = |ledger: &Ledger| ledger.record(table).is_some_and(TableRecord::has_ignored_deletes);
    if context.status.verification.read(is_marked) {
        return Ok(());
    }
    update_and_save(context, |ledger| ledger.record_ignored_delete(table)).await
}

/// Returns the obstacles that the target has stored for the rows of `table`. Unlike the ledger, this needs no takeover.
pub async fn stored_row_obstacles(
    context: &SubtaskContext,
    table: &TableName,
) -> Result<Vec<Obstacle>, Failure> {
    Ok(stored_records(context, table).await?.iter().filter_map(TableRecord::row_obstacle).collect())
}

/// Returns the records that the task's sources have stored for `table`.
pub async fn stored_records(
    context: &SubtaskContext,
    table: &TableName,
) -> Result<Vec<TableRecord>, Failure> {
    let others = context.other_subtasks.iter().map(|other| other.source_id.as_str());
    let sources: Vec<&str> = others.chain([context.source_id.as_str()]).collect();
    Box::pin(LedgerStore::new(context).read_records(&context.target_connection, &sources, table)).await
}

/// Returns the event for a table whose rows are in doubt. If the task may heal the table, the event marks it as
/// suspect, so that it is verified. Otherwise the event puts the table at risk.
pub fn doubt_event(facts: &TableFacts, reason: &str) -> TableEvent {
    let table = facts.table().clone();
    if facts.may_heal() {
        TableEvent::Suspect(table, Suspicion::of_rows(reason, RowEffect::Keys))
    } else {
        TableEvent::Risk(table, reason.to_owned())
    }
}

/// Stores the results of a diff. An equal result clears only the risks up to its serial.
pub async fn record_results(context: &SubtaskContext, results: &[TableResult]) -> Result<(), Failure> {
    if !context.status.is_starting_or_syncing() {
        // No stream reports the tables that the source has created or dropped, so the list is read again.
        request_table_list(&context.status);
    }

    let add_results = |ledger: &mut Ledger| {
        for result in results {
            ledger.add_result(result);
        }
    };
    update_and_save(context, add_results).await
}

/// Accepts the known differences of the target tables that `entries` select, or of all tables if there are no entries.
/// Returns their names as `database.table`.
pub async fn acknowledge(context: &SubtaskContext, entries: &[String]) -> Result<Vec<String>, Failure> {
    let names = update_and_save(context, |ledger| {
        let mut names = Vec::new();
        for table in ledger.tables.clone().unwrap_or_default() {
            let is_selected = entries.is_empty() || selects_table(entries, &table.schema, &table.table);
            if is_selected && ledger.acknowledge(&table) {
                names.push(format!("{}.{}", table.schema, table.table));
            }
        }
        names
    })
    .await?;

    context.status.notify_change();
    Ok(names)
}

/// Returns the current Unix time in milliseconds.
pub fn unix_time_ms() -> u64 {
    u64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// Returns a scalar SQL expression for the stored serial. From this call on, the serial advances before a
/// transaction is skipped and before DDL removes rows.
pub async fn serial_sql(context: &SubtaskContext) -> Result<String, Failure> {
    current_serial(context).await?;
    Ok(LedgerStore::new(context).serial_sql())
}

/// Stores events before they take effect on the target. Pass the result to [`finish_events`] afterwards.
pub async fn begin_events(context: &SubtaskContext, events: &[TableEvent]) -> Result<PendingEvents, Failure> {
    update_and_save(context, |ledger| ledger.begin(events)).await
}

/// Records that the events have taken effect. The result is stored in the background.
pub fn finish_events(status: &SubtaskStatus, pending: PendingEvents) {
    update(status, |ledger| ledger.finish(pending));
}

/// Records a risk that has already taken effect. It is visible at once, and is stored in the background.
pub fn add_risk(status: &SubtaskStatus, table: &TableName, reason: &str) {
    update(status, |ledger| ledger.add_risk(table, reason));
}

/// Changes the ledger. The change is visible at once, and is stored in the background.
pub fn update<T>(status: &SubtaskStatus, change: impl FnOnce(&mut Ledger) -> T) -> T {
    let result = status.verification.update(change);
    status.verification.save_requests.notify_one();
    result
}

/// Requests a new list of the source's tables if a statement may have created, dropped or renamed a migrated table.
pub fn refresh_table_list(status: &SubtaskStatus, rules: &Rules, statements: &[DdlStatement]) {
    let changes_list = |part: &DdlStatement| match part.kind {
        DdlKind::AlterTable => part.tables.len() > 1,
        DdlKind::CreateIndex | DdlKind::DropIndex | DdlKind::TruncateTable => false,
        _ => true,
    };

    let mut named = statements.iter().filter(|part| changes_list(part)).flat_map(|part| &part.tables);
    if named.any(|name| rules.migrates(name)) {
        request_table_list(status);
    }
}

/// Requests that the background task lists the migrated tables again.
pub fn request_table_list(status: &SubtaskStatus) {
    status.verification.listing_requests.notify_one();
}

/// Stores the unsaved risks at once. After a failure, which is logged, the background task keeps trying.
pub async fn flush(context: &SubtaskContext) {
    if context.status.verification.read(Ledger::has_unsaved)
        && let Err(failure) =
            FLUSH_TIMEOUT.run("the target does not respond", update_and_save(context, |_| ())).await
    {
        warn!(%failure, "cannot store which tables need a diff");
    }
}

/// Reads the ledger from the target, unless it has been read in this epoch.
pub(crate) async fn load(context: &SubtaskContext) -> Result<(), Failure> {
    if context.status.verification.read(|ledger| ledger.loaded_epoch == Some(context.epoch)) {
        return Ok(());
    }
    Box::pin(LedgerStore::new(context).load(&context.target_connection)).await
}

/// Changes the ledger, and stores it.
pub async fn update_and_save<T>(
    context: &SubtaskContext,
    update: impl FnOnce(&mut Ledger) -> T,
) -> Result<T, Failure> {
    load(context).await?;
    let result = context.status.verification.update(update);
    Box::pin(LedgerStore::new(context).save(&context.target_connection)).await?;
    Ok(result)
}
