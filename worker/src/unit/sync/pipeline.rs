//! The main loop of the sync unit: assembles binlog events into transactions and dispatches each transaction.
//!
//! | component | handles |
//! |---|---|
//! | [`Assembler`] | events, until their transaction is complete |
//! | [`PreparedXa`] | XA transactions, from XA PREPARE to XA COMMIT or XA ROLLBACK |
//! | [`FingerprintCandidates`] | transactions that can serve as the source fingerprint |
//! | [`RowApplier`] | row events |
//! | [`DdlExecutor`] | DDL statements |
//! | [`OperatorExecutor`] | transactions for which a binlog operator is set |
use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use dm_binlog::{BinlogPosition, Decoder, Event};
use dm_proto::{error::Code, worker::OperatorKind};
use dm_replication::StartAt;
use dm_target::{ExecutedSet, ResumeState, TxnId};
use tracing::warn;

use super::{
    apply_state::ApplyState,
    checkpoint::{fingerprint_candidates::FingerprintCandidates, writer::CheckpointWriter},
    ddl::{DdlEvent, DdlExecutor, DdlOrigins, register_shards},
    hold::HoldPoint,
    operators::{executor::OperatorExecutor, pending::PendingOperators, stop::with_stop_point},
    rows::{applier::RowApplier, batcher::Batcher, side_effects::SideEffectGuard},
    start::StreamStart,
    target::{SyncTarget, with_detail},
};
use crate::{
    context::SubtaskContext,
    failure::{Failure, RetryPolicy},
    metrics::SubtaskSyncMetrics,
    rules::Rules,
    source::{corrupt_event_failure, hash_event},
    stream::{BinlogReader, LastEvent},
    tables::registry::TableRegistry,
    transaction::{
        assembler::{Assembler, Transaction},
        excluded::ExcludedTables,
        gtid_order::GtidOrder,
        location::TransactionLocation,
        operators::{is_caused_by_event, replaces_event},
        prepared_xa::PreparedXa,
        recent::RecentTransactions,
        spool_space::SpoolSpace,
        xid::{XaStep, Xid},
    },
};

/// The number of heartbeats between two queries for the end of the binlog. An idle source sends one per
/// second.
const HEARTBEATS_PER_RESET_CHECK: u32 = 10;

/// How long a stopping subtask that merges shards waits for its concurrent DDL statement.
const SHARD_DDL_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads and applies the binlog during one attempt of the sync unit.
pub struct Pipeline<'a> {
    context: &'a SubtaskContext,
    metrics: &'a SubtaskSyncMetrics,
    target: SyncTarget<'a>,
    checkpoint: &'a CheckpointWriter<'a>,
    recent: &'a RecentTransactions,
    decoder: Decoder,
    assembler: Assembler,
    /// The executed set when the stream started. Its transactions are skipped.
    executed_at_start: ExecutedSet,
    fingerprint_candidates: FingerprintCandidates,
    prepared_xa: PreparedXa,
    gtid_order: GtidOrder,
    state: ApplyState<'a>,
    rows: RowApplier<'a>,
    ddl: DdlExecutor<'a>,
    operators: PendingOperators<'a>,
    side_effects: SideEffectGuard<'a>,
    ddl_origins: DdlOrigins,
    hold: HoldPoint<'a>,
    /// The heartbeats since the last query for the end of the binlog.
    heartbeats: u32,
    /// The event after which a lost stream resumes. It is tracked only while a concurrent DDL statement runs.
    last_event: LastEvent,
}

