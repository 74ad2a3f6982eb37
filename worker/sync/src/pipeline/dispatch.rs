//! Passes each complete transaction to the component that applies it.
use dm_proto::{error::Code, worker::OperatorKind};
use dm_target::TxnId;
use dm_worker_core::transaction::{Transaction, TransactionLocation, XaStep, Xid, replaces_event};
use dm_worker_db::failure::Failure;

use super::Pipeline;
use crate::{ddl::DdlEvent, operators::executor::OperatorExecutor, stop_point::with_stop_point};

/// What the commit or rollback of an XA transaction leaves to do.
#[derive(Default)]
struct XaResolution {
    /// The transaction of the XA PREPARE, which must enter the executed set too.
    prepare_txn: Option<TxnId>,
    /// The XID, if the checkpoint has a record of it that must be removed.
    excluded_xid: Option<Xid>,
}

impl Pipeline<'_> {
    /// Passes the binlog operators to the assembler if the assignment has changed.
    pub(super) fn refresh_operators(&mut self) {
        if let Some(list) = self.operators.refresh() {
            self.assembler.set_operators(list.clone());
            self.assembler.skips_statements_before = self.operators.statement_skip_end();
            self.operators.consume_executed(&self.target.executed());
        }
    }

    /// Checks a complete transaction and applies it as rows, as DDL or through its binlog operator. Skips a
    /// transaction that is already in the executed set, and holds an XA PREPARE until its commit or rollback.
    pub(super) async fn apply_transaction(
        &mut self,
        txn: TxnId,
        mut transaction: Transaction,
        is_executed: bool,
    ) -> Result<(), Failure> {
        let operator = transaction.operator.take();
        self.checkpoint.positions.record_end(&txn, &transaction.end, is_executed);
        if is_executed {
            if let Some(operator) = operator {
                self.operators.mark_consumed(&operator, "its event is in the executed set");
            }
            return Ok(());
        }

        let replaced = operator.as_ref().is_some_and(replaces_event);
        if let Some(failure) = transaction.deferred_failure.take()
            && !replaced
        {
            return Err(with_stop_point(
                *failure,
                self.context,
                transaction.position(),
                transaction.gtid.as_ref(),
            ));
        }

        if transaction.has_skipped_statements {
            Box::pin(self.record_skipped_statements(&transaction)).await?;
        }

        self.state.poll_concurrent_ddl().await?;
        let location = TransactionLocation::from_transaction(&transaction);
        let start = transaction.position().clone();
        let gtid = transaction.gtid.clone();
        let context = self.context;
        let stop =
            |failure: Failure| with_stop_point(location.locate(failure), context, &start, gtid.as_ref());

        if let Some(statement) = &transaction.ddl {
            self.ddl.admit_lookalikes(&mut self.state, statement).await.map_err(stop)?;
        }
        self.ddl_origins
            .check_and_mark(&self.state, self.rows.loop_guard(), &txn, &transaction)
            .map_err(stop)?;
        self.side_effects
            .check_statement_writes(self.state.tables_mut(), &transaction)
            .await
            .map_err(stop)?;

        if let Some(load) = self.rows.load {
            load.begin_transaction(&transaction);
        }

        let XaResolution { prepare_txn, excluded_xid } = match transaction.xa.take() {
            // A skipped or replaced XA PREPARE is not held: it enters the executed set at once.
            Some(XaStep::Prepare(xid)) if !replaced => {
                return match operator {
                    None => self.hold_prepared_xa(xid, txn, transaction).map_err(stop),
                    Some(operator) => Err(stop(xa_prepare_operator_error(operator.kind()))),
                };
            }
            Some(XaStep::Prepare(_)) | None => XaResolution::default(),
            Some(step) => self.resolve_xa(&step, &mut transaction, replaced).map_err(stop)?,
        };

        if self.state.catalog().merges_shards && !Box::pin(self.state.wait_while_paused(&transaction)).await?
        {
            return Ok(());
        }

        self.recent.record(&txn, &start, transaction.end.pos);
        if let Some(prepare_txn) = prepare_txn {
            if replaced {
                // Record the XA PREPARE first. If the worker crashes afterwards, the binlog operator is still
                // pending.
                self.state.wait_for_concurrent_ddl().await?;
                self.state.flush().await?;
                self.target.skip_transaction(&prepare_txn).await?;
            } else {
                self.state.batcher_mut().attach_to_next(prepare_txn);
            }
        }

        if replaced {
            // The transaction still took effect on the source, and may have been DDL.
            self.side_effects.clear_caches(self.state.tables_mut());
        } else {
            self.side_effects
                .check_side_effects(self.state.tables_mut(), &transaction)
                .await
                .map_err(stop)?;
        }

        let affects_load =
            transaction.ddl.is_some() && Box::pin(self.before_load_ddl(&txn, &transaction)).await?;
        let Self { state, rows, ddl, operators, .. } = self;
        let result = match (&operator, &transaction.ddl) {
            (Some(operator), _) => {
                let mut executor = OperatorExecutor::new(self.context, state, rows, ddl, operators);
                Box::pin(executor.apply_operator(operator, &txn, &transaction)).await
            }
            (None, Some(statement)) => {
                let event = DdlEvent { txn: &txn, transaction: &transaction, statement };
                Box::pin(ddl.apply_ddl(state, rows, operators, event, Vec::new())).await
            }
            (None, None) => rows.apply_rows(state, &txn, &transaction).await,
        };

        if !self.operators.list().is_empty() {
            let running_ddl = if self.target.is_ddl_running() { self.recent.ddl_start() } else { None };
            let open = running_ddl.iter().flatten().chain(self.prepared_xa.start_positions());
            self.operators.consume_passed(&transaction.end, operator.as_ref(), open);
        }
        result.map_err(stop)?;

        if let Some(xid) = excluded_xid {
            Box::pin(self.forget_excluded_xa(&xid)).await?;
        }
        if affects_load {
            Box::pin(self.after_load_ddl(&transaction)).await?;
        }
        Ok(())
    }

    /// Handles the XA COMMIT or XA ROLLBACK of `transaction`, which receives the prepared rows if it commits them.
    /// `replaced` means that a binlog operator skips or replaces the transaction.
    fn resolve_xa(
        &mut self,
        step: &XaStep,
        transaction: &mut Transaction,
        replaced: bool,
    ) -> Result<XaResolution, Failure> {
        let is_unknown = matches!(step, XaStep::Commit(xid) if self.prepared_xa.start_of(xid).is_none());
        let is_absorbed = is_unknown && self.rows.load.is_some_and(|load| load.absorbs_unknown_commit());
        let needs_no_rows = replaced || is_absorbed || self.is_excluded_xa(step.xid());
        let resolved = self.prepared_xa.resolve(step, transaction, needs_no_rows);

        let has_record = self.state.catalog().excluded_xa(&step.xid().to_string()).is_some();
        let excluded_xid = if has_record { Some(step.xid().clone()) } else { None };
        self.context.status.sync.set_prepared_xa(self.prepared_xa.status_text());
        Ok(XaResolution { prepare_txn: resolved?, excluded_xid })
    }

    /// Keeps a prepared XA transaction until its commit or rollback. It remains a gap in the executed set
    /// until then.
    fn hold_prepared_xa(&mut self, xid: Xid, txn: TxnId, transaction: Transaction) -> Result<(), Failure> {
        let start = transaction.start.clone();
        self.prepared_xa.insert(xid, txn.clone(), transaction)?;
        self.target.hold_transaction(&txn, &start)?;
        self.checkpoint.positions.mark_hole(&txn);
        self.context.status.sync.set_prepared_xa(self.prepared_xa.status_text());
        Ok(())
    }
}

fn xa_prepare_operator_error(kind: OperatorKind) -> Failure {
    if kind == OperatorKind::OperatorOverwrite {
        return Failure::new(
            Code::InvalidOperation,
            "cannot overwrite rows at the XA PREPARE of a transaction",
        )
        .workaround(
            "Run `binlog revert` and `resume-task`. A duplicate key stops the task at the XA COMMIT.",
        );
    }
    Failure::new(Code::InvalidOperation, "cannot inject statements before the XA PREPARE of a transaction")
        .workaround("Run binlog inject at the position of the transaction's XA COMMIT.")
}
