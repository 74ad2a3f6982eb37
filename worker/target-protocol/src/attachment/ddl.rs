//! Executes DDL statements one at a time, and resolves the one that a previous owner has left unfinished.

use super::{Attachment, check_accepts_writes};
use crate::{
    ddl::{DdlDecision, DdlRecord, DdlStep},
    ddl_run::DdlLayout,
    error::TargetError,
    txn::TxnId,
};

impl Attachment {
    /// Drains all batches, then executes one DDL statement between its intent record and its done record.
    pub async fn execute_ddl(&self, step: DdlStep) -> Result<(), TargetError> {
        let _order = self.shared.order.lock().await;
        check_accepts_writes(&self.shared.state())?;
        self.shared.drained().await?;
        if let Some(txn) = &step.txn
            && self.shared.state().tracker.acked().contains(txn)
        {
            return Err(TargetError::Misuse { message: format!("the DDL of {txn} is already applied") });
        }

        self.shared.run_ddl(step).await
    }

    /// Executes a DDL statement of the load, followed by `more`, under one intent record while batches of
    /// other tables continue. The caller must first drain the affected tables with [`Self::drain_tables`].
    ///
    /// Concurrent calls run one at a time. `more` must be empty if the server executes DDL as jobs.
    pub async fn execute_load_ddl(&self, step: DdlStep, more: &[String]) -> Result<(), TargetError> {
        let (sql, starts) = join_statements(step.sql, more);
        self.shared.run_ddl_statements(DdlStep { sql, ..step }, DdlLayout::Serial(&starts)).await
    }

    /// Decides whether a DDL statement with an unknown outcome must run again, from the server's DDL jobs,
    /// its [`crate::DdlClass`], or a comparison of `SHOW CREATE` with the recorded definitions. Returns `None` if
    /// the operator must decide.
    pub async fn decide_ddl(&self, record: &DdlRecord) -> Result<Option<DdlDecision>, TargetError> {
        self.shared.decide_ddl(record).await
    }

    /// Applies `decision` to the unfinished DDL that the takeover found, and records the DDL as done.
    pub async fn resolve_ddl(&self, record: &DdlRecord, decision: DdlDecision) -> Result<(), TargetError> {
        self.shared.resolve_ddl(record, decision).await
    }

    /// Deletes the record of the unfinished DDL that the takeover found, so that other statements can replace
    /// it. Its transaction is not added to the executed set.
    pub async fn forget_ddl(&self, record: &DdlRecord) -> Result<(), TargetError> {
        self.shared
            .with_control_lane(async |shared, control| shared.forget_unfinished(control, record).await)
            .await
    }

    /// Returns the index of the statement of [`Self::execute_load_ddl`] that the target rejected.
    pub fn rejected_statement(&self) -> usize {
        self.shared.state().rejected_statement
    }

    /// Sets the text that the intent of each DDL statement of `txn` writes to the target's binlog, like [`crate::Batch::origins`].
    pub fn set_ddl_origins(&self, txn: &TxnId, origins: Vec<u8>) {
        let state = &mut *self.shared.state();
        state.ddl_origins.retain(|earlier, _| !state.tracker.acked().contains(earlier));
        if !origins.is_empty() {
            state.ddl_origins.insert(txn.clone(), origins);
        }
    }
}

/// Returns the statements as one request, and the offset of each statement.
pub(super) fn join_statements(mut sql: Vec<u8>, more: &[String]) -> (Vec<u8>, Vec<usize>) {
    let mut starts = vec![0];
    for statement in more {
        // A definition from a file may end in a line comment, so the semicolon goes on a new line.
        sql.extend_from_slice(b"\n;");
        starts.push(sql.len());
        sql.extend_from_slice(statement.as_bytes());
    }
    (sql, starts)
}
