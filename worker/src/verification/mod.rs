//! Tracks which target tables a diff has verified, and which need a diff because of a later event.
//!
//! The rules are in [`Ledger`], which lives in the subtask's status. This layer keeps the ledger on the target.
mod background;
mod store;

use std::time::SystemTime;

use dm_schema::TableName;

pub use self::background::start_reporting;
use self::store::LedgerStore;
pub use crate::status::{ALL_TABLES, Outcome, PendingEvents, TableEvent, TableResult};
use crate::{
    context::SubtaskContext,
    failure::Failure,
    status::{Ledger, SubtaskStatus},
};

/// The name of the guards' finding that rows may be wrong. An equal diff of all tables removes the finding.
pub const DAMAGE_FINDING: &str = "damaged_rows";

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

/// Stores the results of a diff. An equal result clears only the risks up to its serial.
pub async fn record_results(context: &SubtaskContext, results: &[TableResult]) -> Result<(), Failure> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    if !context.status.is_starting_or_syncing() {
        // No stream reports the tables that the source has created or dropped.
        context.status.verification.listing_requests.notify_one();
    }
    update_and_save(context, |ledger| results.iter().for_each(|result| ledger.add_result(result, now_ms)))
        .await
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
    status.verification.update(|ledger| ledger.finish(pending));
    status.verification.save_requests.notify_one();
}

/// Records a risk that has already taken effect. It is visible at once, and is stored in the background.
pub fn add_risk(status: &SubtaskStatus, table: &TableName, reason: &str) {
    status.verification.update(|ledger| ledger.add_risk(table, reason));
    status.verification.save_requests.notify_one();
}

/// Stores whatever the background task has not stored yet.
pub async fn flush(context: &SubtaskContext) -> Result<(), Failure> {
    match context.status.verification.read(Ledger::has_unsaved) {
        true => update_and_save(context, |_| ()).await,
        false => Ok(()),
    }
}

async fn load(context: &SubtaskContext) -> Result<(), Failure> {
    if context.status.verification.read(|ledger| ledger.loaded_epoch == Some(context.epoch)) {
        return Ok(());
    }
    Box::pin(LedgerStore::new(context).load(&context.target_connection)).await
}

async fn update_and_save<T>(
    context: &SubtaskContext,
    update: impl FnOnce(&mut Ledger) -> T,
) -> Result<T, Failure> {
    load(context).await?;
    let result = context.status.verification.update(update);
    Box::pin(LedgerStore::new(context).save(&context.target_connection)).await?;
    Ok(result)
}
