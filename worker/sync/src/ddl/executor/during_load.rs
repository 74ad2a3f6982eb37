//! Skips the DDL statements whose result a load copies, or has copied.
use dm_schema::ddl::DdlStatement;
use dm_target::DdlStep;
use dm_worker_core::{
    added::changed_tables,
    checkpoint::PendingDdl,
    tables::SchemaTracker,
    transaction::{Statement, abbreviate_sql},
};
use dm_worker_db::failure::Failure;
use tracing::info;

use super::DdlExecutor;
use crate::{
    apply_state::ApplyState,
    ddl::{
        plan::{DdlEvent, Plan, ddl_rejection},
        planning::{catalog_changes::CatalogChanges, routing::catalog_changes_of_skipped_event},
    },
    rows::applier::RowApplier,
};

impl<'a> DdlExecutor<'a> {
    /// Skips a statement whose result the load has already copied. The `injected` steps and the rows still apply.
    pub(super) async fn skip_copied_ddl(
        &mut self,
        state: &mut ApplyState<'a>,
        rows: &mut RowApplier<'a>,
        event: DdlEvent<'_>,
        injected: Vec<DdlStep>,
    ) -> Result<(), Failure> {
        let DdlEvent { txn, transaction, statement } = event;
        info!(ddl = %abbreviate_sql(&statement.sql), "skipping DDL: the load has already copied its result");
        // The load has recorded which lookalikes exist after the statement, so the rules return to the catalog's list.
        state.catalog().publish_lookalikes();

        let pending = end_online_changes(state.catalog(), event);
        if pending.online.is_none() && injected.is_empty() {
            return rows.apply_rows(state, txn, transaction).await;
        }

        let rows = if event.has_rows() { Some(rows) } else { None };
        self.execute_plan(state, Plan::new(injected, pending), txn, transaction, rows).await
    }

    /// Skips a statement whose tables a load is going to create again. The stored definitions still follow it.
    pub(super) async fn skip_detached_ddl(
        &mut self,
        state: &mut ApplyState<'a>,
        rows: &mut RowApplier<'a>,
        event: DdlEvent<'_>,
        injected: Vec<DdlStep>,
    ) -> Result<(), Failure> {
        let DdlEvent { txn, transaction, statement } = event;
        info!(ddl = %abbreviate_sql(&statement.sql), "skipping DDL: its tables are going to be created again");
        state.wait_for_concurrent_ddl().await?;

        let pending = catalog_changes_of_skipped_event(transaction, state.catalog(), txn, |_| false);
        let other_rows = if event.has_rows() && statement.is_truncate() { Some(rows) } else { None };
        self.execute_plan(state, Plan::new(injected, pending), txn, transaction, other_rows).await
    }
}

/// Returns whether a load is going to create all tables of a statement again. Fails if that holds only for some, so that
/// the others are rebuilt too.
pub(super) fn is_detached(
    rows: &RowApplier<'_>,
    catalog: &SchemaTracker,
    statement: &Statement,
) -> Result<bool, Failure> {
    let Some(load) = rows.load else { return Ok(false) };
    let tables = changed_tables(&catalog.rules, &statement.statements);
    match tables.iter().find(|table| load.is_detached(table)) {
        None => Ok(false),
        Some(_) if tables.iter().all(|table| load.is_detached(table)) => Ok(true),
        Some(table) => Err(ddl_rejection(&format!(
            "the statement involves {table}, which is being rebuilt, and other tables"
        ))),
    }
}

/// Returns the catalog changes that end the online schema changes whose shadow tables the event names.
fn end_online_changes(catalog: &SchemaTracker, event: DdlEvent<'_>) -> PendingDdl {
    let mut effects = CatalogChanges::new(catalog);
    for shadow in event.statement.statements.iter().filter_map(DdlStatement::subject) {
        effects.forget_online_change(shadow);
    }
    effects.into_pending(event.txn)
}
