//! Determines which binlog changes a load with several snapshots has already copied.
//!
//! The stream starts at the first snapshot, or earlier if the tables were added to an existing task. A table
//! that was copied entirely from a later snapshot contains all changes up to that snapshot. A table that was
//! copied from several snapshots may contain them, so those changes are applied idempotently.
use std::collections::BTreeMap;

use dm_binlog::{GtidSet, TableMap};
use dm_proto::error::Code;
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_worker_core::{
    added::{AffectedTables, RuleChange, objects_changed_by},
    checkpoint::{LoadOverlap, LoadedTable, reload_instructions},
    context::SubtaskContext,
    rules::{OnlineDdlRole, Rules},
    transaction::{Statement, Transaction},
};
use dm_worker_db::{failure::Failure, source::ServerLocation};

use super::replay::ReplayMode;

/// Whether the loaded copy of a table contains a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyState {
    /// The transaction is newer than all snapshots of the table.
    NotCopied,
    /// Only some snapshots of the table contain the transaction.
    MaybeCopied,
    /// All snapshots of the table contain the transaction.
    Copied,
    /// The table no longer existed at a later snapshot, so its rows do not matter.
    Obsolete,
}

/// The binlog location of one snapshot.
struct SnapshotPoint {
    location: ServerLocation,
    /// The location's GTID set, unless the snapshot is compared by position.
    gtids: Option<GtidSet>,
}

/// The snapshots of one load, and the range of snapshots from which each table was copied.
pub(super) struct LoadSnapshots {
    points: Vec<SnapshotPoint>,
    tables: BTreeMap<TableName, LoadedTable>,
    added: Option<RuleChange>,
    server: String,
}

impl LoadSnapshots {
    pub(super) fn new(context: &SubtaskContext, loaded: LoadOverlap) -> Result<Self, Failure> {
        let mut points = Vec::new();
        let server = context.identity.unique_id();
        for mut point in loaded.points {
            if context.identity.has_binlog_of(&point.server) {
                point.server.clone_from(&server);
            }
            let gtids = if point.is_compared_by_gtid(&context.identity) {
                Some(GtidSet::parse(context.identity.flavor, &point.at.gtids).map_err(|e| {
                    Failure::new(
                        Code::CheckpointBroken,
                        "cannot parse the GTID set of a load snapshot in the checkpoint",
                    )
                    .cause(e)
                })?)
            } else {
                None
            };
            points.push(SnapshotPoint { location: point, gtids });
        }

        let tables = loaded.tables.into_iter().map(|t| (TableName::new(&t.schema, &t.table), t)).collect();
        let added = loaded.added.map(|rules| RuleChange::parse(&rules.former, &rules.newer)).transpose()?;
        let added = added.map(|change| change.with_lookalikes(&context.status.lookalikes));
        Ok(Self { points, tables, added, server })
    }

    /// Returns the index of the first snapshot that contains a transaction.
    pub(super) fn first_snapshot_containing(&self, transaction: &Transaction) -> Option<usize> {
        let has_transaction = |SnapshotPoint { location, gtids }: &SnapshotPoint| {
            if let (Some(gtids), Some(gtid)) = (gtids, &transaction.gtid) {
                return gtids.contains(gtid);
            }
            location.server == self.server && location.at.position.is_after(&transaction.start)
        };

        // Check the last snapshot first, because the stream has usually passed all of them.
        if !has_transaction(self.points.last()?) {
            return None;
        }
        self.points.iter().position(has_transaction)
    }

    /// Returns how to apply a table's rows in a transaction that first appears in `snapshot`, or `None` to
    /// skip them. `ordinary` is the mode for rows that the load has not copied.
    pub(super) fn replay_mode(
        &self,
        map: &TableMap,
        snapshot: usize,
        ordinary: ReplayMode,
    ) -> Option<ReplayMode> {
        match self.copy_state(&TableName::new(map.schema_lossy(), map.table_lossy()), snapshot) {
            CopyState::NotCopied => Some(ordinary),
            CopyState::MaybeCopied => Some(ReplayMode::AfterLoad),
            CopyState::Copied | CopyState::Obsolete => None,
        }
    }

    /// Returns whether a table's copy contains the transactions that first appear in `snapshot`.
    fn copy_state(&self, name: &TableName, snapshot: usize) -> CopyState {
        match self.tables.get(name) {
            Some(table) if table.gone && snapshot <= table.may => CopyState::Obsolete,
            Some(table) if snapshot <= table.has => CopyState::Copied,
            Some(table) if snapshot <= table.may => CopyState::MaybeCopied,
            None if snapshot == 0 && self.added.as_ref().is_some_and(|added| added.adds(name)) => {
                CopyState::Obsolete
            }
            _ => CopyState::NotCopied,
        }
    }

    /// Returns whether the load has copied a DDL statement's tables after the statement. Fails if the
    /// statement involves both such a table and another one, because it can then be neither skipped nor
    /// executed.
    pub(super) fn includes_ddl(
        &self,
        statement: &Statement,
        transaction: &Transaction,
        rules: &Rules,
    ) -> Result<bool, Failure> {
        let Some(snapshot) = self.first_snapshot_containing(transaction) else { return Ok(false) };
        if snapshot == 0
            && let Some(added) = &self.added
        {
            return match added.affected_tables(&statement.statements, rules, self.tables.keys()) {
                AffectedTables::Others => Ok(false),
                AffectedTables::Added => Ok(true),
                AffectedTables::Both(name) => Err(ddl_between_snapshots_error(name)),
            };
        }

        let is_auxiliary = |name: &TableName| rules.online_ddl_role(name) != OnlineDdlRole::Ordinary;
        let mut copied = None;
        let mut changes_others = false;
        for part in &statement.statements {
            let names = self.changed_tables(part);
            let names: Vec<&TableName> = names.into_iter().filter(|name| !is_auxiliary(name)).collect();
            let states: Vec<CopyState> = names.iter().map(|name| self.copy_state(name, snapshot)).collect();

            let drops_database = part.kind == DdlKind::DropDatabase;
            if !states.is_empty() && !drops_database && states.iter().all(|state| *state == CopyState::Copied)
            {
                copied = names.first().copied();
                continue;
            }

            let is_partly_copied = if drops_database {
                states.contains(&CopyState::Copied)
            } else {
                states.len() > 1 && states.iter().any(|state| *state != CopyState::NotCopied)
            };
            if is_partly_copied && let Some(name) = names.first() {
                return Err(ddl_between_snapshots_error(name));
            }
            changes_others |= !matches!(part.kind, DdlKind::Skip(_));
        }

        match copied {
            Some(name) if changes_others => Err(ddl_between_snapshots_error(name)),
            copied => Ok(copied.is_some()),
        }
    }

    /// Returns the tables whose rows or definitions a statement changes.
    fn changed_tables<'s>(&'s self, part: &'s DdlStatement) -> Vec<&'s TableName> {
        let Some(subject) = part.subject() else { return Vec::new() };
        if part.kind == DdlKind::DropDatabase {
            return self.tables.keys().filter(|t| t.schema == subject.schema).collect();
        }
        if subject.is_schema() { Vec::new() } else { objects_changed_by(part) }
    }
}

/// Builds the failure for a DDL statement that the load has copied for only some of its tables.
fn ddl_between_snapshots_error(name: &TableName) -> Failure {
    Failure::new(
        Code::ReplayNotPossible,
        format!(
            "cannot replicate a DDL statement that changed {name} and other objects during the load: the \
             tables were copied from different snapshots, so the target may already contain part of the \
             statement's effect"
        ),
    )
    .reload_workaround(reload_instructions())
}
