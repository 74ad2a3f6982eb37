//! The interface between a load and the binlog stream that runs during it (docs/internals/decisions/011-load-in-rounds.md).
//!
//! The target equals the source at the stream's position, restricted to the key ranges that the load has copied. The
//! load decides how far the stream advances, and which row changes the stream applies.
use dm_binlog::{BinlogLocation, BinlogPosition, RowsEvent, TableMap};
use dm_schema::TableName;
use dm_target::{Attachment, Batch, ResumeState, TxnId};
use dm_worker_db::failure::Failure;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::{
    context::SubtaskContext,
    key_bound::KeyBound,
    tables::{ReplicatedTable, SchemaTracker, TableRegistry},
    transaction::{Statement, Transaction},
    unit::UnitEnd,
};

/// Runs a load together with the subtask's binlog stream, and closes the attachment.
pub type StreamRunner = for<'a> fn(
    &'a SubtaskContext,
    &'a Attachment,
    &'a ResumeState,
    Option<&'a dyn OnlineLoad>,
) -> BoxFuture<'a, Result<UnitEnd, Failure>>;

/// The reason why a load ends before its tables are complete.
pub enum LoadHalt {
    /// The unit must drain, or the stream must restart.
    Stopped,
    Failed(Failure),
}

impl From<Failure> for LoadHalt {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// The condition on which the stream returns control to the load.
#[derive(Clone, Copy)]
pub enum Until<'a> {
    /// Every transaction before this position has been submitted.
    Position(&'a BinlogPosition),
    /// The token is cancelled, or the next transaction [has to wait](OnlineLoad::blocks).
    Cancelled(&'a CancellationToken),
}

/// The binlog stream, as a load controls it.
#[tonic::async_trait]
pub trait LoadStream: Send {
    async fn apply(&mut self, until: Until<'_>) -> Result<(), LoadHalt>;

    /// Waits until the submitted transactions are applied, stores the checkpoint, and returns its position.
    async fn commit(&mut self) -> Result<BinlogLocation, Failure>;

    /// Returns the table definitions at the stream's position.
    fn tables(&mut self) -> &mut TableRegistry;

    /// Submits the row events that the load has [deferred](OnlineLoad::defers).
    async fn apply_deferred(&mut self) -> Result<(), LoadHalt>;
}

/// A load, as the binlog stream consults it.
#[tonic::async_trait]
pub trait OnlineLoad: Sync {
    /// Copies all tables, and marks the load as finished.
    async fn run(&self, stream: &mut dyn LoadStream) -> Result<(), LoadHalt>;

    /// Returns whether a transaction must wait, because it may change rows that are being copied.
    async fn blocks(&self, transaction: &Transaction, tables: &mut TableRegistry) -> Result<bool, Failure>;

    /// Returns whether the stream must keep a row event of this table for [`LoadStream::apply_deferred`].
    fn defers(&self, table: &TableMap) -> bool;

    /// Returns whether [`Self::filter_rows`] needs the source for some table, so that events should be announced.
    fn compares_keys_on_source(&self) -> bool;

    /// Announces a row event that will be filtered soon. Returns false if the load has enough announced events.
    fn announce_rows(&self, rows: &RowsEvent<'_>) -> bool;

    /// Compares the keys of all announced events at once. Returns whether the comparison had to query the source.
    async fn compare_announced_keys(&self) -> Result<bool, Failure>;

    /// Announces the transaction whose events follow.
    fn begin_transaction(&self, transaction: &Transaction);

    /// Returns whether the commit of an XA transaction from before the start of the stream can be skipped, because
    /// all its rows will be copied later.
    fn absorbs_unknown_commit(&self) -> bool;

    /// Announces a row event of `table` whose referential actions the binlog lacks.
    async fn before_cascading_rows(
        &self,
        table: &TableMap,
        definitions: &SchemaTracker,
    ) -> Result<(), Failure>;

    /// Returns whether a row event of this table can be discarded without decoding it.
    fn discards(&self, table: &TableMap) -> bool;

    /// Returns whether a source table's target is going to be created again, so that its DDL must be skipped.
    fn is_detached(&self, table: &TableName) -> bool;

    /// Decides which part of an event the target needs. `already_reset` has the tables of earlier [`EventRouting::Reset`]s.
    async fn filter_rows(
        &self,
        rows: &RowsEvent<'_>,
        table: &ReplicatedTable,
        already_reset: &[TableName],
    ) -> Result<EventRouting, Failure>;

    /// Receives the rows that [`RowRouting`] has asked for, in the order of their changes.
    fn record_window_rows(&self, table: &TableName, rows: Vec<WindowRow>);

    /// Empties target tables, so that they are copied again. All earlier row changes must be applied.
    async fn reset(
        &self,
        tables: &[TableName],
        reason: &str,
        definitions: &SchemaTracker,
    ) -> Result<(), Failure>;

    /// Returns whether a statement must run between [`Self::before_ddl`] and [`Self::after_ddl`]. The stream stores
    /// its checkpoint before each of these calls.
    fn is_affected_by(&self, statement: &Statement) -> bool;

    async fn before_ddl(
        &self,
        txn: &TxnId,
        statement: &Statement,
        definitions: &SchemaTracker,
    ) -> Result<(), Failure>;

    async fn after_ddl(&self, statement: &Statement, definitions: &SchemaTracker) -> Result<(), Failure>;
}

/// A row that has changed while snapshots were opened: its key, and the statements that insert it unless it is deleted.
pub type WindowRow = (KeyBound, Option<Batch>);

/// The load's decision on a row event.
pub enum EventRouting {
    Apply,
    /// Each row has its own decision.
    Rows(Vec<RowRouting>),
    /// These target tables must be reset for the given reason, and the event must then be filtered again.
    Reset(Vec<TableName>, &'static str),
}

/// The load's decision on one row change. An UPDATE with only one copied image becomes a DELETE or an INSERT.
#[derive(Debug, Default)]
pub struct RowRouting {
    /// Whether the target has the row of the before image.
    pub has_before: bool,
    /// Whether the target needs the row of the after image.
    pub needs_after: bool,
    /// Whether the change replaces conflicting rows, which an earlier copy may have left.
    pub replaces: bool,
    /// The key of the before image, if the load has to learn that the row is gone.
    pub window_before: Option<KeyBound>,
    /// The key of the after image, if the load needs that image.
    pub window_after: Option<KeyBound>,
}
