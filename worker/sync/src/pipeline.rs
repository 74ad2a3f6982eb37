//! The main loop of the sync unit: assembles binlog events into transactions and dispatches each transaction.
//!
//! | component | handles |
//! |---|---|
//! | [`Assembler`] | events, until their transaction is complete |
//! | [`PreparedXa`] | XA transactions, from XA PREPARE to XA COMMIT or XA ROLLBACK |
//! | [`FingerprintCandidates`] | transactions that can serve as the source fingerprint |
//! | [`RowApplier`] | row events |
//! | [`DdlExecutor`] | DDL statements |
//! | `OperatorExecutor` | transactions for which a binlog operator is set |
mod dispatch;
mod excluded_xa;
mod failures;
mod heartbeats;
mod key_look_ahead;
mod load_stream;
mod mariadb_gtids;
mod renamed_binlog;
mod rotation;
mod source_restarts;
mod statement_skips;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use dm_binlog::{BinlogPosition, Decoder, Event, GtidSet};
use dm_replication::StartAt;
use dm_table_state::Shutdown;
use dm_target::{ExecutedSet, ResumeState};
use dm_worker_core::{
    context::SubtaskContext,
    metrics::SubtaskSyncMetrics,
    online_load::{OnlineLoad, Until},
    rules::Rules,
    stream::{BinlogReader, LastEvent},
    tables::TableRegistry,
    transaction::{
        Assembler, ExcludedTables, GtidOrder, PreparedXa, RecentTransactions, SpoolSpace, Transaction,
        is_caused_by_event,
    },
};
use dm_worker_db::{failure::Failure, source::SourceGtids};
use tracing::info;

use self::{mariadb_gtids::PositionSwitch, source_restarts::SourceRuns};
use super::{
    apply_state::ApplyState,
    checkpoint::{
        fingerprint_candidates::{FinalEvent, FingerprintCandidates},
        writer::CheckpointWriter,
    },
    ddl::{DdlExecutor, DdlOrigins, register_shards, track_wider_tables},
    hold::HoldPoint,
    pending_operators::PendingOperators,
    rows::{applier::RowApplier, batcher::Batcher, side_effects::SideEffectGuard},
    start::StreamStart,
    stop_point::with_stop_point,
    target::SyncTarget,
};

/// How long a stopping subtask that merges shards waits for its concurrent DDL statement.
const SHARD_DDL_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// After skipping this many applied transactions, an attempt stores its position at once. Otherwise each of several
/// failovers in quick succession would read more of the binlog again than the previous one.
const SKIPS_BEFORE_EARLY_CHECKPOINT: u64 = 1000;

/// A transaction that waits for the end of a round of the load.
struct BlockedTransaction {
    transaction: Transaction,
    final_event: FinalEvent,
}

