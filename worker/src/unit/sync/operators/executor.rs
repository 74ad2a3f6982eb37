//! What operators do: skip, replace, inject.
use dm_proto::{
    error::Code,
    worker::{ErrorOperator, OperatorKind},
};
use dm_schema::{
    SqlMode,
    ddl::{DdlStatement, parse},
};
use dm_target::{DdlStep, TxnId};
use tracing::warn;

use super::pending::{Operators, ordinal};
use crate::{
    context::SubtaskContext,
    failure::Failure,
    transaction::{
        assembler::{Statement, Transaction, short},
        statement::SessionVariables,
    },
    unit::sync::{
        apply_state::ApplyState,
        ddl::{DdlEvent, DdlExecutor, Plan, left_behind, no_effects, set_event_position},
        rows::applier::RowApplier,
    },
};

/// STRICT_TRANS_TABLES: for statements that a person gives for an event that has no mode.
const STRICT: u64 = 1 << 21;

/// Applies one transaction for which a binlog operator is set.
pub struct OperatorExecutor<'s, 'a> {
    context: &'a SubtaskContext,
    state: &'s mut ApplyState<'a>,
    rows: &'s mut RowApplier<'a>,
    ddl: &'s mut DdlExecutor<'a>,
    operators: &'s mut Operators<'a>,
}

impl<'s, 'a> OperatorExecutor<'s, 'a> {
    pub fn new(
        context: &'a SubtaskContext,
        state: &'s mut ApplyState<'a>,
        rows: &'s mut RowApplier<'a>,
        ddl: &'s mut DdlExecutor<'a>,
        operators: &'s mut Operators<'a>,
    ) -> Self {
        Self { context, state, rows, ddl, operators }
    }

    /// The event as its operator wants it. The operator is consumed by what makes the transaction a member of the executed
    /// set: from then on it is passed over, with or without an operator.
    pub async fn apply_operator(
        &mut self,
        operator: &ErrorOperator,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        self.state.wait_for_concurrent_ddl().await?;
        match operator.kind() {
            OperatorKind::OperatorSkip => self.skip(txn, transaction).await?,
            OperatorKind::OperatorReplace => {
                let steps = self.given(operator, txn, transaction).await?;
                let pending = left_behind(transaction, self.state.catalog(), txn, |t| {
                    t.has(transaction.gtid.as_ref(), &transaction.end)
                });
                self.audit("an event is replaced by an operator's statements", txn, transaction);
                self.ddl.execute_plan(self.state, Plan::new(steps, pending), txn, transaction, None).await?;
            }
            OperatorKind::OperatorInject => {
                // They are the target's alone: the source's definitions stay.
                let steps = self.given(operator, txn, transaction).await?;
                self.audit("an operator's statements come before an event", txn, transaction);
                match &transaction.ddl {
                    Some(statement) => {
                        let event = DdlEvent { txn, transaction, statement };
                        self.ddl.apply_ddl(self.state, self.rows, self.operators, event, steps).await?;
                    }
                    None => {
                        let plan = Plan::new(steps, no_effects(txn));
                        self.ddl.execute_plan(self.state, plan, txn, transaction, Some(self.rows)).await?;
                    }
                }
            }
            OperatorKind::OperatorInvalid => {
                return Err(Failure::new(Code::InvalidOperation, "an operator without a kind"));
            }
        }
        self.operators.consumed(operator, "the event is in the executed set");
        Ok(())
    }

    /// The whole transaction joins the set, and nothing of it is applied.
    async fn skip(&mut self, txn: &TxnId, transaction: &Transaction) -> Result<(), Failure> {
        self.state.drain().await?;
        self.audit("a transaction is skipped by an operator", txn, transaction);
        let mut pending = left_behind(transaction, self.state.catalog(), txn, |t| {
            t.has(transaction.gtid.as_ref(), &transaction.end)
        });
        set_event_position(&mut pending, transaction);
        self.state.record_ddl_intent(&pending).await?;
        self.state.target().skip(txn).await?;
        self.state.tables_mut().replace(pending);
        self.state.finish_ddl().await
    }

    /// The statements that a person gave, with names of the source, filtered and routed as the source's own.
    async fn given(
        &mut self,
        operator: &ErrorOperator,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<Vec<DdlStep>, Failure> {
        let mut steps = Vec::new();
        for sql in &operator.sqls {
            let broken = |why: &dyn std::fmt::Display| {
                Failure::new(
                    Code::DdlUnparseable,
                    format!("the statement given for the event can't be run: [{}]", short(sql)),
                )
                .cause(why)
            };
            let statement = &self.read(sql, transaction).map_err(|why| broken(&why))?;
            let event = DdlEvent { txn, transaction, statement };
            steps.extend(self.ddl.plan_user_statement(self.state, event, broken).await?);
        }
        for (number, step) in steps.iter_mut().enumerate() {
            step.ordinal = ordinal(operator, number);
            // The operator is done with once they are executed, and not before.
            step.beside = false;
        }
        if steps.len() > 255 {
            return Err(Failure::new(Code::InvalidOperation, "more than 255 statements for one event"));
        }
        Ok(steps)
    }

    /// A statement that a person gave, in the event's default schema. The event's own, as people copy it, means what it means there.
    fn read(&self, sql: &str, transaction: &Transaction) -> Result<Statement, String> {
        let bare = |sql: &str| sql.trim().trim_end_matches(';').trim_end().to_owned();
        let event = transaction.ddl.as_ref();
        if let Some(own) = event.filter(|event| bare(&event.sql) == bare(sql)) {
            return Ok(own.clone());
        }
        let mode = SqlMode::from_bits(STRICT);
        let schema = event.map_or(&transaction.schema, |event| &event.schema);
        let mut statements = parse(sql, mode, schema).map_err(|e| e.to_string())?;
        if self.context.identity.keeps_lower_case() {
            statements = statements.into_iter().map(DdlStatement::in_lower_case).collect();
        }
        if statements.iter().flat_map(|s| &s.tables).any(|t| t.schema.is_empty()) {
            let why =
                "the event has no default database: every table needs the name of its database before it";
            return Err(why.to_owned());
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

    fn audit(&self, what: &str, txn: &TxnId, transaction: &Transaction) {
        let sql = transaction.ddl.as_ref().map_or(transaction.passed.as_str(), |d| d.sql.as_str());
        warn!(
            transaction = %txn,
            start = %transaction.start.text(), end = %transaction.end.text(), sql = %short(sql), "{what}"
        );
    }
}
