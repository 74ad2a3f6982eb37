//! `auto-repair`: verifies the tables that an event may have made differ, and makes them equal again
//! (docs/internals/decisions/032-healing.md).
//!
//! | module | job |
//! |---|---|
//! | `verify` | works through the ledger's suspicions while the sync unit runs, and repairs rows |
//! | `decision` | chooses the response to a difference or a failure |
//! | `definition` | compares a target table with the table that the load would create |
//! | `rebuild` | checks that tables may be dropped, and passes them to the load |
//! | `surplus` | finds rows of other clients in a table that can no longer be compared |
mod decision;
mod definition;
mod rebuild;
mod surplus;
mod verify;

use dm_worker_core::{context::SubtaskContext, verification};
use dm_worker_db::failure::Failure;
use dm_worker_load::read_target_history;

pub use self::{
    rebuild::{rebuild_tables, tables_to_rebuild},
    verify::verify_suspected_tables,
};

/// A point at which a test can pause the healing.
async fn hold(_point: &str) {
    #[cfg(feature = "test-switches")]
    dm_worker_core::test_switches::hold(_point).await;
}

/// Reads which tables the task must not heal. The caller has taken over the target.
pub async fn read_exclusions(context: &SubtaskContext) -> Result<(), Failure> {
    verification::current_serial(context).await?;
    let history = read_target_history(context).await?;
    *context.status.verification.history.lock() = history;
    Ok(())
}
