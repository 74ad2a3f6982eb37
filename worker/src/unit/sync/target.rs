//! The target as the jobs of the sync unit know it: an error of the target protocol is a failure of the subtask.
use dm_binlog::BinlogPosition;
use dm_target::{
    Attachment, Batch, CheckpointUpdate, DdlBeside, DdlStep, Distance, ExecutedSet, TargetError, TxnId,
};

use crate::{context::SubtaskContext, failure::Failure, unit::target_failure};

/// This attempt's connections to the target.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    attachment: &'a Attachment,
    context: &'a SubtaskContext,
}

impl<'a> Target<'a> {
    pub fn new(attachment: &'a Attachment, context: &'a SubtaskContext) -> Self {
        Self { attachment, context }
    }

    fn failure(&self, error: &TargetError) -> Failure {
        target_failure(&self.context.process, &self.context.task, &self.context.source_id, error)
    }

    /// Everything that is applied.
    pub fn executed(&self) -> ExecutedSet {
        self.attachment.executed()
    }

    /// Everything that is applied below the first hole.
    pub fn low(&self) -> ExecutedSet {
        self.attachment.low()
    }

    pub fn set_ddl_origins(&self, txn: &TxnId, origins: Vec<u8>) {
        self.attachment.set_ddl_origins(txn, origins);
    }

    pub fn max_packet(&self) -> usize {
        self.attachment.max_packet()
    }

    pub fn distance(&self) -> Distance {
        self.attachment.distance()
    }

    /// Hands over a batch of rows.
    pub async fn submit(&self, batch: Batch) -> Result<(), Failure> {
        self.attachment.submit(batch).await.map_err(|e| self.failure(&e))
    }

    /// Waits until a lane has nothing to do.
    pub async fn idle_lane(&self) {
        self.attachment.idle_lane().await;
    }

    /// Waits until fewer batches than this are on their way.
    pub async fn below(&self, batches: u64) {
        self.attachment.below(batches).await;
    }

    /// Waits until everything that was handed over is applied.
    pub async fn drain(&self) -> Result<(), Failure> {
        self.attachment.drain().await.map_err(|e| self.failure(&e))
    }

    /// The same of the changes of these tables.
    pub async fn settled(&self, tables: &[u64]) -> Result<(), Failure> {
        self.attachment.settled(tables).await.map_err(|e| self.failure(&e))
    }

    /// Runs a DDL for which everything waits.
    pub async fn ddl(&self, step: DdlStep) -> Result<(), Failure> {
        self.attachment.ddl(step).await.map_err(|e| self.failure(&e))
    }

    /// Begins with a DDL while rows of other tables go on.
    pub async fn begin_ddl(&self, ddl: DdlBeside) -> Result<(), Failure> {
        self.attachment.begin_ddl(ddl).await.map_err(|e| self.failure(&e))
    }

    /// Whether such a DDL is being executed.
    pub fn has_ddl(&self) -> bool {
        self.attachment.has_ddl()
    }

    /// Waits for its end.
    pub async fn ddl_ended(&self) -> Result<(), Failure> {
        self.attachment.ddl_ended().await.map_err(|e| self.failure(&e))
    }

    /// Makes a transaction a member of the executed set without applying anything of it.
    pub async fn skip(&self, txn: &TxnId) -> Result<(), Failure> {
        self.attachment.skip(txn).await.map_err(|e| self.failure(&e))
    }

    /// Leaves a hole in the executed set for a transaction that begins there and joins later.
    pub fn hold(&self, txn: &TxnId, start: &BinlogPosition) -> Result<(), Failure> {
        self.attachment.hold(txn, start).map_err(|e| self.failure(&e))
    }

    /// Moves on the position from which a stream by position is read again, where no transaction ends; false while something before it is on
    /// its way.
    pub fn pass(&self, position: &BinlogPosition) -> bool {
        self.attachment.pass(position)
    }

    pub async fn checkpoint(&self, update: CheckpointUpdate) -> Result<(), Failure> {
        self.attachment.checkpoint(update).await.map_err(|e| self.failure(&e))
    }
}
