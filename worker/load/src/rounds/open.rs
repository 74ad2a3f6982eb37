//! Opens the snapshots of a round, and finds the tables that no DDL separates from the stream's position.
use std::{collections::BTreeSet, time::Duration};

use dm_binlog::{BinlogPosition, Flavor};
use dm_failpoints::{Failpoint, hold_task};
use dm_target::strip_auto_increment;
use dm_worker_core::{
    checkpoint::{PendingDdl, StoredTable},
    context::SnapshotBounds,
    tables::{NamedObjects, SchemaTracker, TableRegistry},
    target_server::TargetCatalog,
    transaction::BinlogRange,
};
use dm_worker_db::failure::Failure;
use dm_worker_scan::{
    ChunkPlan, GuardConnections, LockMethod, ReadLock, Snapshot, SnapshotGuard, SourceSnapshot, WriteLock,
    connect_to_same_server, read_binlog_end, wait_for_commits,
};
use futures::future::try_join_all;
use mysql_async::Conn;
use tokio::time::{Instant, sleep_until};
use tracing::info;

use super::{
    order::{Candidate, Group, RoundKind},
    state::Rounds,
};
use crate::{
    attempt::Load,
    copy::{
        buffered_rows::{BufferedRows, MAX_BUFFERED_BYTES},
        pages::admitted_rows,
        row_format::RowFormat,
    },
    ledger::table::ReadMethod,
    plan::LoadPlan,
    switches::widen_window,
};

/// Servers report an XA COMMIT or a concurrent insert just before its rows are visible. Snapshots wait this long for them.
const VISIBILITY_DELAY: Duration = Duration::from_millis(500);
/// How long one round looks for a gap between the source's commits.
const GAP_TIMEOUT: Duration = Duration::from_secs(1);
/// The global read lock remains for an account that has RELOAD, but not LOCK TABLES.
const LOCK_METHODS: [LockMethod; 3] = [LockMethod::Tables, LockMethod::FlushTables, LockMethod::Global];

pub(super) struct RoundRequest<'a> {
    pub kind: RoundKind,
    pub groups: Vec<Group>,
    pub readers: usize,
    /// Whether the round has one reader, whose window should be as short as possible.
    pub is_narrow: bool,
    /// Whether to open the snapshot again until no transaction commits meanwhile.
    pub waits_for_gap: bool,
    /// Whether to block writes to the tables and their parents, which makes the window empty.
    pub locks: bool,
    /// The stream's position.
    pub position: &'a BinlogPosition,
}

/// The open snapshots of a round.
pub(super) struct OpenRound {
    pub kind: RoundKind,
    pub snapshot: Snapshot,
    pub guard: SnapshotGuard,
    pub read_lock: ReadLock,
    pub plan: LoadPlan,
    pub bounds: Vec<SnapshotBounds>,
    pub was_locked: bool,
    pub started: Instant,
}

pub(super) enum Opening {
    Open(Box<OpenRound>),
    /// DDL has changed the tables, or is waiting for them.
    Disturbed,
    /// The source does not show which of its transactions are visible.
    NeedsLock,
}