/// Reads and applies the binlog during one attempt of the sync unit.
pub(crate) struct Pipeline<'a> {
    context: &'a SubtaskContext,
    metrics: &'a SubtaskSyncMetrics,
    target: SyncTarget<'a>,
    checkpoint: &'a CheckpointWriter<'a>,
    recent: &'a RecentTransactions,
    decoder: Decoder,
    assembler: Assembler,
    /// The file position at which the stream was requested. Its file is empty for a request by GTID.
    begin: BinlogPosition,
    /// The executed set when the stream started. Its transactions are skipped.
    executed_at_start: ExecutedSet,
    /// The transactions that were skipped since the start or the last early checkpoint.
    skipped: u64,
    fingerprint_candidates: FingerprintCandidates,
    prepared_xa: PreparedXa,
    /// The order of the GTIDs, if the task identifies transactions by MariaDB GTID.
    gtid_order: Option<GtidOrder>,
    /// The switch for which the pipeline has stopped.
    position_switch: Option<PositionSwitch>,
    state: ApplyState<'a>,
    rows: RowApplier<'a>,
    ddl: DdlExecutor<'a>,
    operators: PendingOperators<'a>,
    /// Whether this attempt has stored in the ledger that it skips statements.
    has_stored_statement_skip: bool,
    side_effects: SideEffectGuard<'a>,
    ddl_origins: DdlOrigins,
    hold: HoldPoint<'a>,
    /// The heartbeats since the last query for the end of the binlog.
    heartbeats: u32,
    /// The event after which a lost stream resumes. It is tracked only while a concurrent DDL statement runs.
    last_event: LastEvent,
    blocked: Option<Box<BlockedTransaction>>,
    /// Whether the current binlog file belongs to the attempt's server. A relay log may begin with another server's.
    reads_own_file: bool,
    source_runs: SourceRuns,
    /// The beginning of the current binlog file.
    file_start: BinlogPosition,
    /// The file of the previous transaction, or else of the stream's start. It is empty after a start by GTID.
    transaction_file: String,
    /// Whether the load has needed the source for the keys of the last transaction.
    should_look_ahead: bool,
    /// Set for the relay log of a previous source server, to the transactions that the current server has.
    surviving_gtids: Option<SourceGtids>,
    /// Whether such a relay log has no further transaction to apply.
    has_finished_previous_server: bool,
}

impl<'a> Pipeline<'a> {
    pub(crate) fn new(
        context: &'a SubtaskContext,
        metrics: &'a SubtaskSyncMetrics,
        target: SyncTarget<'a>,
        checkpoint: &'a CheckpointWriter<'a>,
        recent: &'a RecentTransactions,
        start: StreamStart,
        resume: &ResumeState,
    ) -> Result<Self, Failure> {
        let begin = match &start.at {
            StartAt::Position(position) => position.clone(),
            StartAt::Gtid(_) => BinlogPosition::first_event(""),
        };
        let gtid_order = match &start.at {
            StartAt::Gtid(GtidSet::MariaDb(gtids)) => Some(GtidOrder::starting_after(gtids.clone())),
            _ => start.gtids_at_start.map(GtidOrder::starting_at),
        };

        let space = SpoolSpace::for_subtask(context);
        let mut assembler = Assembler::new(begin.clone(), Arc::clone(&space));
        assembler.set_source(&context.identity);
        assembler.set_excluded_tables(ExcludedTables::new(Rules::for_attempt(context)?));

        let batcher = Batcher::new(target, context, resume);
        let operators = PendingOperators::new(context);
        assembler.set_operators(operators.list().clone());
        assembler.skips_statements_before = operators.statement_skip_end();
        let source_runs = SourceRuns::new(context, start.fingerprint.as_ref());

        Ok(Self {
            context,
            metrics,
            target,
            checkpoint,
            recent,
            decoder: Decoder::new(context.identity.flavor),
            assembler,
            transaction_file: begin.file.clone(),
            begin,
            fingerprint_candidates: FingerprintCandidates::new(&context.identity, &start.executed),
            executed_at_start: start.executed,
            skipped: 0,
            prepared_xa: PreparedXa::new(space),
            gtid_order,
            position_switch: None,
            state: ApplyState::new(context, target, checkpoint, start.tables, batcher),
            rows: RowApplier::new(context, metrics, start.safe_mode),
            ddl: DdlExecutor::new(context, metrics, checkpoint, recent, start.done_ddl),
            operators,
            has_stored_statement_skip: false,
            side_effects: SideEffectGuard::new(context),
            ddl_origins: DdlOrigins::default(),
            hold: HoldPoint::new(context),
            heartbeats: 0,
            last_event: LastEvent::default(),
            blocked: None,
            reads_own_file: false,
            source_runs,
            file_start: BinlogPosition::default(),
            should_look_ahead: false,
            surviving_gtids: start.surviving_gtids,
            has_finished_previous_server: false,
        })
    }