impl<'a> Pipeline<'a> {
    pub fn new(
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
            StartAt::Gtid(_) => BinlogPosition::new("", 4),
        };
        let gtid_order = GtidOrder::starting_after(&start.at);
        let space = SpoolSpace::for_subtask(context);
        let mut assembler = Assembler::new(begin, Arc::clone(&space));
        assembler.set_source(&context.identity);
        assembler.set_excluded_tables(ExcludedTables::new(Rules::for_attempt(context)?));
        let batcher = Batcher::new(target, context, resume);
        let operators = PendingOperators::new(context);
        assembler.set_operators(operators.list().clone());
        Ok(Self {
            context,
            metrics,
            target,
            checkpoint,
            recent,
            decoder: Decoder::new(context.identity.flavor),
            assembler,
            fingerprint_candidates: FingerprintCandidates::new(&context.identity, &start.executed),
            executed_at_start: start.executed,
            prepared_xa: PreparedXa::new(space),
            gtid_order,
            state: ApplyState::new(context, target, checkpoint, start.tables, batcher),
            rows: RowApplier::new(context, metrics, start.safe_mode),
            ddl: DdlExecutor::new(context, metrics, checkpoint, recent, start.done_ddl),
            operators,
            side_effects: SideEffectGuard::new(context),
            ddl_origins: DdlOrigins::default(),
            hold: HoldPoint::new(context),
            heartbeats: 0,
            last_event: LastEvent::default(),
        })
    }

    /// Applies the binlog until an error occurs or `context.drain` is cancelled. Submits all completely read
    /// transactions to the target before it returns.
    pub async fn run(&mut self, reader: &mut BinlogReader) -> Result<(), Failure> {
        if reader.started_from_relay {
            self.gtid_order.allow_events_before_start();
        }
        self.operators.consume_executed(&self.target.executed());
        self.assembler.author.collations =
            Arc::new(self.state.tables_mut().source_catalog().collations().await?);
        self.state.tables_mut().list_source_tables().await;
        self.state.tables_mut().read_charsets().await?;
        if self.state.stage_changed_definitions().await {
            self.checkpoint.write().await?;
        }
        let mut result = match register_shards(self.context, &mut self.state).await {
            Ok(()) => self.event_loop(reader).await,
            failed => failed,
        };
        if result.is_ok() && self.state.catalog().merges_shards {
            // Other shards are blocked until a running DDL statement has released its turn.
            let ended =
                tokio::time::timeout(SHARD_DDL_STOP_TIMEOUT, self.state.wait_for_concurrent_ddl()).await;
            result = ended.unwrap_or(Ok(()));
        }
        if let Err(failure) = &mut result
            && failure.error.is(Code::SourceLacksTransactions)
        {
            let position = format!(
                "executed set {}, binlog read up to {}",
                self.target.low_watermark(),
                self.assembler.position().text()
            );
            *failure = with_detail(failure.clone(), &position);
        }
        if let Err(failure) = &result
            && let Err(error) = self.state.flush().await
        {
            tracing::debug!(%failure, %error, "cannot send the transactions read before the error to the target; the next attempt reads \
             them again");
        }
        if let Err(failure) = &result
            && matches!(failure.retry_policy, RetryPolicy::Retry | RetryPolicy::Unreachable)
            && self.target.is_ddl_running()
        {
            warn!(%failure, "waiting for the running DDL on the target before retrying");
            // The result can be ignored, because the unit receives errors of the target from the attachment.
            self.context.drain.run_until_cancelled(self.target.wait_for_ddl()).await;
        }
        result
    }

    /// Releases everything but the table definitions.
    pub fn into_tables(self) -> TableRegistry {
        self.state.into_tables()
    }

    /// Handles events until the subtask is stopped. Flushes the open batch whenever no event is ready and a
    /// lane is idle.
    async fn event_loop(&mut self, reader: &mut BinlogReader) -> Result<(), Failure> {
        loop {
            // Checkpoints and progress reports run in this task too. While events are always ready, nothing else here yields.
            tokio::task::consume_budget().await;
            let event = match reader.try_next() {
                Some(event) => event,
                None if !self.state.has_open_batch() => {
                    // The stream is not drained while the rest of a transaction has yet to arrive.
                    self.context.status.sync.set_drained(!self.assembler.in_transaction());
                    let position = (!self.assembler.in_transaction()).then(|| self.assembler.position());
                    self.hold.confirm_while_idle(&mut self.state, position).await?;
                    let _waiting = self.metrics.read_duration.start_timer();
                    tokio::select! {
                        event = reader.next() => event,
                        ended = self.target.wait_for_ddl(), if self.state.has_concurrent_ddl() => {
                            ended?;
                            self.state.poll_concurrent_ddl().await?;
                            continue;
                        }
                        () = self.hold.changed() => continue,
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
            match self.state.has_concurrent_ddl() {
                true => self.last_event.record_event(&event),
                false => self.last_event = LastEvent::default(),
            }
        }
    }

    /// Reopens a lost binlog stream while a concurrent DDL statement runs. A new attempt would abort and
    /// restart that statement, which may have run for hours. Returns the stream's error `lost` if no DDL is
    /// running, if the DDL finishes first, or if the stream cannot be resumed.
    async fn reconnect_during_ddl(
        &mut self,
        reader: &mut BinlogReader,
        lost: Failure,
    ) -> Result<(), Failure> {
        if !self.state.has_concurrent_ddl() || lost.retry_policy != RetryPolicy::Unreachable {
            return Err(lost);
        }
        warn!(failure = %lost, "lost the binlog connection; reconnecting while the DDL on the target continues");
        self.state.flush().await?;
        self.context.status.sync.set_drained(false);
        let continued = tokio::select! {
            continued = self.last_event.resume_stream(self.context, &self.assembler.position().file) => continued,
            ended = self.target.wait_for_ddl() => ended.map(|()| None)?,
            () = self.context.drain.cancelled() => None,
        };
        std::mem::replace(reader, continued.ok_or(lost)?).stop().await;
        // The new stream starts at a file position, so the source does not omit the applied transactions.
        self.gtid_order.allow_events_before_start();
        Ok(())
    }

    /// Decodes one binlog event, and applies the transaction that the event completes, if any.
    async fn handle_event(&mut self, raw: &Bytes) -> Result<(), Failure> {
        let begin = self.assembler.position().pos;
        let decoded = self.decoder.decode(raw);
        let (header, event) = decoded.map_err(|e| {
            self.assembler.add_location(corrupt_event_failure(self.assembler.position().text(), e))
        })?;
        self.metrics.event_size.observe(raw.len() as f64);
        self.fingerprint_candidates.record_times(&header, &event);
        if let Event::MariaGtidList(list) = &event {
            self.gtid_order.record_gtid_list(&list.gtids);
        }
        if let Event::Heartbeat(file) = &event {
            let mut position = self.assembler.position().clone();
            let pos = u64::from(header.log_pos);
            if *file == position.file.as_bytes() && pos >= position.pos && !self.assembler.in_transaction() {
                // The source has sent every event before this position, or has omitted it as already applied.
                position.pos = pos;
                self.advance_idle_position(&position);
                self.hold.record_idle_position(&position);
            }
            self.context.status.sync.record_event(0, &position);
            self.state.refresh_shard_report()?;
            return self.check_for_binlog_reset().await;
        }
        if let Some(list) = self.operators.refresh() {
            self.assembler.set_operators(list.clone());
            self.operators.consume_executed(&self.target.executed());
        }
        let read = match self.assembler.push_event(&mut self.decoder, &header, &event, raw) {
            Err(failure)
                if is_caused_by_event(&failure)
                    && self
                        .assembler
                        .open
                        .as_ref()
                        .is_some_and(|open| open.may_be_in(&self.executed_at_start)) =>
            {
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
        self.context.status.sync.begin_transaction(transaction.timestamp);
        self.hold.wait_before(&transaction, &mut self.state, &self.prepared_xa).await?;
        let txn = transaction.txn_id(&self.executed_at_start)?;
        if let TxnId::Gtid(gtid) = &txn {
            self.gtid_order.check(gtid, &transaction.start).map_err(|f| f.context(transaction.location()))?;
        }
        let end = (begin, hash_event(&header, raw, self.decoder.checksum()));
        let source = self.state.tables_mut().source_catalog();
        let candidate = self
            .fingerprint_candidates
            .candidate_for(&transaction, &txn, end, &mut self.assembler, source)
            .await?;
        self.apply_transaction(txn, transaction).await?;
        self.context.status.sync.end_transaction();
        self.state.refresh_shard_report()?;
        // A submitted transaction becomes the source fingerprint once it is applied. A concurrent DDL
        // statement is no candidate: it can take hours, and would hold back the later candidates.
        if let Some(candidate) = candidate
            && !(self.state.has_concurrent_ddl() && self.recent.ddl_of(&candidate.txn).is_some())
        {
            self.checkpoint.fingerprint.offer(candidate);
        }
        Ok(())
    }

    /// Advances the checkpoint to the end of an idle source's binlog, so that earlier files can be purged
    /// even if no transaction arrives.
    fn advance_idle_position(&self, position: &BinlogPosition) {
        let checkpoint = self.checkpoint;
        checkpoint
            .positions
            .record_sent_up_to(position, !matches!(self.executed_at_start, ExecutedSet::Position(_)));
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

    /// Checks a complete transaction and applies it as rows, as DDL or through its binlog operator. Skips a
    /// transaction that is already in the executed set, and holds an XA PREPARE until its commit or rollback.
    async fn apply_transaction(&mut self, txn: TxnId, mut transaction: Transaction) -> Result<(), Failure> {
        let operator = transaction.operator.take();
        let is_executed = self.executed_at_start.contains(&txn);
        self.checkpoint.positions.record_end(&txn, &transaction.end, is_executed);
        if is_executed {
            if let Some(operator) = operator {
                self.operators.mark_consumed(&operator, "its event is in the executed set");
            }
            return Ok(());
        }
        let replaced = operator.as_ref().is_some_and(replaces_event);
        if let Some(failure) = transaction.deferred_failure.take()
            && !replaced
        {
            return Err(with_stop_point(
                *failure,
                self.context,
                transaction.position(),
                transaction.gtid.as_ref(),
            ));
        }
        self.state.poll_concurrent_ddl().await?;
        let location = TransactionLocation::from_transaction(&transaction);
        let (start, gtid) = (transaction.position().clone(), transaction.gtid.clone());
        let stop =
            |failure: Failure| with_stop_point(location.locate(failure), self.context, &start, gtid.as_ref());
        if let Some(statement) = &transaction.ddl {
            self.ddl.admit_lookalikes(&mut self.state, statement).await.map_err(stop)?;
        }
        self.ddl_origins
            .check_and_mark(&self.state, self.rows.loop_guard(), &txn, &transaction)
            .map_err(stop)?;
        self.side_effects
            .check_statement_writes(self.state.tables_mut(), &transaction)
            .await
            .map_err(stop)?;
        let prepare_txn = match transaction.xa.take() {
            // A skipped or replaced XA PREPARE is not held: it enters the executed set at once.
            Some(XaStep::Prepare(xid)) if !replaced => {
                return match operator {
                    None => self.hold_prepared_xa(xid, txn, transaction).map_err(stop),
                    Some(operator) => Err(stop(xa_prepare_operator_error(operator.kind()))),
                };
            }
            Some(XaStep::Prepare(_)) | None => None,
            Some(xa) => {
                let decided = self.prepared_xa.resolve(&xa, &mut transaction, replaced);
                self.context.status.sync.set_prepared_xa(self.prepared_xa.status_text());
                decided.map_err(stop)?
            }
        };
        self.recent.record(&txn, &start, transaction.end.pos);
        if let Some(prepare_txn) = prepare_txn {
            if replaced {
                // Record the XA PREPARE first. If the worker crashes afterwards, the binlog operator is still
                // pending.
                self.state.wait_for_concurrent_ddl().await?;
                self.state.flush().await?;
                self.target.skip_transaction(&prepare_txn).await?;
            } else {
                self.state.batcher_mut().attach_to_next(prepare_txn);
            }
        }
        if replaced {
            // The transaction still took effect on the source, and may have been DDL.
            self.side_effects.clear_caches(self.state.tables_mut());
        } else {
            self.side_effects
                .check_side_effects(self.state.tables_mut(), &transaction)
                .await
                .map_err(stop)?;
        }
        let Self { state, rows, ddl, operators, .. } = self;
        let result = match (&operator, &transaction.ddl) {
            (Some(operator), _) => {
                let mut executor = OperatorExecutor::new(self.context, state, rows, ddl, operators);
                executor.apply_operator(operator, &txn, &transaction).await
            }
            (None, Some(statement)) => {
                let event = DdlEvent { txn: &txn, transaction: &transaction, statement };
                ddl.apply_ddl(state, rows, operators, event, Vec::new()).await
            }
            (None, None) => rows.apply_rows(state, &txn, &transaction).await,
        };
        if !self.operators.list().is_empty() {
            let ddl = self.recent.ddl_start().filter(|_| self.target.is_ddl_running());
            let open = ddl.iter().flatten().chain(self.prepared_xa.start_positions());
            self.operators.consume_passed(&transaction.end, operator.as_ref(), open);
        }
        result.map_err(stop)
    }

    /// Keeps a prepared XA transaction until its commit or rollback. It remains a gap in the executed set
    /// until then.
    fn hold_prepared_xa(&mut self, xid: Xid, txn: TxnId, transaction: Transaction) -> Result<(), Failure> {
        let start = transaction.start.clone();
        self.prepared_xa.insert(xid, txn.clone(), transaction)?;
        self.target.hold_transaction(&txn, &start)?;
        self.checkpoint.positions.mark_hole(&txn);
        self.context.status.sync.set_prepared_xa(self.prepared_xa.status_text());
        Ok(())
    }
}

fn xa_prepare_operator_error(kind: OperatorKind) -> Failure {
    if kind == OperatorKind::OperatorOverwrite {
        return Failure::new(
            Code::InvalidOperation,
            "cannot overwrite rows at the XA PREPARE of a transaction",
        )
        .workaround(
            "Run `binlog revert` and `resume-task`. A duplicate key stops the task at the XA COMMIT.",
        );
    }
    Failure::new(Code::InvalidOperation, "cannot inject statements before the XA PREPARE of a transaction")
        .workaround("Run binlog inject at the position of the transaction's XA COMMIT.")
}
