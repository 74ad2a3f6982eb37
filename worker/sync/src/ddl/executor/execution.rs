//! Records the intent of a plan, and sends its steps to the target.
use dm_schema::TableName;
use dm_target::{ConcurrentDdl, DdlStep, TxnId};
use dm_worker_core::{
    checkpoint::PendingDdl,
    tables::{RunningDdl, SchemaTracker, table_number},
    target_server::OnlineLog,
    transaction::{OpenDdl, Transaction},
    verification::TableEvent,
};
use dm_worker_db::failure::Failure;

use super::{DdlExecutor, plan_building::tables_existing_after};
use crate::{
    apply_state::ApplyState,
    ddl::{
        concurrency::{allows_writes, keeps_foreign_keys},
        cross_source_guard::check_other_sources,
        plan::Plan,
        table_events::table_events,
    },
    pending_operators::is_operator_step,
    rows::applier::is_ddl_ordering_disabled,
    target::{SyncTarget, with_detail},
};

impl<'a> DdlExecutor<'a> {
    /// Waits for the earlier rows of the `affected` target tables, records the intent, and starts the plan without
    /// waiting for it. [`ApplyState::poll_concurrent_ddl`] finishes it.
    pub(super) async fn start_concurrent_ddl(
        &mut self,
        state: &mut ApplyState<'a>,
        plan: Plan,
        affected: Vec<TableName>,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        let target = state.target();
        let mut tables: Vec<u64> = affected.iter().map(table_number).collect();
        if !is_ddl_ordering_disabled() {
            target.drain_tables(&tables).await?;
        }

        state.online_log = OnlineLog::default();
        if allows_writes(self.context, state.catalog(), &plan, transaction) {
            state.online_log = OnlineLog::read(self.context).await?;
            // Without any listed table, no row waits for the statement.
            tables.clear();
        }

        state.tables_mut().begin_ddl(RunningDdl {
            targets: affected,
            pending: plan.pending.clone(),
            keeps_foreign_keys: plan.steps.iter().all(|step| keeps_foreign_keys(&step.sql)),
        });
        self.checkpoint.positions.mark_hole(txn);
        self.record_intent(state, &plan).await?;

        let sql = plan.joined_sql();
        self.context.status.sync.set_blocking_ddl(&sql);
        self.recent.begin_ddl(OpenDdl {
            txn: txn.clone(),
            sql,
            location: transaction.location(),
            start: transaction.position().clone(),
            transaction_start: transaction.start.clone(),
        });
        self.context.status.sync.record_concurrent_ddl(txn);

        let start = transaction.start.clone();
        target
            .start_concurrent_ddl(ConcurrentDdl { txn: txn.clone(), start, tables, steps: plan.steps })
            .await
    }

    /// Stores a plan's effects on the definitions and on the verified tables. Fails if the plan would remove rows
    /// of another source. The plan's steps must run next.
    pub(super) async fn record_intent(
        &mut self,
        state: &mut ApplyState<'a>,
        plan: &Plan,
    ) -> Result<(), Failure> {
        // Other sources must see the checkpoint before their own are read. Without them, the checkpoint comes last, and
        // shares its commit with the intent of the first step.
        let has_operator_step = plan.steps.iter().any(|step| is_operator_step(step.ordinal));
        let shares_commit = state.may_share_ddl_commits() && !has_operator_step;
        if !shares_commit {
            state.record_ddl_intent(&plan.pending).await?;
            check_other_sources(self.context, state, &mut self.runner, &plan.pending).await?;
        }

        let mut events = self.runner.run(state, |facts| table_events(facts, plan)).await?;
        if !plan.suspicions.is_empty() {
            events.retain(|event| !matches!(event, TableEvent::Risk(..)));
            events.extend_from_slice(&plan.suspicions);
        }

        state.tables_mut().servers.target.stop_reuse();
        state.begin_alteration(&plan.steps).await?;
        state.begin_table_events(&events).await?;

        if shares_commit {
            state.stage_pending_definitions(&plan.pending).await;
            self.checkpoint.write_before(plan.steps.first()).await?;
        }
        Ok(())
    }
}

/// Executes steps in order while the stream waits.
pub(super) async fn execute_steps(target: SyncTarget<'_>, steps: Vec<DdlStep>) -> Result<(), Failure> {
    for step in steps {
        let sql = String::from_utf8_lossy(&step.sql).into_owned();
        target.execute_ddl(step).await.map_err(|f| with_detail(f, &format!("execute SQL: [{sql}]")))?;
    }
    Ok(())
}

/// Adds the tables of a DDL statement that have no stored definition to the catalog's table list. The task's other
/// sources would otherwise not know of these tables until their first rows arrive.
pub(super) fn list_untracked_tables(
    catalog: &mut SchemaTracker,
    pending: &PendingDdl,
    transaction: &Transaction,
) {
    for name in transaction.ddl.iter().flat_map(tables_existing_after) {
        let known = catalog.get(&name).is_some() || pending.after.iter().any(|t| t.name() == name);
        if !known && catalog.may_be_shared(&name) {
            catalog.listed.add(name);
        }
    }
}
