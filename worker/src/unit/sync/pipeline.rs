//! The loop: event by event from the reader to whole transactions, and each of those to the job that it is for.
//!
//! | job | type | what it gets |
//! |---|---|---|
//! | transactions from events | [`Assembler`] | events, and operators that void some |
//! | prepared XA transactions | [`PreparedXa`] | the transactions that prepare and decide them |
//! | proof of the source's binlog | [`ProofCandidates`] | times in events, whole transactions |
//! | rows, DDL, statements of operators | [`Applier`] | whole transactions that are not applied |
use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use dm_binlog::{BinlogPosition, Decoder, Event};
use dm_proto::error::Code;
use dm_replication::StartAt;
use dm_target::{ExecutedSet, Resume, TxnId};
use tracing::warn;

use super::{
    apply_state::ApplyState,
    checkpoint::{proof_candidates::ProofCandidates, writer::CheckpointWriter},
    ddl::{DdlEvent, DdlExecutor, DdlOrigins, register_shards},
    operators::{
        executor::OperatorExecutor,
        pending::{Operators, replaces_event},
        stop::{is_of_one_event, stopped},
    },
    rows::{applier::RowApplier, batcher::Batcher, side_effects::SideEffectGuard},
    start::Start,
    target::Target,
};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
    metrics::SubtaskSyncMetrics,
    rules::Rules,
    source::{damaged, fingerprint},
    stream::{LastEvent, Reader},
    transaction::{
        assembler::{Assembler, Transaction},
        excluded::Excluded,
        gtid_order::GtidOrder,
        location::Location,
        prepared_xa::PreparedXa,
        recent::RecentTransactions,
        spool_space::SpoolSpace,
        xid::{Xa, Xid},
    },
};

/// Heartbeats come once a second while there is nothing else: how many until the end of the binlog is asked for.
const HEARTBEATS_PER_LOOK: u32 = 10;

/// How long a run that is asked to end waits for its DDL.
const LAST_DDL: Duration = Duration::from_secs(5);

/// One attempt: reads whole transactions, and hands each to the job that it is for.
pub struct Pipeline<'a> {
    context: &'a SubtaskContext,
    metrics: &'a SubtaskSyncMetrics,
    target: Target<'a>,
    checkpoint: &'a CheckpointWriter<'a>,
    recent: &'a RecentTransactions,
    decoder: Decoder,
    assembler: Assembler,
    /// What was applied when the stream began: members are passed over.
    executed: ExecutedSet,
    candidates: ProofCandidates,
    prepared_xa: PreparedXa,
    order: GtidOrder,
    state: ApplyState<'a>,
    rows: RowApplier<'a>,
    ddl: DdlExecutor<'a>,
    operators: Operators<'a>,
    side_effects: SideEffectGuard<'a>,
    ddl_origins: DdlOrigins,
    /// Since the source was last asked for the end of its binlog.
    heartbeats: u32,
    /// Kept only while a DDL runs.
    last_event: LastEvent,
}

impl<'a> Pipeline<'a> {
    pub fn new(
        context: &'a SubtaskContext,
        metrics: &'a SubtaskSyncMetrics,
        target: Target<'a>,
        checkpoint: &'a CheckpointWriter<'a>,
        recent: &'a RecentTransactions,
        start: Start,
        resume: &Resume,
    ) -> Result<Self, Failure> {
        let begin = match &start.at {
            StartAt::Position(position) => position.clone(),
            StartAt::Gtid(_) => BinlogPosition::new("", 4),
        };
        let order = GtidOrder::behind(&start.at);
        let space = SpoolSpace::of(context);
        let mut assembler = Assembler::new(begin, Arc::clone(&space));
        assembler.set_source(&context.identity);
        assembler.exclude(Excluded::new(Rules::new(&context.subtask)?));
        let batcher = Batcher::new(target, context, resume);
        let operators = Operators::new(context);
        assembler.set_operators(operators.list().clone());
        Ok(Self {
            context,
            metrics,
            target,
            checkpoint,
            recent,
            decoder: Decoder::new(context.identity.flavor),
            assembler,
            candidates: ProofCandidates::new(&context.identity, &start.executed),
            executed: start.executed,
            prepared_xa: PreparedXa::new(space),
            order,
            state: ApplyState::new(context, target, checkpoint, start.tables, batcher),
            rows: RowApplier::new(context, metrics, start.safe_mode),
            ddl: DdlExecutor::new(context, metrics, checkpoint, recent, start.done_ddl),
            operators,
            side_effects: SideEffectGuard::new(context),
            ddl_origins: DdlOrigins::default(),
            heartbeats: 0,
            last_event: LastEvent::default(),
        })
    }

