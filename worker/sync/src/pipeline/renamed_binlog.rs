//! Follows a source that has restarted with another base name for its binlog files.
//!
//! The new files are numbered from 1, so their positions sort before those that are applied. The task therefore applies
//! the files with the previous name, and then starts a new generation of its executed set at the first new file.
use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_proto::error::Code;
use dm_target::ExecutedSet;
use dm_worker_core::transaction::GtidOrder;
use dm_worker_db::failure::Failure;
use tracing::warn;

use super::{Pipeline, mariadb_gtids::PositionSwitch};

impl Pipeline<'_> {
    /// Handles the first event of a binlog file. If the file sorts before the previous one, builds the executed set with
    /// which the next unit continues, unless the subtask is stopped first.
    pub(super) async fn check_for_renamed_binlog(&mut self) -> Result<(), Failure> {
        let start = BinlogPosition::first_event(&self.assembler.position().file);
        let previous = std::mem::replace(&mut self.file_start, start.clone());
        if start >= previous || start.is_comparable_with(&previous) {
            return Ok(());
        }

        let by_position = matches!(self.executed_at_start, ExecutedSet::Position(_));
        let has_prepared_xa = self.prepared_xa.start_positions().next().is_some();
        if self.rows.load.is_some() || (has_prepared_xa && by_position) {
            let pending =
                if has_prepared_xa { "an XA transaction is prepared" } else { "tables are being copied" };
            let message = format!(
                "the source's binlog continues in {} after {}, and positions with both names cannot be ordered while {pending}",
                start.file, previous.file
            );
            return Err(Failure::new(Code::SourceIdentityChanged, message)
                .reload_workaround(Code::LoadNotRestartable.entry().workaround));
        }
        if has_prepared_xa {
            // A new stream would start before the XA PREPARE, and so arrive here again. A task with GTIDs does not
            // depend on the order of files, so this stream continues.
            return Ok(());
        }

        self.state.flush().await?;
        let Some(drained) = self.context.drain.run_until_cancelled(self.target.drain()).await else {
            return Ok(());
        };
        drained?;
        self.state.wait_for_concurrent_ddl().await?;
        self.state.stage_changed_definitions().await;

        warn!(previous = %previous.file, next = %start.file, "the source has changed the name of its binlog");
        let mut fingerprint = self.fingerprint_candidates.file_fingerprint(&start.file);
        // MariaDB keeps a GTID state for each base name, so this file may repeat GTIDs. A request by GTID could then
        // omit the file, so the next stream resumes at its position.
        if let Some(gtids) = self.gtid_order.as_ref().and_then(GtidOrder::gtid_position) {
            fingerprint.resume_at =
                Some(BinlogLocation { position: start.clone(), gtids: gtids.to_string() });
        }

        // The generation 0 is a placeholder, because the target assigns the real generation.
        let executed =
            if by_position { ExecutedSet::up_to_position(0, start) } else { self.target.executed() };
        self.position_switch =
            Some(PositionSwitch { executed, fingerprint: self.checkpoint.fingerprint_text(fingerprint) });
        Ok(())
    }
}