impl Rounds<'_> {
    pub(super) async fn open(
        &self,
        conn: &mut Conn,
        request: RoundRequest<'_>,
        registry: &mut TableRegistry,
    ) -> Result<Opening, Failure> {
        let Load { context, ledger, rules, .. } = *self.load;
        let RoundRequest { kind, readers, .. } = request;
        let tables: Vec<&Candidate> = request.groups.iter().flat_map(|group| &group.tables).collect();

        // Short timeouts make the source close the snapshots of a frozen worker. They are not set if the round has a
        // table that cannot be interrupted, which may need its snapshot for longer.
        let is_brief = request.groups.iter().all(Group::is_divisible);
        let settings = if is_brief { "wait_timeout = 30, net_write_timeout = 30" } else { "autocommit = 1" };
        let connecting = try_join_all((0..readers).map(|_| connect_to_same_server(context, settings)));
        let (mut conns, guard) = tokio::try_join!(connecting, GuardConnections::open(context))?;

        let read_lock = ReadLock::new(
            tables
                .iter()
                .filter(|table| table.method == ReadMethod::Locked)
                .map(|table| table.source.clone())
                .collect(),
        );
        read_lock.acquire(&context.source).await?;
        let mut write_lock =
            if request.locks { Some(self.lock_tables(&tables, &registry.tracker).await?) } else { None };
        let was_locked = request.locks || kind == RoundKind::Locked;
        let Some(visible) = self.wait_until_visible(conn, was_locked).await? else {
            return Ok(Opening::NeedsLock);
        };

        let started = Instant::now();
        let deadline = if request.waits_for_gap { started + GAP_TIMEOUT } else { started };
        let opening = conns
            .iter_mut()
            .map(|conn| SourceSnapshot::begin_between_commits(conn, &context.identity, deadline));
        let mut bounds = try_join_all(opening).await?;
        for bounds in &mut bounds {
            // MariaDB's own lower bound can be that of an older snapshot of another session, so raise the bound to the
            // position that is known to be visible.
            bounds.lower = bounds.lower.take().max(Some(visible.clone()));
        }
        if request.is_narrow && context.identity.flavor == Flavor::MariaDb {
            SourceSnapshot::narrow(&mut bounds[0], &mut conns[0], conn).await?;
        }
        if !was_locked && widen_window(readers).await {
            bounds[0].upper = read_binlog_end(conn).await?;
        }

        let method = describe_method(write_lock.as_ref(), was_locked, context.identity.flavor);

        // A buffered round has no snapshot of its tables, so it keeps the lock until their rows are in memory.
        if kind != RoundKind::Buffered
            && let Some(lock) = write_lock.take()
        {
            lock.release().await?;
        }
        hold_task(Failpoint::LoadSnapshots).await;

        let guard =
            guard.guard(conns.iter().map(Conn::id).collect(), tables.iter().map(|table| &table.source));
        let mut snapshot = Snapshot { conns, threads: readers, method, ..Snapshot::default() };
        let mut sizes = Vec::new();
        for table in &tables {
            let mut state = ledger.lock();
            let entry = &state.table_mut(&table.source)?.entry;
            sizes.push((entry.size(), entry.target()));
        }

        let total_tables = ledger.lock().tables.len();
        let planning = LoadPlan::from_snapshot(&mut snapshot, rules, &sizes, total_tables);
        let Some(mut plan) = guard.run(planning).await? else {
            return Ok(Opening::Disturbed);
        };

        // From here on, the metadata locks prevent DDL. The snapshot would silently read a table that was swapped
        // earlier, so remove the tables that DDL has named since the stream's position.
        let altered = NamedObjects::between(context, request.position, &read_binlog_end(conn).await?).await?;
        plan.tables.retain(|table| !altered.contains(&table.source));
        self.adopt_definitions(&mut plan, registry)?;

        if kind == RoundKind::Buffered {
            // The guard must not cancel this step, which writes to the target.
            match plan.split_off_ends(&mut snapshot, ledger).await {
                Err(_) if guard.is_revoked() && self.load.attachment.failure().is_none() => {
                    return Ok(Opening::Disturbed);
                }
                split => split?,
            }
            if guard.run(self.buffer_rows(&mut snapshot, &mut plan)).await?.is_none() {
                return Ok(Opening::Disturbed);
            }
            bounds[0].upper = read_binlog_end(conn).await?;
        }

        if let Some(lock) = write_lock {
            lock.release().await?;
        }
        if plan.tables.is_empty() {
            guard.close(snapshot.conns).await?;
            return Ok(Opening::Disturbed);
        }
        Ok(Opening::Open(Box::new(OpenRound {
            kind,
            snapshot,
            guard,
            read_lock,
            plan,
            bounds,
            was_locked,
            started,
        })))
    }

    /// Waits until a snapshot would contain everything that the stream has passed. Returns a position before which
    /// every change of the round's tables is visible, or `None` if only a lock can provide one.
    async fn wait_until_visible(
        &self,
        conn: &mut Conn,
        is_locked: bool,
    ) -> Result<Option<BinlogPosition>, Failure> {
        let context = self.load.context;
        if is_locked {
            return read_binlog_end(conn).await.map(Some);
        }
        let last_late_change = *self.last_late_change.lock();
        if let Some(at) = last_late_change {
            sleep_until(at + VISIBILITY_DELAY).await;
        }
        wait_for_commits(conn, &context.identity, |at, end| BinlogRange::of_subtask(context, at, end)).await
    }

    /// Blocks writes to `tables`, and to the parents whose changes cascade into them.
    async fn lock_tables(
        &self,
        tables: &[&Candidate],
        definitions: &SchemaTracker,
    ) -> Result<WriteLock, Failure> {
        let mut names = BTreeSet::new();
        for table in tables {
            names.insert(table.source.clone());
            let order = self.order.lock();
            for parent in order.prerequisites.reachable(&table.target) {
                names.extend(self.sources_of(parent, definitions));
            }
        }

        let table = &tables[0].source;
        info!(%table, "briefly blocking writes, because the table has changed whenever a snapshot was opened");
        let locked = WriteLock::acquire(self.load.context, &LOCK_METHODS, &Vec::from_iter(names)).await;
        locked.map_err(|failure| failure.context(format!("table {table} needs a moment without writes")))
    }

    /// Makes the ledger and the stream use the definitions that the source has at the stream's position. Removes the
    /// tables from the plan that turn out to need another kind of round, or a reset.
    fn adopt_definitions(&self, plan: &mut LoadPlan, registry: &mut TableRegistry) -> Result<(), Failure> {
        let mut state = self.load.ledger.lock();
        for table in std::mem::take(&mut plan.tables) {
            let copy = state.table_mut(&table.source)?;
            let method = copy.shape.method;
            copy.set_definition(table.model(), self.load.rules);

            // Replace a tracked definition that differs from the source's, so that a reload also repairs the tracker.
            // A merged table keeps its tracked definition, which is compared with those of the other shards.
            let is_current = |stored: &StoredTable| {
                registry.tracker.is_merged(&table.target)
                    || (stored.altered.is_empty()
                        && strip_auto_increment(&stored.create)
                            == strip_auto_increment(&table.definition.create))
            };
            if !registry.tracker.get(&table.source).is_some_and(is_current) {
                registry
                    .tracker
                    .confirm(StoredTable::from_create(&table.source, table.definition.create.clone()));
                registry.apply_ddl(PendingDdl::default());
            }

            if copy.shape.method == method && copy.invalid_ranges_reason().is_none() {
                plan.tables.push(table);
            }
        }
        Ok(())
    }

    /// Reads the next range of each non-transactional table into memory.
    async fn buffer_rows(&self, snapshot: &mut Snapshot, plan: &mut LoadPlan) -> Result<(), Failure> {
        let Load { context, ledger, rules, .. } = *self.load;
        plan.assign_chunks(ledger)?;
        let mut targets = TargetCatalog::new(context);
        let mut budget = MAX_BUFFERED_BYTES;
        for table in &mut plan.tables {
            let chunk = &table.chunks[if table.closes_end { table.chunks.len() - 1 } else { 0 }];

            let format = RowFormat::new(context, rules, table, false, &mut targets).await?;
            let query = format.query(context.identity.flavor, table, &chunk.condition);
            let conn = &mut snapshot.conns[table.reader.unwrap_or(0)];
            let chunk_rows = ChunkPlan::rows_per_chunk(table.row_bytes);
            let limit =
                admitted_rows(self.load.throttle, table, 1).map_or(chunk_rows, |rows| rows.min(chunk_rows));
            let rows = BufferedRows::read(conn, query, limit, &mut budget).await?;
            *chunk.buffered.lock() = Some(rows);
        }
        Ok(())
    }
}

/// Describes how a round's snapshot was opened, for the status.
fn describe_method(write_lock: Option<&WriteLock>, was_locked: bool, flavor: Flavor) -> String {
    match write_lock {
        Some(lock) => format!("{} while the snapshot was opened", lock.method.name()),
        None if was_locked => "LOCK TABLES ... READ on non-transactional tables".to_owned(),
        None if flavor == Flavor::MariaDb => "MariaDB consistent snapshot, no lock".to_owned(),
        None => "consistent snapshot, no lock".to_owned(),
    }
}
