//! A pair of snapshots: one on the target, and one on each source of a chunk.
use std::{
    collections::{BTreeMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use dm_binlog::{BinlogPosition, Flavor};
use dm_failpoints::{Failpoint, hold_task};
use dm_proto::error::Code;
use dm_schema::{TableModel, TableName};
use dm_target::{AppliedState, ExecutedSet, TxnIdMode};
use dm_worker_core::{
    context::{HeldAt, Hold},
    target_server::classify_target_error,
};
use dm_worker_db::failure::RetryPolicy;
use futures::future::try_join_all;
use tokio::sync::Mutex;

use super::{
    alignment::Alignment,
    source_snapshot::{self, SourceSnapshot},
    unsettled::{SourceWindow, Unsettled, cascade_ancestors},
    window::{PairBounds, Window},
};
use crate::{
    error::{Interruption, TableResult},
    plan::TablePlan,
    servers::{Servers, Sessions},
    session::{Session, source_changed_error},
};

/// Another source's worker counts as stalled if it leaves a window unapplied for this long.
const OTHER_SOURCE_STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the sources that one pair of snapshots passes on to the next.
pub(crate) struct PairHistory {
    alignment: Alignment,
    sources: Vec<SourceHistory>,
}

#[derive(Default)]
struct SourceHistory {
    /// Whether the task has turned out to identify transactions by position, although the source may have GTIDs.
    by_position: AtomicBool,
    backlog: Mutex<Option<Backlog>>,
}

/// The last window of a source whose sync unit was not held. A paused task's window can span hours of binlog, so it
/// is read once, for all tables, and extended as long as the target applies nothing.
struct Backlog {
    window: Arc<Window>,
    executed: ExecutedSet,
    /// When the pair of the window had been opened. The window does not cover a pair that began earlier.
    opened: Instant,
    /// Since when the window has had changes.
    pending_since: Option<Instant>,
}

impl PairHistory {
    pub(crate) fn new(servers: &Servers) -> Self {
        Self {
            alignment: Alignment::default(),
            sources: servers.sources.iter().map(|_| SourceHistory::default()).collect(),
        }
    }
}

/// The window of one source, as far as it has been read.
struct ReadWindow {
    window: Arc<Window>,
    /// Whether the task is not applying the window.
    is_stalled: bool,
}

/// The bounds of a pair of snapshots, which outlive the snapshots themselves.
pub(crate) struct Pair<'a> {
    servers: &'a Servers,
    history: &'a PairHistory,
    bounds: BTreeMap<usize, PairBounds>,
    /// Where the sync unit was held when the target's snapshot was opened.
    held_at: Option<HeldAt>,
    hold: Option<Hold<'a>>,
    began: Instant,
    opened: Instant,
    /// The window of this subtask's source, if its sync unit was held.
    own_window: Option<Window>,
}

impl<'a> Pair<'a> {
    /// Opens a snapshot on each of `sessions`, which must include this subtask's source. Waits while the task is
    /// catching up. A running sync unit stays held until [`Self::release`].
    pub(crate) async fn open(
        servers: &'a Servers,
        history: &'a PairHistory,
        sessions: &mut Sessions<'_>,
    ) -> TableResult<Self> {
        let context = &servers.context;
        let alignment = &history.alignment;
        loop {
            let began = Instant::now();
            let mut committed = Vec::new();
            for (index, session) in &mut sessions.sources {
                committed.push(Box::pin(committed_position(servers, history, *index, session)).await?);
            }

            let hold = context.apply_gate.hold().await;
            let is_applying = alignment.is_applying(context);
            // The sync unit stops first, so that it cannot overtake the source's snapshot.
            if is_applying && alignment.stop(context, &hold, None).await.is_none() {
                continue;
            }

            let opening: Vec<_> = sessions
                .sources
                .iter_mut()
                .zip(committed)
                .map(|((index, session), committed)| open_source(servers, *index, session, committed))
                .collect();
            let snapshots: BTreeMap<usize, SourceSnapshot> =
                try_join_all(opening).await?.into_iter().collect();

            // The sync unit catches up with the snapshot of its source, and stops there.
            let mut held_at = None;
            if is_applying && let Some(own) = snapshots.get(&servers.own) {
                let Some(held) = alignment.stop(context, &hold, Some(own.bounds.clone())).await else {
                    continue;
                };
                if held.server != servers.sources[servers.own].server.identity().await?.unique_id() {
                    return Err(source_changed_error(&format!("source {}", context.source_id)).into());
                }
                held_at = Some(held);
            }

            hold_task(Failpoint::DiffBetweenSnapshots).await;
            let queries: Vec<String> = snapshots
                .keys()
                .flat_map(|index| AppliedState::queries(&servers.sources[*index].meta))
                .collect();
            let mut results = sessions.target.begin_snapshot(&[], &queries).await?;

            let mut bounds = BTreeMap::new();
            for (index, source) in snapshots {
                let target = parse_applied(servers, index, results.drain(..2).collect())?;
                let by_position = target.executed.mode() == TxnIdMode::Position;
                history.sources[index].by_position.store(by_position, Ordering::Relaxed);
                bounds.insert(index, PairBounds { source, target });
            }

            let hold = is_applying.then_some(hold);
            return Ok(Self {
                servers,
                history,
                bounds,
                held_at,
                hold,
                began,
                opened: Instant::now(),
                own_window: None,
            });
        }
    }

    /// Lets the sync unit continue.
    pub(crate) fn release(&mut self) {
        self.hold = None;
    }

    /// Stops a running sync unit wherever it is, unless it is still held. It is safe if the unit does not stop in time,
    /// because the fence rejects a repair once the unit has applied more.
    pub(crate) async fn hold_again(&mut self) {
        let (context, alignment) = (&self.servers.context, &self.history.alignment);
        if self.hold.is_none() && alignment.is_applying(context) {
            let hold = context.apply_gate.hold().await;
            self.hold = alignment.stop(context, &hold, None).await.map(|_| hold);
        }
    }

    /// Returns [`AppliedState::row_requests`] of this subtask in the target's snapshot.
    pub(crate) fn row_requests(&self) -> u64 {
        self.bounds.get(&self.servers.own).map_or(0, |bounds| bounds.target.row_requests())
    }

    /// Reads the windows up to the current end of each binlog. Without a `plan`, only their DDL is complete. With
    /// `is_open_ended`, which must be the same in all calls, the row changes after both snapshots count too.
    pub(crate) async fn unsettled(
        &mut self,
        plan: Option<&TablePlan>,
        is_open_ended: bool,
    ) -> TableResult<Unsettled> {
        let mut unsettled = Unsettled::default();
        for index in Vec::from_iter(self.bounds.keys().copied()) {
            let shards = plan.iter().flat_map(|plan| plan.group.shards.iter().zip(&plan.shards));
            let models: Vec<&TableModel> =
                shards.filter(|(shard, _)| shard.source == index).map(|(_, shard)| &shard.model).collect();
            let ancestors = cascade_ancestors(&self.servers.sources[index], &models).await?;
            let tables = models.iter().map(|model| &model.name).chain(&ancestors).cloned().collect();

            let read = if index == self.servers.own && self.held_at.is_some() {
                let window = Box::pin(self.read_own_window(tables, is_open_ended)).await;
                window.map(|window| ReadWindow { window, is_stalled: false })
            } else {
                Box::pin(self.read_backlog(index)).await
            };
            #[cfg(feature = "test-switches")]
            let read = if dm_worker_core::test_switches::ignores_windows() {
                Ok(ReadWindow { window: Arc::default(), is_stalled: false })
            } else {
                read
            };
            let ReadWindow { window, is_stalled } = match read {
                // The binlog has been purged, or the account may not read it, so any row may have changed.
                Err(Interruption::Failed(failure)) if failure.retry_policy == RetryPolicy::Manual => {
                    let window = Arc::new(Window::unknown(failure.message_with_cause()));
                    ReadWindow { window, is_stalled: true }
                }
                read => read?,
            };

            let has_cascades = ancestors
                .iter()
                .any(|table| window.changes.tables.get(table).is_some_and(|table| table.may_cascade));
            unsettled.0.insert(index, SourceWindow { window, is_stalled, has_cascades });
        }
        Ok(unsettled)
    }

    /// Reads the window of this subtask's source, which starts where the sync unit was held.
    async fn read_own_window(
        &mut self,
        tables: HashSet<TableName>,
        is_open_ended: bool,
    ) -> TableResult<Arc<Window>> {
        let process = &self.servers.context.process;
        let source = &self.servers.sources[self.servers.own];
        let bounds = &self.bounds[&self.servers.own];

        let window = match &mut self.own_window {
            Some(window) => window,
            empty => {
                let applied = self.held_at.as_ref().and_then(|held| held.applied.as_ref());
                let start = match bounds.known_start(applied) {
                    Some(start) => Some(start),
                    None => bounds.search_start(process, source).await?,
                };
                let window = match start {
                    Some(start) => Window::new(start, is_open_ended, Some(tables)),
                    None => unknown_position(),
                };
                empty.insert(window)
            }
        };

        if let Some(held) = &self.held_at {
            for target in &held.altering {
                window.changes.record_altered(target);
            }
        }
        window.extend(process, source, bounds).await?;
        Ok(Arc::new(window.clone()))
    }

    /// Returns whether the task has stopped because its checkpoint does not match the source's binlog.
    fn has_rejected_source(&self) -> bool {
        let errors = self.servers.context.status.report().errors;
        errors.iter().any(|error| {
            matches!(
                Code::from_number(error.code),
                Some(Code::SourceLacksTransactions | Code::SourceIdentityChanged)
            )
        })
    }

    /// Reads the window of a source whose sync unit was not held.
    async fn read_backlog(&self, index: usize) -> TableResult<ReadWindow> {
        let process = &self.servers.context.process;
        let source = &self.servers.sources[index];
        let bounds = &self.bounds[&index];
        let executed = &bounds.target.executed;
        let is_own = index == self.servers.own;

        let tolerated = if is_own { self.servers.context.status.tolerated_gtids() } else { None };
        if (is_own && self.has_rejected_source()) || !bounds.is_source_complete(source, tolerated).await? {
            let window =
                Window::unknown("the source lacks transactions that the task has applied or still needs");
            return Ok(ReadWindow { window: Arc::new(window), is_stalled: is_own });
        }

        let mut slot = self.history.sources[index].backlog.lock().await;
        let covers_this_pair =
            |previous: &Backlog| previous.opened <= self.began || previous.opened == self.opened;
        let mut backlog = match slot.take().filter(covers_this_pair) {
            Some(previous) if previous.executed == *executed && !previous.window.is_partly_applied => {
                previous
            }
            previous => {
                let recent = previous.as_ref().and_then(|previous| previous.window.next_start());
                let recent = recent.filter(|start| start.file == bounds.source.bounds.upper.file).cloned();
                let start = match bounds.known_start(None).or(recent) {
                    Some(start) => Some(start),
                    None => bounds.search_start(process, source).await?,
                };
                let Some(start) = start else {
                    return Ok(ReadWindow { window: Arc::new(unknown_position()), is_stalled: false });
                };
                let window = Arc::new(Window::new(start, true, None));
                Backlog { window, executed: executed.clone(), opened: self.opened, pending_since: None }
            }
        };

        Arc::make_mut(&mut backlog.window).extend(process, source, bounds).await?;

        let is_stalled = if backlog.window.changes.is_empty() {
            false
        } else if is_own {
            true
        } else {
            let pending_since = backlog.pending_since.get_or_insert_with(Instant::now);
            pending_since.elapsed() > OTHER_SOURCE_STALL_TIMEOUT
        };
        let window = Arc::clone(&backlog.window);
        *slot = Some(backlog);
        Ok(ReadWindow { window, is_stalled })
    }
}

/// Returns a position up to which a source has committed everything, or `None` if its snapshots need no such bound.
async fn committed_position(
    servers: &Servers,
    history: &PairHistory,
    index: usize,
    session: &mut Session<'_>,
) -> TableResult<Option<BinlogPosition>> {
    let identity = session.server.identity().await?;
    if !identity.is_on("log_bin") {
        return Err(source_snapshot::no_binlog());
    }

    if identity.flavor == Flavor::MariaDb
        || (identity.enforces_gtids() && !history.sources[index].by_position.load(Ordering::Relaxed))
    {
        return Ok(None);
    }
    source_snapshot::wait_for_commits(&servers.context.process, &servers.sources[index], session)
        .await
        .map(Some)
}

async fn open_source(
    servers: &Servers,
    index: usize,
    session: &mut Session<'_>,
    committed: Option<BinlogPosition>,
) -> TableResult<(usize, SourceSnapshot)> {
    let identity = servers.sources[index].server.identity().await?;
    Ok((index, source_snapshot::open(session, &identity, committed).await?))
}

fn unknown_position() -> Window {
    Window::unknown("the position of the source's snapshot cannot be determined without GTIDs")
}

/// Reads what the target has applied of this subtask's source by now.
pub(crate) async fn read_applied(servers: &Servers) -> TableResult<AppliedState> {
    let queries = AppliedState::queries(&servers.sources[servers.own].meta);
    parse_applied(servers, servers.own, servers.target.session().await?.query(&queries).await?)
}

fn parse_applied(
    servers: &Servers,
    index: usize,
    results: Vec<Vec<mysql_async::Row>>,
) -> TableResult<AppliedState> {
    let not_loaded =
        || format!("the load of source {} has not finished", servers.sources[index].config.source_id);
    AppliedState::parse(results)
        .map_err(|error| classify_target_error(&error))?
        .ok_or_else(|| Interruption::Incomparable(not_loaded()))
}