    /// Applies the binlog until an error occurs, `context.drain` is cancelled or a GTID is out of order. Submits
    /// all earlier transactions to the target before it returns.
    pub(crate) async fn run(
        &mut self,
        reader: &mut BinlogReader,
        load: Option<&'a dyn OnlineLoad>,
    ) -> Result<(), Failure> {
        self.rows.load = load;
        self.state.is_loading = load.is_some();
        if reader.started_from_relay {
            self.allow_events_before_start();
        }
        self.operators.consume_executed(&self.target.executed());
        self.read_source_settings().await?;

        match self.apply_stream(reader, load).await {
            Ok(()) => Ok(()),
            Err(failure) => Err(self.wind_down_after(failure).await),
        }
    }

    /// Reads what the attempt must know before its first event, and stores the definitions that this has changed.
    async fn read_source_settings(&mut self) -> Result<(), Failure> {
        let tables = self.state.tables_mut();
        self.assembler.author.collations = Arc::new(tables.source_catalog().collations().await?);
        self.source_runs.current_start = tables.source_catalog().start_time().await?;
        tables.list_source_tables().await;
        tables.read_charsets().await?;
        track_wider_tables(self.context, tables).await;

        if self.state.stage_changed_definitions().await {
            self.checkpoint.write().await?;
        }
        Ok(())
    }

    /// Runs the event loop, under the control of the `load` if there is one. Then waits for a concurrent DDL statement
    /// that should not be aborted.
    async fn apply_stream(
        &mut self,
        reader: &mut BinlogReader,
        load: Option<&'a dyn OnlineLoad>,
    ) -> Result<(), Failure> {
        register_shards(self.context, &mut self.state).await?;
        match load {
            Some(load) => self.run_load(reader, load).await?,
            None => Box::pin(self.event_loop(reader, None)).await?,
        }

        if self.surviving_gtids.is_some() {
            // The end of a previous server's relay log is no reason to abort a running DDL statement, so wait for it.
            let ended = self.context.drain.run_until_cancelled(self.state.wait_for_concurrent_ddl()).await;
            ended.unwrap_or(Ok(()))?;
        }
        if self.state.catalog().merges_shards {
            // Other shards are blocked until a running DDL statement has released its turn, so it gets time to finish.
            let ended =
                tokio::time::timeout(SHARD_DDL_STOP_TIMEOUT, self.state.wait_for_concurrent_ddl()).await;
            ended.unwrap_or(Ok(()))?;
        }
        Ok(())
    }

    /// Releases everything but the table definitions.
    pub(crate) fn into_tables(self) -> TableRegistry {
        self.state.into_tables()
    }

