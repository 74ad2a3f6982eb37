//! Safe mode: changes that may have been applied before, written so that it does not matter.
//!
//! What was applied before the stream began may come again: by DM, whose checkpoint was the start; for a person who chose a start
//! before what the target has; by a load that took several snapshots (`load_snapshots.rs`).
use dm_binlog::{GtidSet, TableMap};
use dm_proto::error::Code;
use tracing::info;

use super::{load_snapshots::LoadedTables, replay::Replay};
use crate::{
    context::SubtaskContext,
    failure::Failure,
    rules::Rules,
    transaction::assembler::{Statement, Transaction},
    unit::applied_before::{AppliedBefore, Window},
};

/// Decides for each transaction.
pub struct SafeMode {
    asked: bool,
    window: Option<(Window, Option<GtidSet>)>,
    /// Each load, with its first snapshot that has the transaction whose rows are being written.
    loads: Vec<(LoadedTables, Option<usize>)>,
    now: Replay,
    server: String,
    on: Option<bool>,
}

impl SafeMode {
    pub fn new(
        context: &SubtaskContext,
        before: impl IntoIterator<Item = AppliedBefore>,
    ) -> Result<Self, Failure> {
        let (mut window, mut loads) = (None, Vec::new());
        for applied in before {
            match applied {
                AppliedBefore::Window(found) => window = Some(found),
                AppliedBefore::Loaded(loaded) => loads.push((LoadedTables::new(context, loaded)?, None)),
            }
        }
        let window = match window {
            Some(window) if window.end.at.gtids.is_empty() => Some((window, None)),
            Some(window) => {
                let gtids = GtidSet::parse(context.identity.flavor, &window.end.at.gtids).map_err(|e| {
                    Failure::new(
                        Code::CheckpointBroken,
                        "the GTIDs of changes that may have been applied before can't be read",
                    )
                    .cause(e)
                })?;
                Some((window, Some(gtids)))
            }
            None => None,
        };
        Ok(Self {
            asked: context.subtask.syncer.safe_mode,
            window,
            loads,
            now: Replay::No,
            server: context.identity.text(),
            on: None,
        })
    }

    /// Decides how this transaction is written, see [`Self::of_table`]. It is decided by what it is and not by when it comes: a restart, or a source that
    /// sends another order, changes nothing.
    pub fn begin(&mut self, transaction: &Transaction) {
        let replay = match &self.window {
            Some((window, gtids)) if self.inside(window, gtids.as_ref(), transaction) => {
                match window.strict {
                    true => Replay::Window,
                    false => Replay::Asked,
                }
            }
            _ if self.asked => Replay::Asked,
            _ => Replay::No,
        };
        let on = replay != Replay::No;
        if self.on != Some(on) {
            if on || self.on.is_some() {
                info!(on, place = %transaction.start.text(), "safe mode");
            }
            self.on = Some(on);
        }
        for (loaded, snapshot) in &mut self.loads {
            *snapshot = loaded.first_with(transaction);
        }
        self.now = replay;
    }

    /// The same of one table's rows in the transaction that was asked for last; `None`: the load has copied what they did.
    pub fn of_table(&self, map: &TableMap) -> Option<Replay> {
        self.loads.iter().try_fold(self.now, |replay, (loaded, snapshot)| match snapshot {
            Some(snapshot) => loaded.of_table(map, *snapshot, replay),
            None => Some(replay),
        })
    }

    /// Whether a load has copied what a DDL did.
    pub fn has_ddl(
        &self,
        statement: &Statement,
        transaction: &Transaction,
        rules: &Rules,
    ) -> Result<bool, Failure> {
        for (loaded, _) in &self.loads {
            if loaded.has_ddl(statement, transaction, rules)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn inside(&self, window: &Window, gtids: Option<&GtidSet>, transaction: &Transaction) -> bool {
        if let (Some(gtids), Some(gtid)) = (gtids, &transaction.gtid) {
            return gtids.contains(gtid);
        }
        // Another server's positions say nothing: whatever comes from there may have been applied.
        window.end.server != self.server || transaction.start < window.end.at.position
    }
}
