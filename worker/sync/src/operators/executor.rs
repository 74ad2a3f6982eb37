//! Executes the binlog operators skip, replace, inject and overwrite.
use dm_proto::{
    error::{Code, with_task},
    worker::{ErrorOperator, OperatorKind},
};
use dm_schema::{
    SqlMode,
    ddl::{DdlStatement, parse},
    lex::editable_statement,
};
use dm_target::{DdlStep, TxnId};
use dm_worker_core::{
    context::SubtaskContext,
    transaction::{SessionVariables, Statement, Transaction, abbreviate_sql},
    verification,
};
use dm_worker_db::failure::Failure;
use tracing::warn;

use super::risks::operator_risks;
use crate::{
    apply_state::ApplyState,
    ddl::{
        Coordination, DdlEvent, DdlExecutor, Plan, catalog_changes_of_skipped_event, no_catalog_changes,
        set_event_position,
    },
    pending_operators::{PendingOperators, operator_step_ordinal},
    rows::applier::RowApplier,
};

/// The `sql_mode` flag for the user's statements if the event has no `sql_mode` of its own.
const STRICT_TRANS_TABLES: u64 = 1 << 21;

/// The statements that the user has given to `binlog replace` or `binlog inject`.
#[derive(Default)]
struct UserStatements {
    /// What the target executes.
    steps: Vec<DdlStep>,
    /// The parsed statements, with the source's table names.
    parts: Vec<DdlStatement>,
}

/// Applies one transaction for which a binlog operator is set.
pub(crate) struct OperatorExecutor<'s, 'a> {
    context: &'a SubtaskContext,
    state: &'s mut ApplyState<'a>,
    rows: &'s mut RowApplier<'a>,
    ddl: &'s mut DdlExecutor<'a>,
    operators: &'s mut PendingOperators<'a>,
}

impl<'s, 'a> OperatorExecutor<'s, 'a> {
    pub(crate) fn new(
        context: &'a SubtaskContext,
        state: &'s mut ApplyState<'a>,
        rows: &'s mut RowApplier<'a>,
        ddl: &'s mut DdlExecutor<'a>,
        operators: &'s mut PendingOperators<'a>,
    ) -> Self {
        Self { context, state, rows, ddl, operators }
    }

    /// Applies the transaction as its binlog operator requests. The binlog operator is consumed
    /// when the transaction enters the executed set, because the transaction is never applied again after
    /// that.
    pub(crate) async fn apply_operator(
        &mut self,
        operator: &ErrorOperator,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        self.state.wait_for_concurrent_ddl().await?;
        Box::pin(self.protect_excluded_data(txn, transaction)).await?;

        let statements = match operator.kind() {
            OperatorKind::OperatorReplace | OperatorKind::OperatorInject => {
                self.plan_statements(operator, txn, transaction).await?
            }
            OperatorKind::OperatorOverwrite if transaction.ddl.is_some() => {
                return Err(Failure::new(
                    Code::InvalidOperation,
                    "cannot overwrite rows for a DDL statement",
                )
                .workaround("Run `binlog revert`, then `resume-task`."));
            }
            OperatorKind::OperatorSkip
            | OperatorKind::OperatorSkipStatements
            | OperatorKind::OperatorOverwrite
            | OperatorKind::OperatorInvalid => UserStatements::default(),
        };

        // The risks are stored first, because a transaction in the executed set is never read again.
        let risks =
            operator_risks(self.state.tables_mut(), operator.kind(), txn, transaction, &statements.steps)
                .await?;
        let risks = verification::begin_events(self.context, &risks).await?;
        self.execute(operator.kind(), txn, transaction, statements).await?;
        verification::finish_events(&self.context.status, risks);

        if self.context.drain.is_cancelled() && !self.state.target().executed().contains(txn) {
            // The subtask has stopped while it waited for other shards. Its next attempt needs the binlog operator, so
            // the operator is not consumed.
            return Ok(());
        }

        if let Some(ddl) = &transaction.ddl {
            verification::refresh_table_list(
                &self.context.status,
                &self.state.catalog().rules,
                &ddl.statements,
            );
        }
        self.operators.mark_consumed(operator, "the event is in the executed set");
        Ok(())
    }

