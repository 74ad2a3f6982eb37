//! The path of a DDL event from the binlog to the target. Read it from [`DdlExecutor::apply_ddl`] downwards.
use dm_proto::config::ObjectGroup;
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement, StoredObject},
};
use dm_table_state::Consent;
use dm_target::{ConcurrentDdl, DdlRecord, DdlStep, TxnId};
use dm_worker_core::{
    added::{changed_tables, objects_changed_by},
    checkpoint::stored::PendingDdl,
    context::SubtaskContext,
    metrics::SubtaskSyncMetrics,
    tables::{names::table_number, provenance::read_provenance, schema_tracker::SchemaTracker},
    target_server::OnlineLog,
    transaction::{
        assembler::{Statement, Transaction, abbreviate_sql},
        recent::{OpenDdl, RecentTransactions},
    },
    verification::{self, TableEvent},
};
use dm_worker_db::failure::Failure;
use dm_worker_objects::release_names;
use tracing::{info, warn};

use super::{
    adapt::{remaining_steps, rewrite::rewrite_for_target},
    concurrency::{affected_tables, allows_writes, is_excluded, tables_outdated_by_creation},
    cross_source_guard::check_other_sources,
    kept_rows::row_removals,
    normalise::view_renames::skip_view_renames,
    plan::{DdlEvent, Plan, ddl_rejection, set_event_position},
    planning::{
        catalog_changes::CatalogChanges,
        event::{normalise_statement, plan_event},
        lookalikes::{introduced_name, new_lookalikes},
        online::swap::{Preparation, Swap},
        routing,
    },
    rule_runner::RuleRunner,
    session::target::adapt_steps_to_target,
    shards::coordinator::{Coordination, ShardCoordinator},
    suspicions::{can_heal, inherited_exclusions, late_truncate_risks, suspect_tables},
    table_events::table_events,
};
use crate::{
    apply_state::ApplyState,
    checkpoint::writer::CheckpointWriter,
    pending_operators::{PendingOperators, is_operator_step},
    rows::applier::{RowApplier, is_ddl_ordering_disabled},
    target::with_detail,
};

/// Plans the DDL events of one attempt and executes them on the target.
pub struct DdlExecutor<'a> {
    context: &'a SubtaskContext,
    metrics: &'a SubtaskSyncMetrics,
    checkpoint: &'a CheckpointWriter<'a>,
    recent: &'a RecentTransactions,
    runner: RuleRunner<'a>,
    /// The steps that an earlier attempt executed for transactions that are not in the executed set yet.
    executed_steps: Vec<DdlRecord>,
    /// A task that does not heal needs the history of its tables only when one is renamed.
    has_read_provenance: bool,
}

