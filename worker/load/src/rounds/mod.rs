//! Alternates between copying key ranges and following the binlog (docs/internals/decisions/011-load-in-rounds.md).
//!
//! `order` chooses the tables of a round, `open` opens their snapshots, and `round` copies them. Meanwhile,
//! `row_filter` and `ddl` keep the stream within the copied ranges. `settle` resets the tables for which that is
//! impossible. `late_creation` creates many tables during the first rounds, and `rebuild` replaces tables.
//! `deferral` and `announced_keys` keep the stream from waiting.
mod announced_keys;
mod ddl;
mod deferral;
mod kept_ranges;
pub(crate) mod late_creation;
mod open;
pub(crate) mod order;
mod rebuild;
mod round;
pub(crate) mod row_filter;
mod settle;
pub(crate) mod state;

use std::time::Duration;

use dm_binlog::{BinlogPosition, RowsEvent, TableMap};
use dm_schema::TableName;
use dm_target::TxnId;
use dm_worker_core::{
    online_load::{EventRouting, LoadHalt, LoadStream, OnlineLoad, Until, WindowRow},
    tables::{ReplicatedTable, SchemaTracker, TableRegistry},
    transaction::{Statement, Transaction},
};
use dm_worker_db::failure::Failure;
use dm_worker_scan::{connect_to_same_server, read_binlog_end};
use mysql_async::Conn;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::info;

use self::{
    round::Setbacks,
    state::{Phase, Rounds},
};
use crate::{
    attempt::Load, errors::target_error, ledger::table::TableState, manifest::SnapshotPoint,
    start_location::report_start_location,
};

/// The stream has caught up if it takes less than this to reach the previous end of the binlog.
const CAUGHT_UP_TIME: Duration = Duration::from_secs(1);
/// Each pass raises that limit up to this time, because a distant or slow target takes longer for any commit.
const MAX_CAUGHT_UP_TIME: Duration = Duration::from_secs(8);
/// The longest pause before another attempt to open a round.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);
const BEHIND: &str = "the replication of the copied rows has not caught up with the source";

impl<'a> Rounds<'a> {
    pub(crate) fn new(load: &'a Load<'a>) -> Self {
        Self {
            load,
            phase: Mutex::default(),
            order: Mutex::default(),
            exposed: Mutex::default(),
            announced: Mutex::default(),
            last_late_change: Mutex::default(),
            uncreated: watch::Sender::new(late_creation::uncreated_tables(load)),
        }
    }

    /// Runs rounds until all tables are complete and indexed.
    async fn copy_all(&self, stream: &mut dyn LoadStream) -> Result<(), LoadHalt> {
        let Load { context, ledger, indexes, throttle, .. } = self.load;
        let mut conn = connect_to_same_server(context, "autocommit = 1").await?;
        let mut setbacks = Setbacks::default();
        let is_complete = || ledger.lock().incomplete().next().is_none();

        self.wait_for_first_table().await?;
        self.load.stall.set_obstacle(BEHIND);
        // Even complete tables of an earlier release are consistent only after their last snapshot, so the stream
        // catches up although no table may be left to copy.
        let mut position = self.catch_up(stream, &mut conn).await?;

        loop {
            let is_attached = Box::pin(self.rebuild_detached_tables(stream, &mut conn, &position)).await?;
            if is_attached && !is_complete() {
                setbacks = Box::pin(self.run_round(stream, &mut conn, &position, setbacks)).await?;
                self.settle(&stream.tables().tracker).await?;
            }
            ledger.compact().await?;

            if is_complete() {
                let completing = async {
                    indexes.build(|table| table.ranges.is_complete()).await?;
                    self.load.complete_target().await
                };
                self.follow_during(stream, Box::pin(completing)).await?;
                // The sync unit opens the binlog again, and the source may have purged what this stream has buffered.
                // Apply the binlog up to its end, so that the sync unit starts at a recent position.
                stream.apply(Until::Position(&read_binlog_end(&mut conn).await?)).await?;
                return Ok(());
            }

            let pause = async {
                sleep(setbacks.retry_delay().min(MAX_RETRY_DELAY)).await;
                throttle.wait().await;
                self.wait_for_round_of_tables().await
            };
            if !self.uncreated.borrow().is_empty() {
                self.load.stall.clear_obstacle();
            }
            self.follow_during(stream, pause).await?;

            if setbacks.retry_delay().is_zero() {
                self.load.stall.set_obstacle(BEHIND);
            }
            position = self.catch_up(stream, &mut conn).await?;
        }
    }

    /// Applies the binlog until little of it remains, so that the next window is short. Returns the position.
    async fn catch_up(
        &self,
        stream: &mut dyn LoadStream,
        conn: &mut Conn,
    ) -> Result<BinlogPosition, LoadHalt> {
        let mut limit = CAUGHT_UP_TIME;
        loop {
            let started = Instant::now();
            stream.apply(Until::Position(&read_binlog_end(conn).await?)).await?;
            let location = stream.commit().await?;
            if started.elapsed() < limit {
                return Ok(location.position);
            }

            self.load.stall.set_obstacle(BEHIND);
            limit = MAX_CAUGHT_UP_TIME.min(limit + CAUGHT_UP_TIME);
            let text = format!("none, until replication has caught up from {}", location.position.text());
            self.load.ledger.progress.set_snapshot(text);
        }
    }

