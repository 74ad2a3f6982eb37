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
mod cascades;
mod decision;
mod definition;
mod rebuild;
mod surplus;
mod verify;

use dm_table_state::Ledger;
use dm_worker_core::{context::SubtaskContext, tables::provenance::read_provenance, verification};
use dm_worker_db::failure::Failure;

pub use self::{
    rebuild::{confirm_rejected_statement, rebuild_tables, tables_to_rebuild},
    verify::verify_suspected_tables,
};

/// Reads what the ledger and the meta schema know about the target tables. The caller has just taken over the target.
pub async fn prepare(context: &SubtaskContext) -> Result<(), Failure> {
    verification::current_serial(context).await?;
    context.status.verification.update(Ledger::interrupt_alterations);
    read_provenance(context).await
}