    /// Follows the source until it fails or `context.drain` is cancelled; then everything read whole is handed over.
    pub async fn run(&mut self, reader: &mut Reader) -> Result<(), Failure> {
        if reader.began_relayed {
            self.order.begins_with_its_file();
        }
        self.operators.forget_executed(&self.target.executed());
        self.assembler.author.collations = Arc::new(self.state.tables_mut().source().collations().await?);
        self.state.tables_mut().list_source_tables().await;
        self.state.tables_mut().read_charsets().await?;
        if self.state.stage_changed_definitions().await {
            self.checkpoint.write().await?;
        }
        let mut result = match register_shards(self.context, &mut self.state).await {
            Ok(()) => self.follow(reader).await,
            failed => failed,
        };
        if result.is_ok() && self.state.catalog().merges_shards {
            // Others wait for the turn of a DDL that is still executed.
            let ended = tokio::time::timeout(LAST_DDL, self.state.wait_for_concurrent_ddl()).await;
            result = ended.unwrap_or(Ok(()));
        }
        if let Err(failure) = &mut result
            && failure.error.is(Code::SourceLacksTransactions)
        {
            let position =
                format!("after {}, read up to {}", self.target.low(), self.assembler.position().text());
            *failure = failure.clone().context(position);
        }
        if let Err(failure) = &result
            && let Err(error) = self.state.flush().await
        {
            // Whole transactions from before the failure; where the target itself is the reason, they are read again.
            tracing::debug!(%failure, %error, "transactions that were read before the failure can't be sent to the target: they are read again");
        }
        if let Err(failure) = &result
            && matches!(failure.next, Next::Retry | Next::Unreachable)
            && self.target.has_ddl()
        {
            warn!(%failure, "the next attempt waits for the end of the DDL at the target");
            // Whatever is wrong with the target, the unit hears it from there.
            self.context.drain.run_until_cancelled(self.target.ddl_ended()).await;
        }
        result
    }