    /// Applies the binlog while `work` runs.
    async fn follow_during(
        &self,
        stream: &mut dyn LoadStream,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), LoadHalt> {
        let done = CancellationToken::new();
        let working = async {
            let _done = done.drop_guard_ref();
            Ok(self.load.context.drain.run_until_cancelled(work).await.transpose()?)
        };
        let (worked, ()) = tokio::try_join!(working, stream.apply(Until::Cancelled(&done)))?;
        worked.ok_or(LoadHalt::Stopped)
    }

    /// Marks the load as finished. The target is consistent at the stream's position.
    async fn finish(&self, stream: &mut dyn LoadStream) -> Result<(), LoadHalt> {
        let Load { context, attachment, ledger, .. } = *self.load;
        if !context.subtask.task_mode.syncs() {
            let end = stream.commit().await?;
            {
                let mut state = ledger.lock();
                state.header.snapshots = vec![SnapshotPoint::new(context, &end)];
                state.header.tables.clear();
                for TableState { entry, .. } in state.tables.values_mut() {
                    entry.first_snapshot = 0;
                    entry.last_snapshot = 0;
                    entry.changes_during_read = false;
                }
                report_start_location(context, &state.manifest());
            }
            ledger.store().await?;
        }

        // The stream may have discarded changes of a table that it has since dropped.
        stream.commit().await?;
        attachment.finish_online_load().await.map_err(|e| target_error(context, &e))?;
        info!("load finished");
        Ok(())
    }
}

#[tonic::async_trait]
impl OnlineLoad for Rounds<'_> {
    async fn run(&self, stream: &mut dyn LoadStream) -> Result<(), LoadHalt> {
        self.recover(&stream.tables().tracker).await?;
        let background_ddl = async {
            // Creating tables and building indexes use the same extra connections, so the steps run one after the
            // other.
            Box::pin(self.create_remaining_tables()).await?;
            self.load.indexes.run(&CancellationToken::new()).await?;
            std::future::pending::<Result<!, Failure>>().await
        };

        tokio::select! {
            biased;
            Err(failure) = Box::pin(background_ddl) => return Err(failure.into()),
            failure = Box::pin(self.load.watch_servers()) => return Err(failure.into()),
            copied = Box::pin(self.copy_all(stream)) => copied?,
        }
        self.finish(stream).await
    }

    async fn blocks(&self, transaction: &Transaction, tables: &mut TableRegistry) -> Result<bool, Failure> {
        self.must_wait(transaction, tables).await
    }

    fn defers(&self, table: &TableMap) -> bool {
        let Phase::Copying { tables, defers: true, .. } = &*self.phase.lock() else { return false };
        tables.contains(&TableName::new(table.schema_lossy(), table.table_lossy()))
    }

    fn compares_keys_on_source(&self) -> bool {
        !self.announced.lock().is_empty()
    }

    fn announce_rows(&self, rows: &RowsEvent<'_>) -> bool {
        self.collect_keys(rows)
    }

    async fn compare_announced_keys(&self) -> Result<bool, Failure> {
        self.compare_collected_keys().await
    }

    fn begin_transaction(&self, transaction: &Transaction) {
        self.place_transaction(transaction);
    }

    fn absorbs_unknown_commit(&self) -> bool {
        if let Phase::Window(window) = &mut *self.phase.lock() {
            for table in window.tables.values_mut() {
                table.spoil();
            }
        }
        let state = self.load.ledger.lock();
        !state.header.is_live && state.tables.values().all(|table| !table.ranges.is_started)
    }

    async fn before_cascading_rows(
        &self,
        table: &TableMap,
        definitions: &SchemaTracker,
    ) -> Result<(), Failure> {
        if self.exposed.lock().is_empty() {
            return Ok(());
        }
        self.doubt_exposed_tables(&TableName::new(table.schema_lossy(), table.table_lossy()), definitions)
            .await
    }

    fn discards(&self, table: &TableMap) -> bool {
        self.has_no_use_for(&TableName::new(table.schema_lossy(), table.table_lossy()))
    }

    fn is_detached(&self, table: &TableName) -> bool {
        self.load.ledger.lock().is_detached(table)
    }

    async fn filter_rows(
        &self,
        rows: &RowsEvent<'_>,
        table: &ReplicatedTable,
        already_reset: &[TableName],
    ) -> Result<EventRouting, Failure> {
        self.route_event(rows, table, already_reset).await
    }

    fn record_window_rows(&self, table: &TableName, rows: Vec<WindowRow>) {
        if let Phase::Window(window) = &mut *self.phase.lock() {
            window.record(table, rows, self.load.max_packet);
        }
    }

    async fn reset(
        &self,
        tables: &[TableName],
        reason: &str,
        definitions: &SchemaTracker,
    ) -> Result<(), Failure> {
        for target in tables {
            for name in self.reset_target(target, reason, definitions).await?.reset {
                self.load.ledger.lock().table_mut(&name)?.entry.resets += 1;
                self.describe(&name, definitions)?;
            }
        }

        self.read_foreign_keys().await?;
        self.settle(definitions).await
    }

    fn is_affected_by(&self, statement: &Statement) -> bool {
        self.concerns(statement)
    }

    async fn before_ddl(
        &self,
        txn: &TxnId,
        statement: &Statement,
        definitions: &SchemaTracker,
    ) -> Result<(), Failure> {
        self.prepare_ddl(txn, statement, definitions).await
    }

    async fn after_ddl(&self, statement: &Statement, definitions: &SchemaTracker) -> Result<(), Failure> {
        self.complete_ddl(statement, definitions).await
    }
}
