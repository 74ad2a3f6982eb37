//! DDL events: from the decision to the target, with the definitions stored before and after.
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_target::{DdlStep, TxnId};
use tracing::info;

use super::{
    already_at_target, conditional, decidable, decide::decide, effects::Effects, for_target::for_target,
    plan::Plan, stored_objects::skip_view_renames,
};
use crate::{
    failure::Failure,
    transaction::{
        assembler::{Statement, Transaction, short},
        statement_changes::WithoutSideEffects,
    },
    unit::sync::{applier::Applier, tables::stored::PendingDdl},
};

impl Applier<'_> {
    /// A DDL event, with what a person wants executed before it.
    pub async fn definition(
        &mut self,
        txn: &TxnId,
        statement: &Statement,
        transaction: &Transaction,
        injected: Vec<DdlStep>,
    ) -> Result<(), Failure> {
        // It may be about a trigger, a view or a function.
        self.ddl.side_effects = WithoutSideEffects::default();
        let rows_follow = !transaction.events.is_empty();
        if let Some(plan) = self.copied_by_load(txn, statement, transaction)? {
            if plan.pending.online.is_none() && injected.is_empty() {
                return self.rows(txn, transaction).await;
            }
            return self.execute(Plan { steps: injected, ..plan }, txn, transaction, rows_follow).await;
        }
        if !self.concerns_nobody(statement)? {
            // One at a time, and its definitions are what the last one has left.
            self.ddl_ended().await?;
        }
        let statement = &self.decide(|facts| skip_view_renames(facts, statement)).await?;
        self.report_stored_objects(statement);
        self.tables.catalog.add_existing(has_after(statement));
        let mut plan = self.decide(|facts| decide(facts, txn, statement, transaction)).await?;
        plan.log_notes();
        if let [part] = statement.statements.as_slice()
            && part.kind == DdlKind::DropDatabase
            && let Some(database) = part.subject()
        {
            self.tables.catalog.remove_existing(&database.schema);
        }
        if !self.agree(&mut plan, txn, statement, transaction).await? {
            return Ok(());
        }
        if plan.steps.is_empty() && injected.is_empty() && !plan.keeps {
            let PendingDdl { gone, after, charsets, .. } = &plan.pending;
            if gone.is_empty() && after.is_empty() && charsets.is_empty() {
                self.rows(txn, transaction).await?;
                // A DDL that is still executed, while this statement concerns nobody, keeps its turn.
                return if self.tables.has_running_ddl() { Ok(()) } else { self.publish_shards(None) };
            }
            // A new name that leads to the same table, or a statement that a filter skips: nothing to do at the target,
            // but the definitions of what was read before and what comes after differ.
            return self.execute(plan, txn, transaction, rows_follow).await;
        }
        let steps = self.decide(|facts| for_target(facts, plan.steps.clone(), statement)).await?;
        plan.steps = injected.into_iter().chain(steps).collect();
        self.execute(plan, txn, transaction, rows_follow).await
    }

    /// What is left to do of a statement whose work the load has copied; `None`: it has not.
    fn copied_by_load(
        &self,
        txn: &TxnId,
        statement: &Statement,
        transaction: &Transaction,
    ) -> Result<Option<Plan>, Failure> {
        let catalog = &self.tables.catalog;
        if !self.safe_mode.has_ddl(statement, transaction, &catalog.rules)? {
            return Ok(None);
        }
        info!(ddl = %short(&statement.sql), "the load has copied what this statement did");
        let mut effects = Effects::new(catalog);
        for shadow in statement.statements.iter().filter_map(DdlStatement::subject) {
            // The swap ends its online schema change.
            effects.forget(shadow);
        }
        Ok(Some(Plan::new(Vec::new(), effects.pending(txn))))
    }

    /// Runs the statements, each between intent and done; the transaction joins the set with the last of them, or with
    /// the rows that follow. Where only some tables have to do with it, their rows before it are applied and their rows after
    /// it wait for it; else it is a barrier for all.
    pub async fn execute(
        &mut self,
        mut plan: Plan,
        txn: &TxnId,
        transaction: &Transaction,
        rows_follow: bool,
    ) -> Result<(), Failure> {
        self.ddl_ended().await?;
        self.batches.flush().await?;
        plan.pending.file.clone_from(&transaction.start.file);
        plan.pending.pos = transaction.start.pos;
        plan.pending.statement_pos = Some(transaction.position().pos);
        plan.steps.retain(|step| !self.ddl.is_done(txn, step.ordinal));
        let planned = plan;
        let mut plan = self
            .decide(|facts| {
                let mut plan = planned.clone();
                conditional::resolve(facts, &mut plan)?;
                already_at_target::leave_out(facts, &mut plan)?;
                decidable::classify(facts, &mut plan.steps)?;
                Ok(plan)
            })
            .await?;
        plan.log_notes();
        if let Some(step) = plan.steps.last_mut() {
            step.last = !rows_follow;
        }
        for step in &plan.steps {
            let sql = String::from_utf8_lossy(&step.sql);
            info!(ddl = %sql, "DDL is executed at the target");
        }
        if let Some(targets) = self.only_these(&plan, rows_follow).await? {
            return self.begin_beside(plan, targets, txn, transaction).await;
        }
        self.target.drain().await?;
        self.list_unknown(&plan.pending, transaction).await;
        // Definitions before and after are stored first: whichever way a crash goes, one of them fits.
        let mut stored = self.tables.to_stored();
        stored.pending = Some(plan.pending.clone());
        self.checkpoint.store_definitions(stored).await;
        self.checkpoint.write().await?;
        self.look_at_other_sources(&plan.pending).await?;
        self.context.status.sync.set_blocking_ddl(&plan.text());
        for step in plan.steps {
            let sql = String::from_utf8_lossy(&step.sql).into_owned();
            self.target.ddl(step).await.map_err(|f| f.context(format!("execute SQL: [{sql}]")))?;
        }
        self.context.status.sync.set_blocking_ddl("");
        if !rows_follow && !self.target.executed().contains(txn) {
            // Nothing of it is left to run.
            self.target.skip(txn).await?;
        }
        self.tables.replace(plan.pending);
        if rows_follow {
            self.rows(txn, transaction).await?;
            self.batches.flush().await?;
            self.target.drain().await?;
        }
        self.store_changed_definitions().await;
        self.publish_shards(None)
    }
}