    /// Handles events until the subtask is stopped, or a load needs control. Flushes the open batch whenever no
    /// event is ready and a lane is idle.
    async fn event_loop(
        &mut self,
        reader: &mut BinlogReader,
        until: Option<Until<'_>>,
    ) -> Result<(), Failure> {
        let interrupt = match until {
            Some(Until::Cancelled(token)) => token,
            _ => &self.context.drain,
        };

        let mut desired = self.context.desired.clone();
        loop {
            // Checkpoints and progress reports run in this async task too. While events are always ready, nothing else
            // in this loop yields, so they would never run.
            tokio::task::consume_budget().await;

            self.refresh_operators();
            if self.operators.statement_skips().next().is_some() {
                Box::pin(self.end_statement_skips()).await?;
            }
            if until.is_some_and(|until| self.has_reached(until)) {
                return self.state.flush().await;
            }

            if self.should_look_ahead {
                self.should_look_ahead = false;
                if let Some(load) = self.rows.load {
                    key_look_ahead::announce_queued_rows(load, self.decoder.clone(), reader);
                    load.compare_announced_keys().await?;
                }
            }

            let event = match reader.try_next() {
                Some(event) => event,
                None if !self.state.has_open_batch() => {
                    // The stream is not drained while the rest of a transaction has yet to arrive.
                    let is_between_transactions = !self.assembler.in_transaction();
                    self.context.status.sync.set_drained(is_between_transactions);
                    let position =
                        if is_between_transactions { Some(self.assembler.position()) } else { None };
                    self.hold.confirm_while_idle(&mut self.state, position).await?;
                    self.state.follow_pauses().await?;

                    let _waiting = self.metrics.read_duration.start_timer();
                    tokio::select! {
                        event = reader.next() => event,
                        ended = self.target.wait_for_ddl(), if self.state.has_concurrent_ddl() => {
                            ended?;
                            self.state.poll_concurrent_ddl().await?;
                            continue;
                        }
                        () = self.hold.changed() => continue,
                        Ok(()) = desired.changed() => continue,
                        () = interrupt.cancelled() => return Ok(()),
                        () = self.context.drain.cancelled() => return Ok(()),
                    }
                }
                None => tokio::select! {
                    biased;
                    // The task has caught up, so a small batch is sent at once. While all lanes are busy,
                    // waiting for more events adds no latency.
                    () = self.target.wait_for_idle_lane() => {
                        self.state.flush().await?;
                        continue;
                    }
                    event = reader.next() => event,
                    () = self.context.drain.cancelled() => return self.state.flush().await,
                },
            };

            let event = match event {
                Ok(event) => event,
                Err(end) if self.surviving_gtids.is_some() => {
                    info!(%end, "reached the end of the previous source server's relay log");
                    return self.state.flush().await;
                }
                Err(failure) => {
                    self.reconnect_during_ddl(reader, failure).await?;
                    continue;
                }
            };

            if self.context.drain.is_cancelled() {
                return self.state.flush().await;
            }

            self.context.status.sync.set_relayed(reader.is_relayed());
            self.handle_event(&event).await?;

            // A stop can interrupt a transaction, such as DDL that waits for other shards. Another iteration would
            // report the stream as drained, and so that transaction as applied.
            if self.must_stop() {
                return self.state.flush().await;
            }

            if self.state.has_concurrent_ddl() && !self.assembler.is_event_split() {
                self.last_event.record_event(&event);
            } else {
                self.last_event = LastEvent::default();
            }
        }
    }

    /// Decodes one binlog event, and applies the transaction that the event completes, if any.
    async fn handle_event(&mut self, raw: &Bytes) -> Result<(), Failure> {
        let begin = self.assembler.position().pos;
        let decoded = self.assembler.decode(&mut self.decoder, raw);
        let Some((header, event)) = decoded.map_err(|failure| self.assembler.add_location(failure))? else {
            return Ok(());
        };

        self.metrics.event_size.observe(header.event_size.into());
        self.fingerprint_candidates.record_times(&header, &event);

        if let Event::MariaGtidList(list) = &event
            && let Some(order) = &mut self.gtid_order
        {
            order.record_gtid_list(&list.gtids);
        }
        if let Event::Format(format) = &event {
            Box::pin(self.handle_file_start(&header, format)).await?;
        }
        if matches!(event, Event::Stop) {
            self.source_runs.end_so_far = Shutdown::Clean;
        }
        if let Event::Heartbeat(file) = &event {
            return self.handle_heartbeat(file, header.log_pos.into()).await;
        }

        self.refresh_operators();
        let read = match self.assembler.push_event(&mut self.decoder, &header, &event, raw) {
            Err(failure) if is_caused_by_event(&failure) && self.may_have_applied_open_transaction() => {
                self.assembler.defer_failure(failure, &header, &event)
            }
            read => read,
        };
        let finished = read.map_err(|failure| {
            let (at, gtid) = self.assembler.current_start();
            with_stop_point(failure, self.context, at, gtid)
        })?;

        if finished.is_some() {
            // Clear the flag before the position advances. A status report would otherwise show this
            // transaction as applied.
            self.context.status.sync.set_drained(false);
        }
        self.context.status.sync.record_event(header.timestamp, self.assembler.position());

        let Some(transaction) = finished else { return Ok(()) };
        let final_event = FinalEvent { begin, hash: self.assembler.hash_event(&self.decoder, &header, raw) };
        self.handle_transaction(transaction, final_event).await
    }

