//! Safe mode applies changes idempotently if the target may already have them.
//!
//! That is the case after a start from DM's checkpoint, after a start position that the user has chosen too
//! early, and after a load with several snapshots (see [`super::load_snapshots`]).
use std::sync::atomic::Ordering;

use dm_binlog::{GtidSet, TableMap};
use dm_proto::error::Code;
use dm_table_state::OtherOrigins;
use dm_worker_core::{
    checkpoint::{AppliedBefore, SafeModeWindow},
    context::SubtaskContext,
    rules::Rules,
    tables::{ReplicatedTable, SchemaTracker},
    transaction::{Statement, Transaction},
};
use dm_worker_db::failure::Failure;
use tracing::{info, warn};

use super::{load_snapshots::LoadSnapshots, replay::ReplayMode};

/// The range of transactions that may have been applied before.
struct Window {
    stored: SafeModeWindow,
    /// The GTID set at the end of the range, unless the end is compared by position.
    end_gtids: Option<GtidSet>,
}

/// A load whose snapshots may contain transactions of the stream.
struct OverlappingLoad {
    snapshots: LoadSnapshots,
    /// The first snapshot that contains the current transaction.
    first_containing: Option<usize>,
}

/// Chooses the replay mode of each transaction.
pub(crate) struct SafeMode {
    /// Whether the task file sets `safe-mode`.
    requested: bool,
    /// The end of the `safe_mode_time_duration` of a start, as a Unix time.
    requested_until: u64,
    window: Option<Window>,
    loads: Vec<OverlappingLoad>,
    current_mode: ReplayMode,
    /// Whether the user has asked for safe mode for the current transaction.
    is_explicit: bool,
    /// The target tables with rows of other tasks or of absent sources. They are read only for a window.
    other_origins: OtherOrigins,
    /// Whether the position of the window's end is valid in the current server's binlog.
    has_window_position: bool,
    /// Whether safe mode was enabled for the previous transaction. Only changes are logged.
    was_enabled: Option<bool>,
}

impl SafeMode {
    pub(crate) async fn new(
        context: &SubtaskContext,
        before: impl IntoIterator<Item = AppliedBefore>,
    ) -> Result<Self, Failure> {
        let mut window = None;
        let mut loads = Vec::new();
        for applied in before {
            match applied {
                AppliedBefore::Window(found) => window = Some(found),
                AppliedBefore::Loaded(loaded) if loaded.tables.is_empty() && loaded.added.is_none() => {}
                AppliedBefore::Loaded(loaded) => {
                    let snapshots = LoadSnapshots::new(context, loaded)?;
                    loads.push(OverlappingLoad { snapshots, first_containing: None });
                }
            }
        }

        let window = match window {
            Some(stored) if !stored.end.is_compared_by_gtid(&context.identity) => {
                Some(Window { stored, end_gtids: None })
            }
            Some(stored) => {
                let gtids = GtidSet::parse(context.identity.flavor, &stored.end.at.gtids).map_err(|e| {
                    Failure::new(
                        Code::CheckpointBroken,
                        "cannot parse the GTID set in the checkpoint at which safe mode ends",
                    )
                    .cause(e)
                })?;
                Some(Window { stored, end_gtids: Some(gtids) })
            }
            None => None,
        };

        let other_origins = match window {
            Some(_) => (context.read_other_origins)(context, None).await?,
            None => OtherOrigins::new(),
        };
        let has_window_position =
            window.as_ref().is_some_and(|window| context.identity.has_binlog_of(&window.stored.end.server));

        Ok(Self {
            is_explicit: false,
            other_origins,
            requested: context.subtask.syncer.safe_mode,
            requested_until: context.desired.borrow().as_ref().map_or(0, |desired| desired.safe_mode_until),
            window,
            loads,
            current_mode: ReplayMode::Off,
            has_window_position,
            was_enabled: None,
        })
    }

    /// Chooses the replay mode for a transaction. The mode depends only on its GTID, position or time, so neither a
    /// restart nor a different order of transactions changes it.
    pub(crate) fn begin_transaction(&mut self, transaction: &Transaction) {
        self.is_explicit = self.requested || u64::from(transaction.timestamp) < self.requested_until;
        let replay = match &self.window {
            Some(window) if self.is_in_window(window, transaction) => {
                if window.stored.strict {
                    ReplayMode::Required
                } else {
                    ReplayMode::Requested
                }
            }
            _ if self.is_explicit => ReplayMode::Requested,
            _ => ReplayMode::Off,
        };

        let on = replay != ReplayMode::Off;
        if self.was_enabled != Some(on) {
            if on || self.was_enabled.is_some() {
                info!(on, place = %transaction.start.text(), "safe mode");
            }
            self.was_enabled = Some(on);
        }

        for load in &mut self.loads {
            load.first_containing = load.snapshots.first_snapshot_containing(transaction);
        }
        self.current_mode = replay;
    }

    /// Returns the replay mode for a table's rows in the current transaction, or `None` if the load has
    /// already copied their result.
    pub(crate) fn replay_mode(&self, map: &TableMap) -> Option<ReplayMode> {
        let mut replay = self.current_mode;
        for load in &self.loads {
            if let Some(snapshot) = load.first_containing {
                replay = load.snapshots.replay_mode(map, snapshot, replay)?;
            }
        }
        Some(replay)
    }

    /// Returns whether a replayed row must not be written with REPLACE, which could remove the row of another writer. Warns
    /// instead if the user has asked for safe mode.
    pub(crate) fn protects_other_rows(&self, table: &ReplicatedTable, catalog: &SchemaTracker) -> bool {
        if !table.writer.replaces_other_rows() {
            return false;
        }
        let target = table.writer.target();
        let is_shared = table.shared
            || catalog.rules.router.may_merge_into(target)
            || self.other_origins.contains_key(&target.folded());

        if is_shared && self.is_explicit && !table.safe_mode_warned.swap(true, Ordering::Relaxed) {
            warn!(table = %target, "safe mode can remove the rows of other shards through a second unique key");
        }
        is_shared && !self.is_explicit
    }

    /// Returns whether a load has already copied the result of a DDL statement.
    pub(crate) fn load_includes_ddl(
        &self,
        statement: &Statement,
        transaction: &Transaction,
        rules: &Rules,
    ) -> Result<bool, Failure> {
        for load in &self.loads {
            if load.snapshots.includes_ddl(statement, transaction, rules)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a transaction lies in the range that may have been applied before.
    fn is_in_window(&self, window: &Window, transaction: &Transaction) -> bool {
        if let (Some(gtids), Some(gtid)) = (&window.end_gtids, &transaction.gtid) {
            return gtids.contains(gtid);
        }
        // Positions of different servers are not comparable, so any transaction of another server may have
        // been applied.
        !self.has_window_position || window.stored.end.at.position.is_after(&transaction.start)
    }
}
