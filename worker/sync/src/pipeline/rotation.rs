//! Follows the stream into a new binlog file, and moves the checkpoint there before the file's first transaction.
//!
//! A source may purge a file as soon as no client reads it. The periodic checkpoint is up to a second old, so a task that
//! restarts within that second would need the previous file, although all of its transactions are applied.
use dm_binlog::{BinlogPosition, EventHeader, FormatDescription};
use dm_worker_db::failure::Failure;

use super::Pipeline;

impl Pipeline<'_> {
    /// Handles the first event of a binlog file.
    pub(super) async fn handle_file_start(
        &mut self,
        header: &EventHeader,
        format: &FormatDescription,
    ) -> Result<(), Failure> {
        self.reads_own_file =
            header.server_id == self.context.identity.server_id || !self.context.status.sync.is_relayed();
        self.check_for_source_restart(header, format).await?;
        self.checkpoint.echoes.lock().record_rotation();
        self.release_excluded_xa().await?;
        self.check_for_renamed_binlog().await
    }

    /// Waits until the transactions of the previous files are applied, and writes a checkpoint that needs none of these
    /// files. The first transaction of the current file begins at `start`.
    pub(super) async fn enter_file(&mut self, start: &BinlogPosition) -> Result<(), Failure> {
        let previous = std::mem::replace(&mut self.transaction_file, start.file.clone());
        if previous.is_empty() {
            return Ok(());
        }

        self.state.flush().await?;
        self.context.drain.run_until_cancelled(self.target.drain_rows()).await.transpose()?;

        self.target.advance_resume_position(start);
        self.offer_location(start);
        let created = self.fingerprint_candidates.file_created_at();
        self.checkpoint.fingerprint.record_rotation(&start.file, created);
        self.checkpoint.write().await
    }
}