impl<'a> DdlExecutor<'a> {
    pub fn new(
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

    /// Makes the rules treat the lookalikes that a statement introduces as ordinary tables. They are stored with the
    /// statement's other effects.
    pub async fn admit_lookalikes(
        &mut self,
        state: &mut ApplyState<'a>,
        statement: &Statement,
    ) -> Result<(), Failure> {
        let parts = &statement.statements;
        if parts.iter().filter_map(introduced_name).any(|name| state.catalog().rules.may_be_lookalike(name)) {
            state.wait_for_concurrent_ddl().await?;
            let names = self.runner.run(state, |facts| new_lookalikes(facts, parts)).await?;
            state.catalog().rules.lookalikes.extend(names);
        }
        Ok(())
    }

    /// Applies a parsed DDL event, and any row events of its transaction, to the target. The `injected` steps
    /// of a binlog operator run first.
    ///
    /// The DDL may still be running on return; see [`Self::execute_plan`]. If the subtask stops while the
    /// statement waits for other shards, returns `Ok` without applying it.
    pub async fn apply_ddl(
        &mut self,
        state: &mut ApplyState<'a>,
        rows: &mut RowApplier<'a>,
        operators: &mut PendingOperators<'a>,
        event: DdlEvent<'_>,
        mut injected: Vec<DdlStep>,
    ) -> Result<(), Failure> {
        let DdlEvent { txn, transaction, statement } = event;
        let rows_follow = !transaction.events.is_empty();
        verification::refresh_table_list(&self.context.status, &state.catalog().rules, &statement.statements);
        if rows.safe_mode().load_includes_ddl(statement, transaction, &state.catalog().rules)? {
            info!(ddl = %abbreviate_sql(&statement.sql), "skipping DDL: the load has already copied its result");
            // The load has recorded which lookalikes exist after the statement.
            state.catalog().publish_lookalikes();
            let pending = end_online_changes(state.catalog(), event);
            if pending.online.is_none() && injected.is_empty() {
                return rows.apply_rows(state, txn, transaction).await;
            }
            let plan = Plan::new(injected, pending);
            return self.execute_plan(state, plan, txn, transaction, rows_follow.then_some(rows)).await;
        }

        if is_detached(rows, state.catalog(), statement)? {
            info!(ddl = %abbreviate_sql(&statement.sql), "skipping DDL: its tables are going to be created again");
            state.wait_for_concurrent_ddl().await?;
            let pending =
                routing::catalog_changes_of_skipped_event(transaction, state.catalog(), txn, |_| false);
            let other_rows = (rows_follow && statement.is_truncate()).then_some(rows);
            return self
                .execute_plan(state, Plan::new(injected, pending), txn, transaction, other_rows)
                .await;
        }

        // 1. Plan. A statement is planned against the definitions that the previous statement has left.
        if !is_excluded(&state.catalog().rules, statement)? {
            state.wait_for_concurrent_ddl().await?;
        }
        let statement = &self.runner.run(state, |facts| skip_view_renames(facts, statement)).await?;
        let event = DdlEvent { statement, ..event };
        self.report_stored_objects(state.catalog(), statement);
        let names_lock = release_names(self.context, &state.catalog().rules, statement).await?;
        let removals = row_removals(state.catalog(), &statement.statements)?;
        let heals = injected.is_empty() && self.prepare_healing(state.catalog(), statement).await?;
        // Only other shards, earlier DDL and the preparation of a swap change the target before the statement runs.
        let is_alone = state.catalog().others.is_empty()
            && !state.catalog().merges_shards
            && !state.has_concurrent_ddl();
        let reuse = is_alone.then(|| state.tables_mut().servers.target.reuse_definitions());
        let mut plan = self.plan(state, event, heals).await?;

        // 2. Coordinate with the other shards of a merged table.
        let mut coordinator = self.shard_coordinator(state, operators);
        if coordinator.coordinate_shard_ddl(&mut plan, event, &mut injected).await?
            == Coordination::Interrupted
        {
            return Ok(());
        }
        injected.extend(plan.steps.extract_if(.., |step| is_operator_step(step.ordinal)));
        let kept: Vec<_> =
            removals.into_iter().filter_map(|removal| removal.unless_executed(&plan.steps)).collect();
        if !kept.is_empty() {
            verification::begin_events(self.context, &kept).await?;
        }

        if let Some(swap) = Swap::from_plan(state.catalog(), &plan, event) {
            drop(reuse);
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
            // An excluded statement has not waited for the concurrent DDL statement, which must keep its turn.
            return if state.has_concurrent_ddl() { Ok(()) } else { state.publish_shards(None) };
        }
        self.execute_plan(state, plan, txn, transaction, rows_follow.then_some(rows)).await?;
        if names_lock.is_some() {
            state.wait_for_concurrent_ddl().await?;
        }
        Ok(())
    }

    /// Executes the steps that precede the replay of an online schema change, and adapts `plan` to the target's rows.
    async fn prepare_swap(
        &mut self,
        state: &mut ApplyState<'a>,
        mut swap: Swap,
        plan: &mut Plan,
        event: DdlEvent<'_>,
    ) -> Result<(), Failure> {
        read_provenance(self.context).await?;
        let mut facts = state.catalog().table_facts(&self.context.status, &swap.real, &swap.target)?;
        facts.extend(verification::stored_row_obstacles(self.context, &swap.target).await?);
        swap.deletion = facts.permit(Consent::OnlineSchemaChange);
        set_event_position(&mut plan.pending, event.transaction);
        let executed = self.executed_steps.iter().filter(|done| done.txn.as_ref() == Some(event.txn));
        let executed: Vec<u32> = executed.map(|done| done.ordinal).collect();
        for preparation in Preparation::remaining(&executed) {
            let mut prepared =
                self.runner.run(state, |facts| swap.plan_preparation(facts, preparation)).await?;
            prepared.log_notes();
            let Some(step) = prepared.steps.pop() else { continue };
            let sql = String::from_utf8_lossy(&step.sql).into_owned();
            info!(ddl = %sql, "preparing the target table for an online schema change");
            state.drain().await?;
            state.record_ddl_intent(&plan.pending).await?;
            state.begin_alteration(std::slice::from_ref(&step)).await?;
            self.context.status.sync.set_blocking_ddl(&sql);
            state
                .target()
                .execute_ddl(step)
                .await
                .map_err(|f| with_detail(f, &format!("execute SQL: [{sql}]")))?;
            self.context.status.sync.set_blocking_ddl("");
            state.finish_alteration().await?;
            // The cached foreign keys may be outdated now.
            state.tables_mut().apply_ddl(PendingDdl::default());
        }
        plan.steps = self.runner.run(state, |facts| swap.replay_steps(facts)).await?;
        Ok(())
    }

    /// Returns the coordinator for one statement that may alter a merged table.
    pub fn shard_coordinator<'s>(
        &'s mut self,
        state: &'s mut ApplyState<'a>,
        operators: &'s PendingOperators<'a>,
    ) -> ShardCoordinator<'s, 'a> {
        ShardCoordinator::new(self.context, state, &mut self.runner, operators)
    }

