#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod cascades;
mod decision;
mod definition;
mod rebuild;
mod surplus;
mod verify;

use dm_table_state::Ledger;
use dm_worker_core::{context::SubtaskContext, tables::read_provenance, verification};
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
