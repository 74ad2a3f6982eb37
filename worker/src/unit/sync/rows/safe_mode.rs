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
    unit::{
        applied_before::{AppliedBefore, Window},
        sync::transaction::assembler::Transaction,
    },
};

/// Decides for each transaction.
pub struct SafeMode {
    asked: bool,
    window: Option<(Window, Option<GtidSet>)>,
    loaded: Option<LoadedTables>,
    /// The first snapshot of the load that has the transaction whose rows are being written.
    snapshot: Option<usize>,
    now: Replay,
    server: String,
    on: Option<bool>,
}

impl SafeMode {
    pub fn new(context: &SubtaskContext, before: Option<AppliedBefore>) -> Result<Self, Failure> {
        let (window, loaded) = match before {
            Some(AppliedBefore::Window(window)) => (Some(window), None),
            Some(AppliedBefore::Loaded(loaded)) => (None, Some(LoadedTables::new(context, loaded)?)),
            None => (None, None),
        };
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
            loaded,
            snapshot: None,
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
        self.snapshot = self.loaded.as_ref().and_then(|l| l.first_with(transaction));
        self.now = replay;
    }

    /// The same of one table's rows in the transaction that was asked for last; `None`: the load has copied what they did.
    pub fn of_table(&self, map: &TableMap) -> Option<Replay> {
        match (&self.loaded, self.snapshot) {
            (Some(loaded), Some(snapshot)) => loaded.of_table(map, snapshot, self.now),
            _ => Some(self.now),
        }
    }

    /// The tables of a load that took several snapshots.
    pub fn loaded(&self) -> Option<&LoadedTables> {
        self.loaded.as_ref()
    }

    fn inside(&self, window: &Window, gtids: Option<&GtidSet>, transaction: &Transaction) -> bool {
        if let (Some(gtids), Some(gtid)) = (gtids, &transaction.gtid) {
            return gtids.contains(gtid);
        }
        // Another server's positions say nothing: whatever comes from there may have been applied.
        window.end.server != self.server || transaction.start < window.end.at.position
    }
}
