//! The path of a DDL event from the binlog to the target. [`DdlExecutor::plan_and_execute`] has steps 1 to 3, and
//! [`DdlExecutor::execute_plan`] has steps 4 to 7. The submodules hold the details of the steps.
mod during_load;
mod execution;
mod plan_building;
mod swap_preparation;

use dm_target::{DdlRecord, DdlStep, TxnId};
use dm_worker_core::{
    checkpoint::PendingDdl,
    context::SubtaskContext,
    metrics::SubtaskSyncMetrics,
    transaction::{RecentTransactions, Transaction},
    verification,
};
use dm_worker_db::failure::Failure;
use dm_worker_objects::release_names;
use tracing::info;

use self::{
    during_load::is_detached,
    execution::{execute_steps, list_untracked_tables},
};
use super::{
    adapt::rewrite::rewrite_for_target,
    concurrency::{affected_tables, is_excluded, tables_outdated_by_creation},
    kept_rows::row_removals,
    normalise::view_renames::skip_view_renames,
    plan::{DdlEvent, Plan, set_event_position},
    planning::online::swap::Swap,
    rule_runner::RuleRunner,
    shards::coordinator::{Coordination, ShardCoordinator},
};
use crate::{
    apply_state::ApplyState,
    checkpoint::writer::CheckpointWriter,
    pending_operators::{PendingOperators, is_operator_step},
    rows::applier::RowApplier,
};

/// Plans the DDL events of one attempt and executes them on the target.
pub(crate) struct DdlExecutor<'a> {
    context: &'a SubtaskContext,
    metrics: &'a SubtaskSyncMetrics,
    checkpoint: &'a CheckpointWriter<'a>,
    recent: &'a RecentTransactions,
    runner: RuleRunner<'a>,
    /// The steps that an earlier attempt executed for transactions that are not in the executed set yet.
    executed_steps: Vec<DdlRecord>,
    /// Whether a rename has caused the history of the tables to be read. A task that does not heal needs it only then.
    has_read_provenance: bool,
}

impl<'a> DdlExecutor<'a> {
    pub(crate) fn new(
        context: &'a SubtaskContext,
        metrics: &'a SubtaskSyncMetrics,
        checkpoint: &'a CheckpointWriter<'a>,
        recent: &'a RecentTransactions,
        executed_steps: Vec<DdlRecord>,
    ) -> Self {
        Self {
            context,
            metrics,
            checkpoint,
            recent,
            runner: RuleRunner::new(context),
            executed_steps,
            has_read_provenance: false,
        }
    }

    /// Applies a parsed DDL event, and any row events of its transaction, to the target. The `injected` steps
    /// of a binlog operator run first.
    ///
    /// The DDL may still be running on return; see [`Self::execute_plan`]. If the subtask stops while the
    /// statement waits for other shards, returns `Ok` without applying it.
    pub(crate) async fn apply_ddl(
        &mut self,
        state: &mut ApplyState<'a>,
        rows: &mut RowApplier<'a>,
        operators: &mut PendingOperators<'a>,
        event: DdlEvent<'_>,
        injected: Vec<DdlStep>,
    ) -> Result<(), Failure> {
        Box::pin(self.plan_and_execute(state, rows, operators, event, injected)).await?;
        // A statement without any effect has sent no request that could carry the record of the previous statement.
        state.target().record_postponed_ddl().await
    }