    /// Fails if the source's statement ends a rule that keeps values from the target. No binlog operator undoes that
    /// statement on the source, so the rows that follow would bring those values.
    async fn protect_excluded_data(&mut self, txn: &TxnId, transaction: &Transaction) -> Result<(), Failure> {
        let Some(statement) = &transaction.ddl else { return Ok(()) };
        match self.ddl.check_table_rules(self.state, DdlEvent { txn, transaction, statement }).await {
            // The other conflicts with a rule are what the binlog operator is meant to resolve.
            Err(failure) if failure.error.is(Code::TransformDdl) && !failure.forbids_skip => Ok(()),
            checked => checked,
        }
    }

    async fn execute(
        &mut self,
        kind: OperatorKind,
        txn: &TxnId,
        transaction: &Transaction,
        UserStatements { steps, parts }: UserStatements,
    ) -> Result<(), Failure> {
        match kind {
            OperatorKind::OperatorSkip => self.skip_transaction(txn, transaction).await?,
            OperatorKind::OperatorReplace => {
                let pending = catalog_changes_of_skipped_event(transaction, self.state.catalog(), txn, |t| {
                    t.includes_transaction(transaction.gtid.as_ref(), &transaction.end)
                });
                self.log_intervention("binlog operator: replacing an event", txn, transaction);
                if let Some(plan) =
                    self.coordinate(Plan::new(steps, pending), &parts, txn, transaction).await?
                {
                    self.ddl.execute_plan(self.state, plan, txn, transaction, None).await?;
                }
            }
            OperatorKind::OperatorInject => {
                // Injected statements change only the target, so they do not affect the source's definitions.
                self.log_intervention(
                    "binlog operator: injecting statements before an event",
                    txn,
                    transaction,
                );
                match &transaction.ddl {
                    Some(statement) => {
                        let event = DdlEvent { txn, transaction, statement };
                        self.ddl.apply_ddl(self.state, self.rows, self.operators, event, steps).await?;
                    }
                    None => {
                        let plan = Plan::new(steps, no_catalog_changes(txn));
                        if let Some(plan) = self.coordinate(plan, &parts, txn, transaction).await? {
                            self.ddl
                                .execute_plan(self.state, plan, txn, transaction, Some(self.rows))
                                .await?;
                        }
                    }
                }
            }
            OperatorKind::OperatorOverwrite => {
                self.log_intervention("binlog operator: overwriting conflicting rows", txn, transaction);
                self.rows.overwrite_rows(self.state, txn, transaction).await?;
            }
            OperatorKind::OperatorSkipStatements | OperatorKind::OperatorInvalid => {
                return Err(Failure::new(
                    Code::InvalidOperation,
                    "the dmctl binlog command for this event is not skip, replace, inject or overwrite",
                )
                .workaround(
                    "Use the same version of dmctl, dm-master and dm-worker, then retry the command.",
                ));
            }
        }
        Ok(())
    }