impl Applier<'_> {
    /// Tables that the statement leaves and whose definitions are looked up when rows come: other sources have to know of them.
    async fn list_unknown(&mut self, pending: &PendingDdl, transaction: &Transaction) {
        let catalog = &mut self.tables.catalog;
        for name in transaction.ddl.iter().flat_map(has_after) {
            let known = catalog.get(&name).is_some() || pending.after.iter().any(|t| t.name() == name);
            if !known && catalog.may_be_shared(&name) {
                catalog.listed.add(name);
            }
        }
        if let Some(names) = catalog.listed.take_changed() {
            self.checkpoint.store_listed(names).await;
        }
    }
}

/// Tables that the source has after the statement.
fn has_after(statement: &Statement) -> impl Iterator<Item = TableName> {
    use DdlKind::{
        AlterTable, CreateIndex, CreateTable, CreateTableLike, CreateTableSelect, DropIndex, RenameTable,
    };
    const KINDS: [DdlKind; 7] =
        [AlterTable, CreateIndex, CreateTable, CreateTableLike, CreateTableSelect, DropIndex, RenameTable];
    let parts = statement.statements.iter().filter(|part| KINDS.contains(&part.kind));
    parts.filter_map(|part| part.new_name.as_ref().map(|new| &new.name).or_else(|| part.subject())).cloned()
}
