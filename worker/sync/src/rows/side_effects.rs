//! Stops before a transaction whose effects on migrated tables may be missing from the binlog.
use dm_binlog::RowsKind;
use dm_proto::error::Scope;
use dm_schema::TableName;
use dm_worker_core::{
    context::SubtaskContext,
    guards::{Hazard, cascades::ParentChange, is_ignored, visibility, with_guard_timeout},
    tables::TableRegistry,
    transaction::{SideEffectChecker, SpooledEvent, Transaction},
};
use dm_worker_db::{
    failure::Failure,
    server::ServerInfo,
    source::{self, corrupt_event_failure},
};
use dm_worker_objects::count_object_changes;

const HIDDEN_SIDE_EFFECTS: &str = "hidden_side_effects";

/// Detects triggers, functions and foreign key cascades that change migrated tables without a row event.
pub(crate) struct SideEffectGuard<'a> {
    context: &'a SubtaskContext,
    /// The source objects that are known to have no side effects.
    harmless_objects: SideEffectChecker,
}

impl<'a> SideEffectGuard<'a> {
    pub(crate) fn new(context: &'a SubtaskContext) -> Self {
        Self { context, harmless_objects: SideEffectChecker::default() }
    }

    /// Rejects a statement-format write that may reach a migrated table through a trigger, a view or a function.
    pub(crate) async fn check_statement_writes(
        &mut self,
        tables: &mut TableRegistry,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        if transaction.statement_changes.is_empty() {
            return Ok(());
        }
        self.harmless_objects.check(&transaction.statement_changes, tables.source_catalog()).await
    }

    /// Discards what is known about the source's privileges, triggers, views and functions, which DDL can change.
    pub(crate) fn clear_caches(&mut self, tables: &mut TableRegistry) {
        tables.source_grants = None;
        self.harmless_objects = SideEffectChecker::default();
    }

    /// Rejects a transaction that may have fired a trigger hidden from the task's account, or a foreign key
    /// cascade that the target would miss. Must be called before any part of the transaction is applied. A
    /// DDL statement only clears the caches, unless it shares its transaction with the rows of other tables.
    pub(crate) async fn check_side_effects(
        &mut self,
        tables: &mut TableRegistry,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        if let Some(statement) = &transaction.ddl {
            self.context.status.guards.count_ddl(statement.sql.to_ascii_uppercase().contains("REFERENCES"));
            count_object_changes(self.context, statement);
            self.clear_caches(tables);
            if !statement.is_truncate() {
                return Ok(());
            }
        }

        let subtask = &self.context.subtask;
        if !transaction.statement_changes.is_empty() && !is_ignored(subtask, visibility::ITEM) {
            let failure = Box::pin(self.find_hidden_side_effects(tables, transaction)).await?;
            self.stop_unless_legacy(HIDDEN_SIDE_EFFECTS, failure)?;
        }

        // `all` does not cover the rules of a `transform`, so a task with a row condition must name the item.
        let has_conditions = subtask.transform.tables.iter().any(|table| table.condition.is_some());
        let item = Hazard::Cascades.item();
        let ignores_cascades =
            if has_conditions { subtask.ignore_checks.contains(item) } else { is_ignored(subtask, item) };
        if !transaction.events.is_empty() && !ignores_cascades {
            let failure = self.find_lost_cascade(tables, transaction).await?;
            self.stop_unless_legacy("lost_cascade", failure)?;
        }
        Ok(())
    }

    /// Returns the failure of a check, if there is one. For a task that predates the checks, records it as a
    /// warning instead.
    fn stop_unless_legacy(&self, check: &'static str, failure: Option<Failure>) -> Result<(), Failure> {
        let Some(failure) = failure else { return Ok(()) };
        let status = &self.context.status;
        if !status.guards.is_legacy() {
            return Err(failure);
        }

        // The first occurrence is kept, so that a busy table does not flood the log.
        if !status.has_findings(check) {
            status.set_findings(check, &[failure]);
        }
        Ok(())
    }

    /// Returns a failure if the account lacks the privileges to see the triggers and functions behind a
    /// statement-format write. Returns `None` if the status already has this failure as a warning.
    async fn find_hidden_side_effects(
        &mut self,
        tables: &mut TableRegistry,
        transaction: &Transaction,
    ) -> Result<Option<Failure>, Failure> {
        let changes = &transaction.statement_changes;
        if tables.source_grants.as_ref().is_some_and(|grants| changes.visibility_failure(grants).is_none()) {
            return Ok(None);
        }
        if self.context.status.has_findings(HIDDEN_SIDE_EFFECTS) {
            return Ok(None);
        }

        let reading = async {
            let mut conn = source::connect(&self.context.source).await?;
            Ok::<_, Failure>(ServerInfo::of_source(&mut conn).await?.grants)
        };
        let grants = with_guard_timeout(
            Scope::Upstream,
            "cannot read the privileges of the task's account on the source",
            reading,
        )
        .await?;

        let hidden = changes.visibility_failure(&grants);
        tables.source_grants = Some(grants);
        Ok(hidden)
    }

    /// Returns a failure if the transaction updates or deletes rows of a parent table, and the target would
    /// miss the cascading action because of the task's filters.
    async fn find_lost_cascade(
        &mut self,
        tables: &mut TableRegistry,
        transaction: &Transaction,
    ) -> Result<Option<Failure>, Failure> {
        let risky = tables.risky_changes(self.context).await?;
        if risky.is_empty() {
            return Ok(None);
        }

        let mut events = transaction.events.read()?;
        while let Some(held) = events.next_event()? {
            let (kind, map) = match &held {
                SpooledEvent::Excluded(passed) if !passed.may_cascade => continue,
                SpooledEvent::Excluded(passed) => (passed.kind, &passed.table),
                SpooledEvent::Rows(rows) => {
                    match rows.decode().map_err(|e| corrupt_event_failure(transaction.end.text(), e))? {
                        event if !event.may_have_unlogged_cascades() => continue,
                        event => (event.kind, &rows.table),
                    }
                }
            };
            let change = match kind {
                RowsKind::Write => continue,
                RowsKind::Update => ParentChange::Update,
                RowsKind::Delete => ParentChange::Delete,
            };

            let table = TableName::new(map.schema_lossy(), map.table_lossy());
            if let Some(cascade) = risky.cascade_of(&table, change) {
                let failure = Hazard::Cascades.failure(std::slice::from_ref(cascade));
                return Ok(failure.map(|failure| failure.context(format!("{} on {table}", change.keyword()))));
            }
        }
        Ok(None)
    }
}
