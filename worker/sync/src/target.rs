//! Wraps the target protocol for the sync unit, and converts its errors to failures of the subtask.
use dm_binlog::BinlogPosition;
use dm_target::{
    Attachment, Batch, CheckpointUpdate, ConcurrentDdl, DdlStep, ExecutedSet, RoundTripTime, TargetError,
    TxnId,
};
use dm_worker_core::{
    context::SubtaskContext, status::StreamWait, target_server::target_failure, transaction::abbreviate_sql,
};
use dm_worker_db::failure::Failure;

/// This attempt's connections to the target.
#[derive(Clone, Copy)]
pub(crate) struct SyncTarget<'a> {
    attachment: &'a Attachment,
    context: &'a SubtaskContext,
}

impl<'a> SyncTarget<'a> {
    pub(crate) fn new(attachment: &'a Attachment, context: &'a SubtaskContext) -> Self {
        Self { attachment, context }
    }

    /// Converts an error of the target protocol to a failure of this subtask.
    fn convert_error(&self, error: &TargetError) -> Failure {
        target_failure(&self.context.process, &self.context.task, &self.context.source_id, error)
    }

    /// Returns the set of all transactions that the target has applied.
    pub(crate) fn executed(&self) -> ExecutedSet {
        self.attachment.executed()
    }

    /// Returns the applied transactions before the first gap in the executed set.
    pub(crate) fn low_watermark(&self) -> ExecutedSet {
        self.attachment.low_watermark()
    }

    /// Sets the encoded replication-loop marker that is written before the DDL of a transaction.
    pub(crate) fn set_ddl_origins(&self, txn: &TxnId, origins: Vec<u8>) {
        self.attachment.set_ddl_origins(txn, origins);
    }

    /// Returns the maximum size of a request to the target, in bytes.
    pub(crate) fn max_packet(&self) -> usize {
        self.attachment.max_packet()
    }

    /// Returns the network latency to the target, by which batches are sized.
    pub(crate) fn distance(&self) -> RoundTripTime {
        self.attachment.round_trip_time()
    }

    /// Returns the size up to which a batch may be enlarged at the target's current speed.
    pub(crate) fn rows_per_request(&self) -> u64 {
        self.attachment.rows_per_request()
    }

    /// Queues a batch of rows for a lane, without waiting for its commit.
    pub(crate) async fn submit(&self, batch: Batch) -> Result<(), Failure> {
        self.attachment.submit(batch).await.map_err(|e| self.convert_error(&e))
    }

    /// Returns those of `tokens` that a batch in flight has, or `None` if batches may not overlap.
    pub(crate) fn tokens_in_flight(&self, tokens: impl Iterator<Item = u64>) -> Option<Vec<u64>> {
        self.attachment.tokens_in_flight(tokens)
    }

    /// Returns whether a batch with this many row changes should have queries for the read-ahead.
    pub(crate) fn wants_reads(&self, rows: u64) -> bool {
        self.attachment.wants_reads(rows)
    }

    /// Returns the number of row changes whose pages can be read ahead, or `None` if no pages are read ahead.
    pub(crate) fn max_read_ahead_rows(&self) -> Option<u64> {
        self.attachment.max_read_ahead_rows()
    }