    /// Returns whether the transaction that is being read may turn out to be in the executed set.
    fn may_have_applied_open_transaction(&self) -> bool {
        self.assembler.open.as_ref().is_some_and(|open| open.may_be_in(&self.executed_at_start))
    }

    /// Applies a completely read transaction, and offers it to the checkpoint.
    async fn handle_transaction(
        &mut self,
        transaction: Transaction,
        final_event: FinalEvent,
    ) -> Result<(), Failure> {
        if let (Some(surviving), Some(gtid)) = (&self.surviving_gtids, &transaction.gtid)
            && !surviving.contains(gtid)
        {
            info!(%gtid, "the current source server lacks the next transaction of the previous server's relay log");
            self.has_finished_previous_server = true;
            return Ok(());
        }

        if let Some(load) = self.rows.load {
            if self.rows.deferred.is_full() || load.blocks(&transaction, self.state.tables_mut()).await? {
                self.blocked = Some(Box::new(BlockedTransaction { transaction, final_event }));
                return Ok(());
            }
            self.should_look_ahead = load.compares_keys_on_source()
                && key_look_ahead::compare_own_keys(load, &transaction).await?;
        }

        self.context.status.sync.begin_transaction(transaction.timestamp);
        self.hold.wait_before(&transaction, &mut self.state, &self.prepared_xa).await?;
        if self.gtid_order.is_some() && transaction.gtid.is_none() && transaction.start == self.begin {
            // The start position is after this transaction's GTID event, so the start GTIDs include the transaction,
            // and it is skipped.
            self.context.status.sync.end_transaction();
            return Ok(());
        }

        if transaction.start.file != self.transaction_file {
            Box::pin(self.enter_file(&transaction.start)).await?;
        }

        let txn = transaction.txn_id(&self.executed_at_start)?;
        if let (Some(order), Some(gtid)) = (&mut self.gtid_order, &transaction.gtid)
            && let Err(previous) = order.check(gtid)
        {
            return Box::pin(self.prepare_position_switch(&transaction, gtid, &previous)).await;
        }

        let source = self.state.tables_mut().source_catalog();
        let candidate = self
            .fingerprint_candidates
            .candidate_for(&transaction, &txn, final_event, &mut self.assembler, source)
            .await?;

        let is_executed = self.executed_at_start.contains(&txn);
        self.checkpoint.echoes.lock().record_transaction(&txn, &transaction);
        self.skipped += u64::from(is_executed);
        self.apply_transaction(txn, transaction, is_executed).await?;
        self.context.status.sync.end_transaction();
        self.state.refresh_shard_report()?;

        // A submitted transaction becomes the source fingerprint once it is applied. A concurrent DDL
        // statement is no candidate: it can take hours, and would hold back the later candidates.
        if let Some(candidate) = candidate
            && !(self.state.has_concurrent_ddl() && self.recent.ddl_of(&candidate.txn).is_some())
        {
            self.checkpoint.fingerprint.offer(candidate);
            self.offer_location(self.assembler.position());
            if !is_executed && self.skipped >= SKIPS_BEFORE_EARLY_CHECKPOINT {
                Box::pin(self.write_early_checkpoint()).await?;
            }
        }
        Ok(())
    }

    /// Waits until the transactions that were read are applied, and stores the position after them.
    async fn write_early_checkpoint(&mut self) -> Result<(), Failure> {
        self.skipped = 0;
        self.state.flush().await?;
        self.context.drain.run_until_cancelled(self.target.drain_rows()).await.transpose()?;
        self.checkpoint.write().await
    }
}