    /// Executes a plan on the target, then applies the transaction's row events if `rows` is given. The transaction
    /// enters the executed set with those rows, or else with the last step.
    ///
    /// A plan that affects only some tables is started and left running, so that only their rows wait for it. Any other
    /// plan blocks the stream.
    pub async fn execute_plan(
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
        for step in plan.steps {
            let sql = String::from_utf8_lossy(&step.sql).into_owned();
            target.execute_ddl(step).await.map_err(|f| with_detail(f, &format!("execute SQL: [{sql}]")))?;
        }
        self.context.status.sync.set_blocking_ddl("");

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

    /// Waits for the earlier rows of the `affected` target tables, records the intent, and starts the plan without
    /// waiting for it. [`ApplyState::poll_concurrent_ddl`] finishes it.
    async fn start_concurrent_ddl(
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
            tables.clear();
        }
        state.tables_mut().begin_ddl(affected, plan.pending.clone());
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
    /// of another source.
    async fn record_intent(&mut self, state: &mut ApplyState<'a>, plan: &Plan) -> Result<(), Failure> {
        state.record_ddl_intent(&plan.pending).await?;
        check_other_sources(self.context, state, &mut self.runner, &plan.pending).await?;
        let mut events = self.runner.run(state, |facts| table_events(facts, plan)).await?;
        if !plan.suspicions.is_empty() {
            events.retain(|event| !matches!(event, TableEvent::Risk(..)));
            events.extend_from_slice(&plan.suspicions);
        }
        state.tables_mut().servers.target.stop_reuse();
        state.begin_alteration(&plan.steps).await?;
        state.begin_table_events(&events).await
    }

    /// Keeps renamed tables protected, and returns whether the task verifies the tables of a statement by itself.
    async fn prepare_healing(
        &mut self,
        catalog: &SchemaTracker,
        statement: &Statement,
    ) -> Result<bool, Failure> {
        let status = &self.context.status;
        let heals = self.context.subtask.diff.auto_repair;
        if !heals
            && !self.has_read_provenance
            && statement.statements.iter().any(|part| part.new_name.is_some())
        {
            read_provenance(self.context).await?;
            self.has_read_provenance = true;
        }
        let exclusions = inherited_exclusions(status, catalog, &statement.statements)?;
        if !exclusions.is_empty() {
            verification::begin_events(self.context, &exclusions).await?;
        }
        Ok(heals && can_heal(status, catalog, &statement.statements)?)
    }

    /// Plans a DDL event, and updates the catalog's list of the tables that exist on the source.
    async fn plan(
        &mut self,
        state: &mut ApplyState<'a>,
        event: DdlEvent<'_>,
        heals: bool,
    ) -> Result<Plan, Failure> {
        let DdlEvent { txn, transaction, statement } = event;
        state.tables_mut().tracker.add_existing(tables_existing_after(statement));
        let mut plan =
            self.runner.run(state, |facts| plan_event(facts, txn, statement, transaction, heals)).await?;
        if heals {
            plan.suspicions =
                self.runner.run(state, |facts| suspect_tables(facts, &plan, &statement.statements)).await?;
        }
        if statement.is_truncate() && !transaction.events.is_empty() {
            plan.suspicions.extend(late_truncate_risks(&plan, heals));
        }
        #[cfg(feature = "test-switches")]
        if dm_worker_core::test_switches::takes_fault("skip_ddl") {
            plan.steps.clear();
        }
        plan.log_notes();
        state.tables_mut().tracker.record_removals(&statement.statements);
        Ok(plan)
    }

    /// Filters, routes and translates a statement of a binlog operator. The checks for results that differ from the
    /// source's are skipped, because the user has accepted them. `invalid` builds the error from its cause.
    pub async fn plan_user_statement(
        &mut self,
        state: &mut ApplyState<'a>,
        event: DdlEvent<'_>,
        invalid: impl Fn(&dyn std::fmt::Display) -> Failure,
    ) -> Result<Vec<DdlStep>, Failure> {
        let statement = self.runner.run(state, |facts| normalise_statement(facts, event.statement)).await?;
        let dialect = self.runner.dialect();
        let plan = routing::route_event(&statement, state.catalog(), event.txn, |_| true, None, dialect)
            .map_err(|error| invalid(&error))?;
        if plan.updates_online_change && (plan.is_cutover || plan.steps.is_empty()) {
            return Err(invalid(
                &"the statement names the shadow table of an online schema change, which does not exist on \
                 the target; skip this event with `binlog skip`, and use binlog replace to replace the \
                 final RENAME TABLE with the statement for the original table",
            ));
        }
        let (plan, _mismatch) =
            self.runner.run(state, |facts| adapt_steps_to_target(facts, plan.clone(), &statement)).await?;
        Ok(plan.steps)
    }

    /// Returns the plan without the steps that an earlier attempt has executed or whose result the target already has.
    async fn remaining_plan(
        &mut self,
        state: &mut ApplyState<'a>,
        mut plan: Plan,
        txn: &TxnId,
    ) -> Result<Plan, Failure> {
        plan.steps.retain(|step| {
            !self
                .executed_steps
                .iter()
                .any(|done| done.txn.as_ref() == Some(txn) && done.ordinal == step.ordinal)
        });
        let mut remaining = self.runner.run(state, |facts| remaining_steps(facts, plan.clone())).await?;
        remaining.log_notes();
        Ok(remaining)
    }

    /// Logs and counts the statements on views, triggers, routines and events of migrated databases, unless the
    /// task selects them with `objects`. The text is not logged, because the body of a routine may hold secrets.
    fn report_stored_objects(&self, catalog: &SchemaTracker, statement: &Statement) {
        for part in &statement.statements {
            let Some((object, name)) = part.stored_object(statement.sql_mode, &statement.schema) else {
                continue;
            };
            let group = match object {
                StoredObject::View => ObjectGroup::Views,
                StoredObject::Trigger => ObjectGroup::Triggers,
                StoredObject::Event => ObjectGroup::Events,
                StoredObject::Procedure | StoredObject::Function | StoredObject::Package => {
                    ObjectGroup::Routines
                }
            };
            if catalog.rules.allow.allows_schema(&name.schema)
                && !self.context.subtask.objects.contains(&group)
            {
                self.metrics.skipped_object_ddl[object as usize].inc();
                warn!(object = object.name(), %name, "DDL of a view, trigger, routine or event is not replicated");
            }
        }
    }
}

/// Returns whether a load is going to create all tables of a statement again. Fails if that holds only for some, so that
/// the others are rebuilt too.
fn is_detached(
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

/// Adds the tables of a DDL statement that have no stored definition to the catalog's table list. The task's other
/// sources would otherwise not know of these tables until their first rows arrive.
fn list_untracked_tables(catalog: &mut SchemaTracker, pending: &PendingDdl, transaction: &Transaction) {
    for name in transaction.ddl.iter().flat_map(tables_existing_after) {
        let known = catalog.get(&name).is_some() || pending.after.iter().any(|t| t.name() == name);
        if !known && catalog.may_be_shared(&name) {
            catalog.listed.add(name);
        }
    }
}

/// Returns the source tables that a statement creates, alters or renames, under their names after the statement.
fn tables_existing_after(statement: &Statement) -> impl Iterator<Item = TableName> {
    use DdlKind::{
        AlterTable, CreateIndex, CreateTable, CreateTableLike, CreateTableSelect, DropIndex, RenameTable,
    };
    const KINDS: [DdlKind; 7] =
        [AlterTable, CreateIndex, CreateTable, CreateTableLike, CreateTableSelect, DropIndex, RenameTable];
    let parts = statement.statements.iter().filter(|part| KINDS.contains(&part.kind));
    parts
        .flat_map(|part| {
            part.new_name.as_ref().map_or_else(|| objects_changed_by(part), |new| vec![&new.name])
        })
        .cloned()
}
