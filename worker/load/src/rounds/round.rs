//! One round: opens snapshots, brings the stream to their position, and copies key ranges for a limited time.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use dm_binlog::BinlogPosition;
use dm_schema::TableName;
use dm_worker_core::{
    guards::format_name_list,
    online_load::{LoadHalt, LoadStream, Until},
    tables::SchemaTracker,
};
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    source::ServerLocation,
};
use dm_worker_scan::{KeyBound, ReadLock, TRIAL_TIME};
use mysql_async::Conn;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{
    open::{OpenRound, Opening, RoundRequest},
    order::{Candidate, Group, RoundKind, choose_round, ready_groups},
    state::{OpenWindow, Phase, Rounds},
};
use crate::{
    attempt::Load, binlog_hold::BinlogHold, copy::Copier, errors::target_error, ledger::table::TableState,
    window::TableWindow,
};

/// The age at which a snapshot is closed. The margin to 30 s is for the small tables that cannot be interrupted.
const ROUND_TIME: Duration = Duration::from_secs(20);
/// How long a round continues after it has blocked a stream that users rely on.
const MAX_ADDED_LAG: Duration = Duration::from_secs(1);
/// The share of a round in which keys are scanned for the bounds of chunks.
const SPLIT_TIME: Duration = Duration::from_secs(4);
const DEADLINE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// After this many spoiled windows, a round has one group and one reader, which makes its window shorter.
const SPOILED_BEFORE_NARROWING: u32 = 5;
/// After this many spoiled windows, a round first looks for a moment in which the source commits nothing.
const SPOILED_BEFORE_WAITING: u32 = 15;
/// After this many spoiled windows, a round blocks writes to its tables while it opens its snapshots.
const SPOILED_BEFORE_LOCKING: u32 = 30;
/// A table that cannot be opened in this many rounds is not merely being altered.
const MAX_FAILED_OPENINGS: u32 = 10;

/// The reasons why the last rounds have copied nothing.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Setbacks {
    /// The rounds in which every table had a change that the window could not supply.
    spoiled: u32,
    /// The rounds that DDL has prevented.
    disturbed: u32,
    failed: u32,
}

impl Setbacks {
    pub(super) fn retry_delay(self) -> Duration {
        Duration::from_millis(u64::from(self.spoiled + 25 * (self.disturbed + self.failed)))
    }
}

