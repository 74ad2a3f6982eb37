//! Accounts for the statement-format DML that the assembler drops after `binlog skip-statements`.
//!
//! The switch is blocked without a gap. The pending operator blocks it at first. Before the operator is consumed, the
//! ledger stores that all tables need a comparison, and only one that begins afterwards counts.
use dm_binlog::BinlogPosition;
use dm_proto::worker::ErrorOperator;
use dm_table_state::Ledger;
use dm_worker_core::{transaction::Transaction, verification};
use dm_worker_db::failure::Failure;
use tracing::{debug, warn};

use super::Pipeline;

impl Pipeline<'_> {
    /// Outdates all tables before a transaction is applied without its statements, because the user may revert the
    /// operator before the stream reaches its end.
    pub(super) async fn record_skipped_statements(
        &mut self,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        let start = transaction.start.text();
        if self.has_stored_statement_skip {
            // A pool can log thousands of statements, so only the first one waits for the target.
            debug!(%start, "binlog operator: skipping further statements");
            verification::update(&self.context.status, Ledger::record_skipped_statements);
            return Ok(());
        }

        warn!(%start, "binlog operator: skipping the changes that were logged as statements");
        verification::update_and_save(self.context, Ledger::record_skipped_statements).await?;
        self.has_stored_statement_skip = true;
        Ok(())
    }

    /// Consumes the operators whose ranges the stream has left.
    pub(super) async fn end_statement_skips(&mut self) -> Result<(), Failure> {
        let ended =
            Vec::from_iter(self.operators.statement_skips().filter(|o| self.has_left_range(o)).cloned());
        if ended.is_empty() {
            return Ok(());
        }

        // Without the operator, the next attempt would stop at a skipped transaction that the checkpoint lacks.
        self.write_early_checkpoint().await?;
        if self.must_stop() {
            return Ok(());
        }
        verification::update_and_save(self.context, Ledger::record_skipped_statements).await?;

        for operator in &ended {
            self.operators.mark_consumed(operator, "the stream has left its range");
        }
        self.assembler.skips_statements_before = self.operators.statement_skip_end();
        self.has_stored_statement_skip = false;
        Ok(())
    }

    fn has_left_range(&self, operator: &ErrorOperator) -> bool {
        if !self.reads_own_file || self.assembler.in_transaction() || self.blocked.is_some() {
            return false;
        }

        let source = &self.context.identity;
        if !source.has_binlog_of(&operator.server) {
            // After a failover, the position means nothing. A previous server's relay log precedes the range.
            return !source.reads_previous_server();
        }

        // The statements of a prepared XA transaction change the source only at its commit.
        let end = BinlogPosition::new(&operator.file, operator.pos);
        self.read_position().has_reached(&end)
            && !self.prepared_xa.start_positions().any(|start| end.is_after(start))
    }
}