    async fn follow(&mut self, reader: &mut Reader) -> Result<(), Failure> {
        loop {
            // Checkpoints and progress reports run in this task too. While events are always ready, nothing else here yields.
            tokio::task::consume_budget().await;
            let event = match reader.try_next() {
                Some(event) => event,
                None if !self.state.has_open_batch() => {
                    // Of a transaction that comes in pieces the rest is missing.
                    self.context.status.sync.set_drained(!self.assembler.is_open());
                    let _waiting = self.metrics.read_duration.start_timer();
                    tokio::select! {
                        event = reader.next() => event,
                        ended = self.target.ddl_ended(), if self.state.has_concurrent_ddl() => {
                            ended?;
                            self.state.poll_concurrent_ddl().await?;
                            continue;
                        }
                        () = self.context.drain.cancelled() => return Ok(()),
                    }
                }
                None => tokio::select! {
                    biased;
                    // Caught up: nothing waits for company. While every lane is busy it costs no time to wait for more.
                    () = self.target.idle_lane() => {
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
                    self.reconnect(reader, failure).await?;
                    continue;
                }
            };
            if self.context.drain.is_cancelled() {
                return self.state.flush().await;
            }
            self.context.status.sync.set_relayed(reader.is_relayed());
            self.event(&event).await?;
            match self.state.has_concurrent_ddl() {
                true => self.last_event.follow(&event),
                false => self.last_event = LastEvent::default(),
            }
        }
    }

    /// A new attempt would end the DDL that runs, perhaps for hours already, and begin it anew. So while one runs, a lost stream is
    /// continued here. The error is the stream's own: no DDL runs (any more), or the stream can't be continued.
    async fn reconnect(&mut self, reader: &mut Reader, lost: Failure) -> Result<(), Failure> {
        if !self.state.has_concurrent_ddl() || lost.next != Next::Unreachable {
            return Err(lost);
        }
        warn!(failure = %lost, "the stream is lost; the DDL at the target goes on");
        self.state.flush().await?;
        self.context.status.sync.set_drained(false);
        let continued = tokio::select! {
            continued = self.last_event.continue_behind(self.context, &self.assembler.position().file) => continued,
            ended = self.target.ddl_ended() => ended.map(|()| None)?,
            () = self.context.drain.cancelled() => None,
        };
        std::mem::replace(reader, continued.ok_or(lost)?).stop().await;
        // A stream by position does not leave out what is applied.
        self.order.begins_with_its_file();
        Ok(())
    }

    async fn event(&mut self, raw: &Bytes) -> Result<(), Failure> {
        let begin = self.assembler.position().pos;
        let decoded = self.decoder.decode(raw);
        let (header, event) =
            decoded.map_err(|e| self.assembler.located(damaged(self.assembler.position().text(), e)))?;
        self.metrics.event_size.observe(raw.len() as f64);
        self.candidates.event(&header, &event);
        if let Event::MariaGtidList(list) = &event {
            self.order.file_follows(&list.gtids);
        }
        if let Event::Heartbeat(file) = &event {
            let mut here = self.assembler.position().clone();
            let pos = u64::from(header.log_pos);
            if *file == here.file.as_bytes() && pos >= here.pos && !self.assembler.is_open() {
                // The source has sent everything before it, or knows that we have it.
                here.pos = pos;
                self.idle_at(&here);
            }
            self.context.status.sync.event(0, &here);
            self.state.refresh_shard_report()?;
            return self.heartbeat().await;
        }
        if let Some(list) = self.operators.refresh() {
            self.assembler.set_operators(list.clone());
            self.operators.forget_executed(&self.target.executed());
        }
        let read = match self.assembler.step(&mut self.decoder, &header, &event, raw) {
            Err(failure)
                if is_of_one_event(&failure)
                    && self.assembler.open.as_ref().is_some_and(|open| open.may_be_in(&self.executed)) =>
            {
                self.assembler.skip_applied(failure, &header, &event)
            }
            read => read,
        };
        let finished = read.map_err(|failure| {
            let (at, gtid) = self.assembler.start();
            stopped(failure, self.context, at, gtid)
        })?;
        if finished.is_some() {
            // First of all: who sees the new place must not take what ends there for applied.
            self.context.status.sync.set_drained(false);
        }
        self.context.status.sync.event(header.timestamp, self.assembler.position());
        let Some(transaction) = finished else { return Ok(()) };
        self.context.status.sync.opened(transaction.timestamp);
        let txn = transaction.name(&self.executed)?;
        if let TxnId::Gtid(gtid) = &txn {
            self.order.check(gtid, &transaction.start).map_err(|f| f.context(transaction.location()))?;
        }
        let end = (begin, fingerprint(&header, raw, self.decoder.checksum()));
        let source = self.state.tables_mut().source();
        let candidate = self.candidates.of(&transaction, &txn, end, &mut self.assembler, source).await?;
        self.transaction(txn, transaction).await?;
        self.context.status.sync.closed();
        self.state.refresh_shard_report()?;
        // Offered only when it is handed over: it becomes the proof once it is applied.
        // Not a DDL beside rows: that may take hours, and would keep what comes after it from being the proof.
        if let Some(candidate) = candidate
            && !(self.state.has_concurrent_ddl() && self.recent.ddl_of(&candidate.txn).is_some())
        {
            self.checkpoint.proof.offer(candidate);
        }
        Ok(())
    }

    /// The source has nothing more behind this place. What the task needs of the binlog moves on with it, also where no transaction comes:
    /// the files before it may be purged.
    fn idle_at(&self, position: &BinlogPosition) {
        let checkpoint = self.checkpoint;
        checkpoint.dm.passed(position, !matches!(self.executed, ExecutedSet::Position(_)));
        let read = BinlogPosition::new(&position.file, self.assembler.position().pos);
        if !self.state.has_open_batch() && self.target.pass(&read) {
            checkpoint.dm.idle(position);
            checkpoint.proof.reached(&position.file, self.candidates.created());
        }
    }

    /// The source is idle, or its dump thread reads a file that was reset under it and is shorter now than what was read.
    async fn heartbeat(&mut self) -> Result<(), Failure> {
        self.heartbeats += 1;
        if self.context.status.sync.is_relayed() || self.heartbeats < HEARTBEATS_PER_LOOK {
            return Ok(());
        }
        self.heartbeats = 0;
        let end = self.state.tables_mut().source().end().await?.position;
        let here = self.assembler.position();
        if end >= *here {
            return Ok(());
        }
        // The next connect finds out what became of the transactions that are applied.
        Err(Failure::new(
            Code::BinlogRead,
            format!(
                "the source's binlog ends at {}, and it was read up to {} before: it may have been reset",
                end.text(),
                here.text()
            ),
        )
        .next(Next::Retry))
    }

    async fn transaction(&mut self, txn: TxnId, mut transaction: Transaction) -> Result<(), Failure> {
        let operator = transaction.operator.take();
        let known = self.executed.contains(&txn);
        self.checkpoint.dm.ended(&txn, &transaction.end, known);
        if known {
            if let Some(operator) = operator {
                self.operators.consumed(&operator, "its event is in the executed set");
            }
            return Ok(());
        }
        let replaced = operator.as_ref().is_some_and(replaces_event);
        if let Some(failure) = transaction.misread.take()
            && !replaced
        {
            return Err(stopped(*failure, self.context, transaction.position(), transaction.gtid.as_ref()));
        }
        self.state.poll_concurrent_ddl().await?;
        let location = Location::of(&transaction);
        let (start, gtid) = (transaction.position().clone(), transaction.gtid.clone());
        let stop = |failure: Failure| stopped(location.locate(failure), self.context, &start, gtid.as_ref());
        self.ddl_origins.check(&self.state, self.rows.loop_guard(), &txn, &transaction).map_err(stop)?;
        self.side_effects
            .check_statement_writes(self.state.tables_mut(), &transaction)
            .await
            .map_err(stop)?;
        let joins = match transaction.xa.take() {
            // An operator that replaces it has it join as it is.
            Some(Xa::Prepare(xid)) if !replaced => {
                return match operator {
                    None => self.hold(xid, txn, transaction).map_err(stop),
                    Some(_) => Err(stop(cannot_inject())),
                };
            }
            Some(Xa::Prepare(_)) | None => None,
            Some(xa) => {
                let decided = self.prepared_xa.decide(&xa, &mut transaction, replaced);
                self.context.status.sync.set_prepared_xa(self.prepared_xa.text());
                decided.map_err(stop)?
            }
        };
        self.recent.note(&txn, &start, transaction.end.pos);
        if let Some(joins) = joins {
            if replaced {
                // Should the worker die in between, the operator is still there.
                self.state.wait_for_concurrent_ddl().await?;
                self.state.flush().await?;
                self.target.skip(&joins).await?;
            } else {
                self.state.batcher_mut().join(joins);
            }
        }
        if !replaced {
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
            let ddl = self.recent.ddl_start().filter(|_| self.target.has_ddl());
            let open = ddl.iter().flatten().chain(self.prepared_xa.starts());
            self.operators.forget_passed(&transaction.end, operator.as_ref(), open);
        }
        result.map_err(stop)
    }

    /// Puts a prepared XA transaction aside: it stays a hole in the executed set until it is decided.
    fn hold(&mut self, xid: Xid, txn: TxnId, transaction: Transaction) -> Result<(), Failure> {
        let start = transaction.start.clone();
        self.prepared_xa.hold(xid, txn.clone(), transaction)?;
        self.target.hold(&txn, &start)?;
        self.checkpoint.dm.hold(&txn);
        self.context.status.sync.set_prepared_xa(self.prepared_xa.text());
        Ok(())
    }
}

fn cannot_inject() -> Failure {
    Failure::new(
        Code::InvalidOperation,
        "statements can't be injected before an XA transaction that is only prepared",
    )
    .workaround("Please inject them before its XA COMMIT.")
}
