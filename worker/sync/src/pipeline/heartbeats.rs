//! Handles the heartbeats of an idle source.
use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_target::ExecutedSet;
use dm_worker_db::failure::{Failure, RetryPolicy};

use super::Pipeline;

/// The number of heartbeats between two queries for the end of the binlog. An idle source sends one per
/// second.
const HEARTBEATS_PER_RESET_CHECK: u32 = 10;

impl Pipeline<'_> {
    /// Advances the stream to the position of a heartbeat.
    pub(super) async fn handle_heartbeat(&mut self, file: &[u8], pos: u64) -> Result<(), Failure> {
        let mut position = self.assembler.position().clone();
        if file == position.file.as_bytes() && pos >= position.pos && !self.assembler.in_transaction() {
            // The source has sent every event before this position, or has omitted it as already applied.
            position.pos = pos;
            self.advance_idle_position(&position);
            self.hold.record_idle_position(&position);
            self.offer_idle_location(&position);
        }

        self.context.status.sync.record_event(0, &position);
        self.state.refresh_shard_report()?;
        self.check_for_binlog_reset().await
    }

    /// Advances the checkpoint to the end of an idle source's binlog, so that earlier files can be purged
    /// even if no transaction arrives.
    pub(super) fn advance_idle_position(&self, position: &BinlogPosition) {
        let checkpoint = self.checkpoint;
        let by_gtid = !matches!(self.executed_at_start, ExecutedSet::Position(_));
        checkpoint.positions.record_sent_up_to(position, by_gtid);

        let read = BinlogPosition::new(&position.file, self.assembler.position().pos);
        if !self.state.has_open_batch() && self.target.advance_resume_position(&read) {
            checkpoint.positions.record_idle_position(position);
            checkpoint
                .fingerprint
                .record_rotation(&position.file, self.fingerprint_candidates.file_created_at());
        }
    }

    /// Counts a heartbeat, and periodically fails if the source's binlog ends before the position already
    /// read. After a reset of the binlog, the dump thread can keep sending heartbeats as if the source were
    /// idle.
    async fn check_for_binlog_reset(&mut self) -> Result<(), Failure> {
        self.heartbeats += 1;
        if self.context.status.sync.is_relayed() || self.heartbeats < HEARTBEATS_PER_RESET_CHECK {
            return Ok(());
        }
        self.heartbeats = 0;

        let end = self.state.tables_mut().source_catalog().binlog_end().await?.position;
        let read_position = self.assembler.position();
        if end >= *read_position {
            return Ok(());
        }

        // The next attempt checks whether the source still has the applied transactions.
        Err(Failure::new(
            Code::BinlogRead,
            format!(
                "the source's binlog may have been reset: it ends at {}, but the task has already read up \
                 to {}",
                end.text(),
                read_position.text()
            ),
        )
        .workaround(
            "The task retries, and checks that the source still has the applied transactions. Find out whether \
             the binlog was reset or the server was replaced.",
        )
        .retry_policy(RetryPolicy::Retry))
    }
}