    /// Reports that no table is replicated until the target has executed `sql`.
    pub(crate) fn begin_ddl_wait(&self, sql: &str) -> StreamWait<'a> {
        self.context
            .status
            .stall
            .begin_stream_wait(format!("the target is executing {}", abbreviate_sql(sql)))
    }

    /// Waits until a lane has nothing to do.
    pub(crate) async fn wait_for_idle_lane(&self) {
        self.attachment.wait_for_idle_lane().await;
    }

    /// Waits until fewer than `batches` batches are queued or being applied.
    pub(crate) async fn wait_for_in_flight_below(&self, batches: u64) {
        self.attachment.wait_for_in_flight_below(batches).await;
    }

    /// Waits until all submitted batches are applied.
    pub(crate) async fn drain(&self) -> Result<(), Failure> {
        self.attachment.drain().await.map_err(|e| self.convert_error(&e))
    }

    /// Waits until all submitted batches are applied, but not for a concurrent DDL statement.
    pub(crate) async fn drain_rows(&self) -> Result<(), Failure> {
        self.attachment.wait_for_in_flight_below(1).await;
        self.attachment.failure().map_or(Ok(()), |error| Err(self.convert_error(&error)))
    }

    /// Waits until the submitted changes of the tables with these ids are applied.
    pub(crate) async fn drain_tables(&self, tables: &[u64]) -> Result<(), Failure> {
        self.attachment.drain_tables(tables).await.map_err(|e| self.convert_error(&e))
    }

    /// Executes a DDL step that blocks the rows of all tables, and waits for it.
    pub(crate) async fn execute_ddl(&self, step: DdlStep) -> Result<(), Failure> {
        let _wait = self.begin_ddl_wait(&String::from_utf8_lossy(&step.sql));
        self.attachment.execute_ddl(step).await.map_err(|e| self.convert_error(&e))
    }

    /// Starts a DDL statement during which the rows of other tables continue to be applied.
    pub(crate) async fn start_concurrent_ddl(&self, ddl: ConcurrentDdl) -> Result<(), Failure> {
        self.attachment.begin_ddl(ddl).await.map_err(|e| self.convert_error(&e))
    }

    /// Returns whether the target is still executing a concurrent DDL statement.
    pub(crate) fn is_ddl_running(&self) -> bool {
        self.attachment.has_ddl()
    }

    /// Waits until the target has finished the concurrent DDL statement.
    pub(crate) async fn wait_for_ddl(&self) -> Result<(), Failure> {
        self.attachment.wait_for_ddl().await.map_err(|e| self.convert_error(&e))
    }

    /// Waits for the concurrent DDL statement, whose done record may then share a commit with the next statement.
    pub(crate) async fn wait_for_previous_ddl(&self) -> Result<(), Failure> {
        self.attachment.wait_for_previous_ddl().await.map_err(|e| self.convert_error(&e))
    }

    /// Commits the done record that [`Self::wait_for_previous_ddl`] has postponed, unless it is committed.
    pub(crate) async fn record_postponed_ddl(&self) -> Result<(), Failure> {
        self.attachment.record_postponed_ddl().await.map_err(|e| self.convert_error(&e))
    }

    /// Adds a transaction to the executed set without applying it.
    pub(crate) async fn skip_transaction(&self, txn: &TxnId) -> Result<(), Failure> {
        self.attachment.skip(txn).await.map_err(|e| self.convert_error(&e))
    }

    /// Leaves a gap in the executed set for a transaction that begins at `start` and is applied later.
    pub(crate) fn hold_transaction(&self, txn: &TxnId, start: &BinlogPosition) -> Result<(), Failure> {
        self.attachment.mark_hole(txn, start).map_err(|e| self.convert_error(&e))
    }

    /// Advances the file position from which the stream would resume, although no transaction ends there.
    /// Returns `false` while an earlier transaction is still in flight.
    pub(crate) fn advance_resume_position(&self, position: &BinlogPosition) -> bool {
        self.attachment.advance_position(position)
    }

    /// Writes a checkpoint, together with the intent of `next_step` if there is one.
    pub(crate) async fn write_checkpoint(
        &self,
        update: CheckpointUpdate,
        next_step: Option<&DdlStep>,
    ) -> Result<(), Failure> {
        let written = match next_step {
            Some(step) => Box::pin(self.attachment.checkpoint_before_ddl(update, step)).await,
            None => self.attachment.checkpoint(update).await,
        };
        written.map_err(|e| self.convert_error(&e))
    }
}

/// Appends a position or a statement to a failure's message, so that the message still starts with what has failed.
pub(crate) fn with_detail(mut failure: Failure, detail: &str) -> Failure {
    failure.error.message = format!("{}, {detail}", failure.error.message);
    failure
}