    /// Reduces a plan for a merged table to what other shards have not executed. Returns `None` if the subtask stops
    /// before the shard gets its turn.
    async fn coordinate(
        &mut self,
        mut plan: Plan,
        parts: &[DdlStatement],
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<Option<Plan>, Failure> {
        let mut coordinator = self.ddl.shard_coordinator(self.state, self.operators);
        let outcome = Box::pin(coordinator.coordinate_operator(&mut plan, parts, txn, transaction)).await?;
        if outcome == Coordination::Ready { Ok(Some(plan)) } else { Ok(None) }
    }

    /// Adds the transaction to the executed set without applying it. The stored definitions still follow its
    /// DDL.
    async fn skip_transaction(&mut self, txn: &TxnId, transaction: &Transaction) -> Result<(), Failure> {
        self.state.drain().await?;
        self.log_intervention("binlog operator: skipping a transaction", txn, transaction);
        let pending = catalog_changes_of_skipped_event(transaction, self.state.catalog(), txn, |t| {
            t.includes_transaction(transaction.gtid.as_ref(), &transaction.end)
        });
        let plan = self.coordinate(Plan::new(Vec::new(), pending), &[], txn, transaction).await?;
        let Some(Plan { mut pending, .. }) = plan else { return Ok(()) };

        set_event_position(&mut pending, transaction);
        self.state.record_ddl_intent(&pending).await?;
        self.state.target().skip_transaction(txn).await?;
        self.state.tables_mut().apply_ddl(pending);
        self.state.finish_ddl().await
    }

    /// Parses and plans a binlog operator's statements. They use the source's table names, and are filtered and routed
    /// like those of the binlog.
    async fn plan_statements(
        &mut self,
        operator: &ErrorOperator,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<UserStatements, Failure> {
        let mut steps = Vec::new();
        let mut parts = Vec::new();
        for sql in &operator.sqls {
            let invalid = |reason: &dyn std::fmt::Display| {
                Failure::new(
                    Code::DdlUnparseable,
                    format!(
                        "a statement given to binlog replace or binlog inject is invalid, and was not \
                         executed: [{}]",
                        abbreviate_sql(sql)
                    ),
                )
                .workaround(
                    "Remove the statements with `binlog revert`, then repeat the command with \
                     corrected DDL statements that use the source's table names.",
                )
                .cause(reason)
            };
            let statement =
                &self.parse_user_statement(sql, transaction).map_err(|reason| invalid(&reason))?;
            let event = DdlEvent { txn, transaction, statement };
            steps.extend(self.ddl.plan_user_statement(self.state, event, invalid).await?);
            parts.extend_from_slice(&statement.statements);
        }

        for (number, step) in steps.iter_mut().enumerate() {
            step.ordinal = operator_step_ordinal(operator, number);
            // The steps must block the stream, because the binlog operator may be consumed only after they
            // have finished.
            step.concurrent = false;
        }
        if steps.len() > 255 {
            return Err(Failure::new(
                Code::InvalidOperation,
                "binlog replace and binlog inject cannot execute more than 255 statements for one event",
            )
            .workaround(
                "Remove the statements with `binlog revert`, then repeat the command with fewer \
                 statements.",
            ));
        }
        Ok(UserStatements { steps, parts })
    }

    /// Parses a binlog operator's statement in the event's default database. A copy of the event's own
    /// statement keeps the event's whole session.
    fn parse_user_statement(&self, sql: &str, transaction: &Transaction) -> Result<Statement, String> {
        let bare = |sql: &str| sql.trim().trim_end_matches(';').trim_end().to_owned();
        let event = transaction.ddl.as_ref();
        let is_copy = |event: &&Statement| {
            bare(&event.sql) == bare(sql)
                || editable_statement(&event.sql, event.sql_mode).is_ok_and(|text| text == bare(sql))
        };
        if let Some(own) = event.filter(is_copy) {
            return Ok(own.clone());
        }

        let mode = SqlMode::from_bits(STRICT_TRANS_TABLES);
        let schema = event.map_or(&transaction.schema, |event| &event.schema);
        let mut statements = parse(sql, mode, schema).map_err(|e| e.to_string())?;
        if self.context.identity.stores_lower_case_names() {
            statements = statements.into_iter().map(DdlStatement::with_lower_case_names).collect();
        }
        if statements.iter().flat_map(|s| &s.tables).any(|t| t.schema.is_empty()) {
            let reason =
                "the event has no default database, so every table name must be qualified with its database";
            return Err(reason.to_owned());
        }

        Ok(Statement {
            sql: sql.to_owned(),
            schema: schema.clone(),
            statements,
            sql_mode: event.map_or(mode, |event| event.sql_mode),
            timestamp: transaction.timestamp,
            microseconds: 0,
            time_zone: event.and_then(|event| event.time_zone.clone()),
            explicit_timestamps: None,
            variables: SessionVariables {
                collation_connection: None,
                ..event.map(|event| event.variables.clone()).unwrap_or_default()
            },
            effective: false,
            garbled: false,
            error_code: 0,
            printed: None,
        })
    }

    /// Logs a warning with the position and the SQL of the transaction that a binlog operator changes.
    fn log_intervention(&self, action: &str, txn: &TxnId, transaction: &Transaction) {
        let sql = transaction.ddl.as_ref().map_or(transaction.skipped_sql.as_str(), |d| d.sql.as_str());
        warn!(
            transaction = %txn,
            start = %transaction.start.text(), end = %transaction.end.text(), sql = %abbreviate_sql(sql),
            advice = %with_task("run `dmctl diff --repair` to make the rows equal", &self.context.task),
            "{action}"
        );
    }
}