impl Rounds<'_> {
    /// Runs a round while the stream is at `position`. Returns no setbacks if the round has copied anything.
    pub(super) async fn run_round(
        &self,
        stream: &mut dyn LoadStream,
        conn: &mut Conn,
        position: &BinlogPosition,
        mut setbacks: Setbacks,
    ) -> Result<Setbacks, LoadHalt> {
        let Load { context, ledger, throttle, .. } = self.load;
        if throttle.is_overloaded() {
            return Ok(setbacks);
        }

        let mut readers = throttle.readers.lock().get();
        let stall = &self.load.stall;
        let disturbed = Setbacks { disturbed: setbacks.disturbed.saturating_add(1).min(1000), ..setbacks };
        let Some((kind, mut groups)) = choose_round(self.ready_groups(&stream.tables().tracker), readers)
        else {
            ledger
                .progress
                .set_snapshot("none, until the remaining shards have renamed their columns".to_owned());
            stall.set_obstacle("the remaining shards have not renamed their columns yet");
            return Ok(disturbed);
        };
        if ledger.lock().header.is_live && !groups[0].is_divisible() && kind == RoundKind::Short {
            // The stream can defer changes only if no table of the round keeps its ranges, so the divisible groups wait
            // for a later round.
            groups.retain(|group| !group.is_divisible());
        }
        let first = groups[0].tables[0].source.clone();

        // The more windows were spoiled, the more the round does to get an empty window.
        let locks = setbacks.spoiled >= SPOILED_BEFORE_LOCKING && kind != RoundKind::Locked;
        let has_one_group = setbacks.spoiled >= SPOILED_BEFORE_NARROWING;
        let is_narrow = has_one_group && !locks;
        let waits_for_gap = (SPOILED_BEFORE_WAITING..SPOILED_BEFORE_LOCKING).contains(&setbacks.spoiled);
        if is_narrow {
            readers = 1;
        }
        if has_one_group && kind != RoundKind::Urgent {
            groups.truncate(1);
        }
        let request = RoundRequest { kind, groups, readers, is_narrow, waits_for_gap, locks, position };

        let opening = self.open(conn, request, stream.tables());
        let mut round =
            match context.drain.run_until_cancelled(Box::pin(opening)).await.ok_or(LoadHalt::Stopped)? {
                Ok(Opening::Open(round)) => *round,
                Ok(Opening::Disturbed) => {
                    stall.set_obstacle(format!(
                        "DDL or a lock on the source keeps closing the snapshot for {first}"
                    ));
                    return Ok(disturbed);
                }
                Ok(Opening::NeedsLock) => {
                    return Ok(Setbacks { spoiled: SPOILED_BEFORE_LOCKING, ..setbacks });
                }
                Err(failure) if throttle.readers.lock().undo_trial() => {
                    debug!(%failure, "opening the round again with fewer readers");
                    return Ok(disturbed);
                }
                Err(failure)
                    if failure.retry_policy == RetryPolicy::Retry
                        && !locks
                        && setbacks.failed < MAX_FAILED_OPENINGS =>
                {
                    debug!(%failure, "opening the round again");
                    setbacks.failed += 1;
                    return Ok(setbacks);
                }
                Err(failure) => return Err(failure.into()),
            };

        let windows = self.apply_window(stream, &mut round).await?;
        if round.plan.tables.is_empty() {
            stall.set_obstacle(format!("table {first} changes whenever a snapshot is opened"));
            round.guard.close(round.snapshot.conns).await?;
            return Ok(Setbacks { spoiled: setbacks.spoiled + 1, ..Setbacks::default() });
        }

        let batches = ledger.lock().batches;
        stall.set_obstacle(format!("the source sends no rows of {first}, or the target commits none"));
        match self.divide_tables(&mut round, windows).await {
            Err(_) if round.guard.is_revoked() && self.load.attachment.failure().is_none() => {
                return Ok(disturbed);
            }
            divided => divided?,
        }
        Box::pin(self.copy(stream, round)).await?;

        Ok(if ledger.lock().batches > batches { Setbacks::default() } else { disturbed })
    }

    /// Returns the groups of incomplete tables that can be copied at the stream's position.
    fn ready_groups(&self, definitions: &SchemaTracker) -> Vec<Group> {
        let state = self.load.ledger.lock();
        let candidate = |(name, table): (&TableName, &TableState)| Candidate {
            source: name.clone(),
            target: table.entry.target().folded(),
            method: table.shape.method,
            bytes: table.remaining_bytes(),
            is_urgent: table.is_urgent(self.load.rules),
            restarts: state.restarts.get(name).map_or(0, |restarts| restarts.count),
        };

        let uncreated = self.uncreated.borrow();
        let is_created = |(name, _): &(&TableName, &TableState)| !uncreated.contains(name);
        let incomplete: Vec<Candidate> = state.incomplete().filter(is_created).map(candidate).collect();
        drop(state);

        let mut groups = ready_groups(&incomplete, &self.order.lock().prerequisites);
        // Skip a shard that has yet to rename its columns: the target already has the names that this shard gets from a
        // later statement.
        let awaits_rename = |table: &Candidate| {
            definitions.get(&table.source).is_some_and(|stored| !stored.merge.renamed.is_empty())
        };
        groups.retain(|group| !group.tables.iter().any(awaits_rename));
        groups
    }

    /// Applies the binlog up to the snapshots' upper bound, and stores the checkpoint. Removes the tables from the plan
    /// whose rows at that position are unknown, and returns the changed rows of the others.
    async fn apply_window(
        &self,
        stream: &mut dyn LoadStream,
        round: &mut OpenRound,
    ) -> Result<BTreeMap<TableName, TableWindow>, LoadHalt> {
        let upper = round.bounds.iter().map(|bounds| bounds.upper.clone()).max().unwrap_or_default();
        let tables = round.plan.tables.iter().map(|table| table.source.clone());
        *self.phase.lock() = Phase::Window(OpenWindow::new(round.bounds.clone(), round.was_locked, tables));

        let applying = async {
            stream.apply(Until::Position(&upper)).await?;
            Ok::<_, LoadHalt>(stream.commit().await?)
        };
        // The stream cannot be interrupted, and may run a long ALTER TABLE. After half of the round's time, close the
        // snapshots and release the read lock, so that the source does not hold them for that long.
        let expiry = async {
            sleep(ROUND_TIME / 2).await;
            round.guard.revoke();
            round.read_lock = ReadLock::default();
            std::future::pending().await
        };
        round.snapshot.location = tokio::select! {
            location = applying => location?,
            never = expiry => never,
        };

        let Phase::Window(OpenWindow { tables: mut windows, .. }) = std::mem::take(&mut *self.phase.lock())
        else {
            return Err(Failure::internal("the window of a round was closed twice").into());
        };
        windows.retain(|_, window| !window.is_spoiled);
        if round.kind == RoundKind::Urgent && windows.len() < round.plan.tables.len() {
            windows.clear();
        }

        // A change in the window may have reset a parent, so determine the ready groups again.
        let mut groups = self.ready_groups(&stream.tables().tracker);
        groups.retain(|group| group.tables.iter().all(|table| windows.contains_key(&table.source)));
        let is_cyclic: BTreeMap<&TableName, bool> = groups
            .iter()
            .flat_map(|group| group.tables.iter().map(|table| (&table.source, group.is_cycle)))
            .collect();
        round.plan.tables.retain(|table| is_cyclic.contains_key(&table.source));
        for table in &mut round.plan.tables {
            table.must_finish =
                is_cyclic[&table.source] || matches!(round.kind, RoundKind::Urgent | RoundKind::Long);
        }
        Ok(windows)
    }

    /// Splits the tables into chunks, and gives each chunk its part of the window.
    async fn divide_tables(
        &self,
        round: &mut OpenRound,
        mut windows: BTreeMap<TableName, TableWindow>,
    ) -> Result<(), Failure> {
        if round.kind != RoundKind::Buffered {
            let deadline =
                if round.kind == RoundKind::Short { Some(Instant::now() + SPLIT_TIME) } else { None };
            round.plan.split_tables(&mut round.snapshot, self.load.ledger, deadline).await?;
        }

        for table in &mut round.plan.tables {
            let (Some(key), Some(window)) = (table.order().cloned(), windows.remove(&table.source)) else {
                continue;
            };
            let uppers: Vec<KeyBound> = table.chunks.iter().filter_map(|chunk| chunk.upper.clone()).collect();
            let chunk_windows = window.divide(&self.load.comparer, &key, &uppers).await?;
            for (chunk, window) in table.chunks.iter_mut().zip(chunk_windows) {
                chunk.window = window;
            }
            if table.closes_end {
                // Copy the empty range above the highest key first, so that the stream applies all appended rows.
                table.chunks.rotate_right(1);
            }
            if round.kind == RoundKind::Buffered {
                table.chunks.truncate(1);
            }
        }
        Ok(())
    }

    /// Copies until the tables are complete or the round must end. Meanwhile, the stream applies the changes of
    /// unrelated tables.
    async fn copy(&self, stream: &mut dyn LoadStream, round: OpenRound) -> Result<(), LoadHalt> {
        let Load { context, attachment, throttle, .. } = self.load;
        let OpenRound { snapshot, guard, read_lock, plan, started, .. } = round;
        self.load.announce_snapshot(&snapshot);
        context.status.set_load_start(snapshot.location.clone());

        let related = {
            let order = self.order.lock();
            plan.tables.iter().flat_map(|table| order.related.reachable(&table.target)).cloned().collect()
        };
        let tables = BTreeSet::from_iter(plan.tables.iter().map(|table| table.source.clone()));
        let defers = self.can_defer(&plan);
        let names = format_name_list(&Vec::from_iter(tables.iter().map(TableName::quoted)));
        *self.phase.lock() = Phase::Copying { tables: tables.clone(), related, defers };

        let copy_started = Instant::now();
        let earlier_bytes = throttle.counted_bytes();
        let has_all_readers = snapshot.conns.len() == throttle.readers.lock().get();
        let ending = CancellationToken::new();
        let done = CancellationToken::new();
        let blocked_at = OnceLock::new();

        let copying = async {
            let _done = done.drop_guard_ref();
            let read_lock = read_lock;
            let plan = Arc::new(plan);
            let copier = Copier { is_provisional: defers, ..self.load.copier(&read_lock, &ending) };
            // A blocked stream does not notice that its connection was killed, so a separate connection keeps the
            // source from purging the binlog.
            let since = ServerLocation { server: context.identity.unique_id(), at: snapshot.location };
            let mut binlog_hold = BinlogHold::default();
            let earlier_batches = self.load.ledger.lock().batches;
            let idle = tokio::select! {
                idle = guard.run(copier.run(snapshot.conns, &plan)) => idle?,
                () = context.drain.cancelled() => None,
                never = self.end_in_time(started, earlier_batches, &blocked_at, &ending) => never,
                never = binlog_hold.renew_periodically(context, &since) => never,
            };
            Ok::<_, LoadHalt>(guard.close(idle.unwrap_or_default()).await?)
        };

        let following = async {
            stream.apply(Until::Cancelled(&done)).await?;
            blocked_at.get_or_init(Instant::now);
            if self.load.ledger.lock().header.is_live {
                let _wait = context
                    .status
                    .stall
                    .begin_stream_wait(format!("a transaction has to wait for the copy of {names}"));
                done.cancelled().await;
            }
            Ok(())
        };

        tokio::try_join!(copying, following)?;
        if context.drain.is_cancelled() {
            return Err(LoadHalt::Stopped);
        }

        // The stream's changes are not ordered against the batches of the copy, so wait until the batches are applied
        // before the stream may change their tables again.
        attachment.drain().await.map_err(|e| target_error(context, &e))?;
        *self.phase.lock() = Phase::Between;
        if has_all_readers && copy_started.elapsed() >= TRIAL_TIME {
            let rate =
                (throttle.counted_bytes() - earlier_bytes) as f64 / copy_started.elapsed().as_secs_f64();
            Box::pin(throttle.adapt_readers(rate, &[&context.source.from])).await;
        }
        if defers {
            Box::pin(self.apply_deferred(stream, tables)).await?;
        }
        Ok(())
    }

    /// Cancels `ending` when a server is overloaded, or when the round has made progress and its time is over.
    async fn end_in_time(
        &self,
        started: Instant,
        earlier_batches: u64,
        blocked_at: &OnceLock<Instant>,
        ending: &CancellationToken,
    ) -> ! {
        let Load { ledger, throttle, .. } = self.load;
        let is_live = ledger.lock().header.is_live;
        let trial_end = throttle.readers.lock().is_searching().then(|| Instant::now() + TRIAL_TIME);
        loop {
            sleep(DEADLINE_POLL_INTERVAL).await;

            let (_, delay) = throttle.limit_and_delay();
            let causes_lag = is_live
                && blocked_at.get().is_some_and(|at| at.elapsed().saturating_add(delay) > MAX_ADDED_LAG);
            let is_over = causes_lag
                || trial_end.is_some_and(|end| end <= Instant::now())
                || started.elapsed().saturating_add(delay) > ROUND_TIME;
            if throttle.is_overloaded() || (is_over && ledger.lock().batches > earlier_batches) {
                ending.cancel();
            }
        }
    }
}
