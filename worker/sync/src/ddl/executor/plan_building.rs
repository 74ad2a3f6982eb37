//! Evaluates the planning rules for a statement, and updates what the task knows of the source's tables.
use dm_proto::config::ObjectGroup;
use dm_schema::{
    TableName,
    ddl::{DdlKind, StoredObject},
};
use dm_target::{DdlRecord, DdlStep, TxnId};
use dm_worker_core::{
    added::objects_changed_by,
    tables::{SchemaTracker, read_provenance},
    transaction::Statement,
    verification,
};
use dm_worker_db::failure::Failure;
use tracing::warn;

use super::DdlExecutor;
use crate::{
    apply_state::ApplyState,
    ddl::{
        adapt::remaining_steps,
        concurrency::is_excluded,
        facts::Facts,
        plan::{DdlEvent, Plan},
        planning::{
            event::{normalise_statement, plan_event},
            lookalikes::{introduced_name, new_lookalikes},
            routing,
            target_statement::Author,
        },
        session::target::adapt_steps_to_target,
        suspicions::{can_heal, inherited_exclusions, late_truncate_risks, suspect_tables},
        transform::guard::check_rules_still_apply,
    },
};

impl<'a> DdlExecutor<'a> {
    /// Makes the rules treat the lookalikes that a statement introduces as ordinary tables. They are stored with the
    /// statement's other effects.
    pub(crate) async fn admit_lookalikes(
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

    /// Fails if the rules for single tables would no longer fit their tables after an event.
    pub(crate) async fn check_table_rules(
        &mut self,
        state: &mut ApplyState<'a>,
        event: DdlEvent<'_>,
    ) -> Result<(), Failure> {
        let rules = &state.catalog().rules;
        if rules.transform.config().tables.is_empty() || is_excluded(rules, event.statement)? {
            return Ok(());
        }

        state.wait_for_concurrent_ddl().await?;
        self.runner
            .run(state, |facts| check_rules_still_apply(facts, event.statement, event.transaction))
            .await
    }

    /// Keeps renamed tables protected, and returns whether the task verifies the tables of a statement by itself.
    pub(super) async fn prepare_healing(
        &mut self,
        catalog: &SchemaTracker,
        statement: &Statement,
    ) -> Result<bool, Failure> {
        let status = &self.context.status;
        let heals = self.context.subtask.diff.auto_repair;
        let renames = statement.statements.iter().any(|part| part.new_name.is_some());
        if renames && !heals && !self.has_read_provenance {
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
    pub(super) async fn plan(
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
        if dm_failpoints::take_fault("skip_ddl") {
            plan.steps.clear();
        }
        plan.log_notes();
        state.tables_mut().tracker.record_removals(&statement.statements);
        Ok(plan)
    }

    /// Filters, routes and translates a statement of a binlog operator. The checks for results that differ from the
    /// source's are skipped, because the user has accepted them. `invalid` builds the error from its cause.
    pub(crate) async fn plan_user_statement(
        &mut self,
        state: &mut ApplyState<'a>,
        event: DdlEvent<'_>,
        invalid: impl Fn(&dyn std::fmt::Display) -> Failure,
    ) -> Result<Vec<DdlStep>, Failure> {
        let statement = self.runner.run(state, |facts| normalise_statement(facts, event.statement)).await?;
        let route = |facts: &Facts<'_>| {
            routing::route_event(facts, &statement, Author::Operator, event.txn, |_| true, None)
        };
        let plan = self.runner.run(state, route).await.map_err(|error| invalid(&error))?;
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
    pub(super) async fn remaining_plan(
        &mut self,
        state: &mut ApplyState<'a>,
        mut plan: Plan,
        txn: &TxnId,
    ) -> Result<Plan, Failure> {
        let is_executed = |step: &DdlStep| {
            let is_record_of_step =
                |done: &DdlRecord| done.txn.as_ref() == Some(txn) && done.ordinal == step.ordinal;
            self.executed_steps.iter().any(is_record_of_step)
        };
        plan.steps.retain(|step| !is_executed(step));

        let mut remaining = self.runner.run(state, |facts| remaining_steps(facts, plan.clone())).await?;
        remaining.log_notes();
        Ok(remaining)
    }

    /// Logs and counts the statements on views, triggers, routines and events of migrated databases, unless the
    /// task selects them with `objects`. The text is not logged, because the body of a routine may hold secrets.
    pub(super) fn report_stored_objects(&self, catalog: &SchemaTracker, statement: &Statement) {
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

/// Returns the source tables that a statement creates, alters or renames, under their names after the statement.
pub(super) fn tables_existing_after(statement: &Statement) -> impl Iterator<Item = TableName> {
    use DdlKind::{
        AlterTable, CreateIndex, CreateTable, CreateTableLike, CreateTableSelect, DropIndex, RenameTable,
    };
    const KINDS: [DdlKind; 7] =
        [AlterTable, CreateIndex, CreateTable, CreateTableLike, CreateTableSelect, DropIndex, RenameTable];

    let parts = statement.statements.iter().filter(|part| KINDS.contains(&part.kind));
    let names = parts.flat_map(|part| match &part.new_name {
        Some(new) => vec![&new.name],
        None => objects_changed_by(part),
    });
    names.cloned()
}