    async fn plan_and_execute(
        &mut self,
        state: &mut ApplyState<'a>,
        rows: &mut RowApplier<'a>,
        operators: &mut PendingOperators<'a>,
        event: DdlEvent<'_>,
        mut injected: Vec<DdlStep>,
    ) -> Result<(), Failure> {
        let DdlEvent { txn, transaction, statement } = event;
        verification::refresh_table_list(&self.context.status, &state.catalog().rules, &statement.statements);
        if rows.safe_mode().load_includes_ddl(statement, transaction, &state.catalog().rules)? {
            return self.skip_copied_ddl(state, rows, event, injected).await;
        }
        // A detached table is checked too, because it is going to be copied under its new names.
        Box::pin(self.check_table_rules(state, event)).await?;
        if is_detached(rows, state.catalog(), statement)? {
            return self.skip_detached_ddl(state, rows, event, injected).await;
        }

        // 1. Plan. A statement is planned against the definitions that the previous statement has left.
        if !is_excluded(&state.catalog().rules, statement)? {
            state.wait_for_previous_ddl().await?;
        }
        let statement = &self.runner.run(state, |facts| skip_view_renames(facts, statement)).await?;
        let event = DdlEvent { statement, ..event };

        self.report_stored_objects(state.catalog(), statement);
        let names_lock = release_names(self.context, &state.catalog().rules, statement).await?;
        let removals = row_removals(state.catalog(), &statement.statements)?;
        let heals = injected.is_empty() && self.prepare_healing(state.catalog(), statement).await?;

        // Only other shards, earlier DDL and the preparation of a swap change the target before the statement runs.
        // Without them, the rules can reuse the target's definitions instead of reading them again.
        let is_alone = state.catalog().others.is_empty()
            && !state.catalog().merges_shards
            && !state.has_concurrent_ddl();
        let reused_definitions =
            if is_alone { Some(state.tables_mut().servers.target.reuse_definitions()) } else { None };
        let mut plan = self.plan(state, event, heals).await?;

        // 2. Coordinate with the other shards of a merged table.
        let mut coordinator = self.shard_coordinator(state, operators);
        let coordination = coordinator.coordinate_shard_ddl(&mut plan, event, &mut injected).await?;
        if coordination == Coordination::Interrupted {
            return Ok(());
        }
        injected.extend(plan.steps.extract_if(.., |step| is_operator_step(step.ordinal)));

        // A table that keeps rows because their removal is not executed must be protected from repairs.
        let kept: Vec<_> =
            removals.into_iter().filter_map(|removal| removal.unless_executed(&plan.steps)).collect();
        if !kept.is_empty() {
            verification::begin_events(self.context, &kept).await?;
        }

        if let Some(swap) = Swap::from_plan(state.catalog(), &plan, event) {
            drop(reused_definitions);
            Box::pin(self.prepare_swap(state, swap, &mut plan, event)).await?;
        }

        // 3. Adapt the steps to the target. A plan without steps still has to be recorded if it changes the source's
        // definitions, as a filtered ALTER TABLE or the rename of a shard does.
        let PendingDdl { gone, after, charsets, .. } = &plan.pending;
        if !plan.steps.is_empty() || !injected.is_empty() || plan.updates_online_change {
            let steps = self
                .runner
                .run(state, |facts| rewrite_for_target(facts, plan.steps.clone(), statement))
                .await?;
            plan.steps = injected.into_iter().chain(steps).collect();
        } else if gone.is_empty() && after.is_empty() && charsets.is_empty() {
            rows.apply_rows(state, txn, transaction).await?;
            // An excluded statement has not waited for the concurrent DDL statement. A report to the masters would end
            // that statement's turn, so none is sent while it runs.
            return if state.has_concurrent_ddl() { Ok(()) } else { state.publish_shards(None) };
        }

        let rows = if event.has_rows() { Some(rows) } else { None };
        self.execute_plan(state, plan, txn, transaction, rows).await?;
        if names_lock.is_some() {
            state.wait_for_concurrent_ddl().await?;
        }
        Ok(())
    }

    /// Executes a plan on the target, then applies the transaction's row events if `rows` is given. The transaction
    /// enters the executed set with those rows, or else with the last step.
    ///
    /// A plan that affects only some tables is started and left running, so that only their rows wait for it. Any other
    /// plan blocks the stream.
    pub(crate) async fn execute_plan(
        &mut self,
        state: &mut ApplyState<'a>,
        mut plan: Plan,
        txn: &TxnId,
        transaction: &Transaction,
        rows: Option<&mut RowApplier<'a>>,
    ) -> Result<(), Failure> {
        let target = state.target();

        // 4. Remove the steps whose result the target already has.
        state.wait_for_concurrent_ddl().await?;
        state.flush().await?;
        set_event_position(&mut plan.pending, transaction);
        let mut plan = self.remaining_plan(state, plan, txn).await?;
        if let Some(step) = plan.steps.last_mut() {
            step.last = rows.is_none();
        }

        for step in &plan.steps {
            let sql = String::from_utf8_lossy(&step.sql);
            info!(ddl = %sql, "executing DDL on the target");
        }

        // A concurrent plan takes steps 5 and 6 in `start_concurrent_ddl`, and step 7 in `poll_concurrent_ddl`.
        if rows.is_none()
            && let Some(tables) = affected_tables(state.tables_mut(), &plan).await?
        {
            return self.start_concurrent_ddl(state, plan, tables, txn, transaction).await;
        }
        let outdated = tables_outdated_by_creation(state.tables_mut(), &plan).await?;

        // 5. Record the intent.
        target.drain().await?;
        list_untracked_tables(&mut state.tables_mut().tracker, &plan.pending, transaction);
        state.stage_changed_table_list().await;
        self.record_intent(state, &plan).await?;

        // 6. Execute.
        self.context.status.sync.set_blocking_ddl(&plan.joined_sql());
        execute_steps(target, plan.steps).await?;
        self.context.status.sync.clear_blocking_ddl();

        // 7. Finish.
        if rows.is_none() && !target.executed().contains(txn) {
            // No step was left that could add the transaction to the executed set.
            target.skip_transaction(txn).await?;
        }
        match outdated {
            Some(targets) => state.tables_mut().apply_ddl_to_tables(&targets, plan.pending),
            None => state.tables_mut().apply_ddl(plan.pending),
        }
        if let Some(rows) = rows {
            rows.apply_rows(state, txn, transaction).await?;
            state.drain().await?;
        }
        state.finish_ddl().await
    }

    /// Returns the coordinator for one statement that may alter a merged table.
    pub(crate) fn shard_coordinator<'s>(
        &'s mut self,
        state: &'s mut ApplyState<'a>,
        operators: &'s PendingOperators<'a>,
    ) -> ShardCoordinator<'s, 'a> {
        ShardCoordinator::new(self.context, state, &mut self.runner, operators)
    }
}
