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

use super::pending::ordinal;
use crate::{
    failure::Failure,
    transaction::{
        assembler::{Statement, Transaction, short},
        statement::SessionVariables,
    },
    unit::sync::{
        applier::Applier,
        ddl::{Plan, left_behind, no_effects, plan, with_target_sessions, written_out},
    },
};

/// STRICT_TRANS_TABLES: for statements that a person gives for an event that has no mode.
const STRICT: u64 = 1 << 21;

impl Applier<'_> {
    /// The event as its operator wants it. The operator is consumed by what makes the transaction a member of the executed
    /// set: from then on it is passed over, with or without an operator.
    pub async fn operated(
        &mut self,
        operator: &ErrorOperator,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        self.ddl_ended().await?;
        match operator.kind() {
            OperatorKind::OperatorSkip => self.skip(txn, transaction).await?,
            OperatorKind::OperatorReplace => {
                let steps = self.given(operator, txn, transaction).await?;
                let pending = left_behind(transaction, &self.tables.catalog, txn, |t| {
                    t.has(transaction.gtid.as_ref(), &transaction.end)
                });
                self.audit("an event is replaced by an operator's statements", txn, transaction);
                self.execute(Plan::new(steps, pending), txn, transaction, false).await?;
            }
            OperatorKind::OperatorInject => {
                // They are the target's alone: the source's definitions stay.
                let steps = self.given(operator, txn, transaction).await?;
                self.audit("an operator's statements come before an event", txn, transaction);
                match &transaction.ddl {
                    Some(statement) => self.definition(txn, statement, transaction, steps).await?,
                    None => {
                        let plan = Plan::new(steps, no_effects(txn));
                        self.execute(plan, txn, transaction, true).await?;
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
        self.batches.flush().await?;
        self.target.drain().await?;
        self.audit("a transaction is skipped by an operator", txn, transaction);
        let mut pending = left_behind(transaction, &self.tables.catalog, txn, |t| {
            t.has(transaction.gtid.as_ref(), &transaction.end)
        });
        pending.file.clone_from(&transaction.start.file);
        pending.pos = transaction.start.pos;
        pending.statement_pos = Some(transaction.position().pos);
        let mut stored = self.tables.to_stored();
        stored.pending = Some(pending.clone());
        self.checkpoint.store_definitions(stored).await;
        self.checkpoint.write().await?;
        self.target.skip(txn).await?;
        self.tables.replace(pending);
        self.store_changed_definitions().await;
        self.publish_shards(None)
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
            let given = self.read(sql, transaction).map_err(|why| broken(&why))?;
            let statement = self.decide(|facts| written_out(facts, &given)).await?;
            let catalog = &self.tables.catalog;
            let plan = plan(&statement, catalog, txn, &transaction.end, |_| true, &self.ddl.dialect)
                .map_err(|e| broken(&e))?;
            if plan.keeps {
                return Err(broken(
                    &"it names a shadow table of an online schema change, which the target does not have; skip the event here, and give the statement for the table itself in place of the rename that ends the change",
                ));
            }
            // The user has accepted a result that differs from the source's.
            let (plan, _) =
                self.decide(|facts| with_target_sessions(facts, plan.clone(), &statement)).await?;
            steps.extend(plan.steps);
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
