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

use super::replay::Replay;
use crate::{
    checkpoint::{
        applied_before::{Loaded, LoadedTable},
        reload_advice::load_anew,
    },
    context::SubtaskContext,
    failure::Failure,
    rules::{Online, Rules},
    source::ServerLocation,
    transaction::assembler::{Statement, Transaction},
    unit::added::{Addition, Changed, changed_by},
};

/// Whether the loaded copy of a table contains a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// The transaction is newer than all snapshots of the table.
    New,
    /// Only some snapshots of the table contain the transaction.
    Perhaps,
    /// All snapshots of the table contain the transaction.
    Copied,
    /// The table no longer existed at a later snapshot, so its rows do not matter.
    Gone,
}

/// The snapshots of one load, and the range of snapshots from which each table was copied.
pub struct LoadedTables {
    points: Vec<(ServerLocation, Option<GtidSet>)>,
    tables: BTreeMap<TableName, LoadedTable>,
    added: Option<Addition>,
    server: String,
}

impl LoadedTables {
    pub fn new(context: &SubtaskContext, loaded: Loaded) -> Result<Self, Failure> {
        let mut points = Vec::new();
        for point in loaded.points {
            let gtids = match point.at.gtids.as_str() {
                "" => None,
                text => Some(GtidSet::parse(context.identity.flavor, text).map_err(|e| {
                    Failure::new(
                        Code::CheckpointBroken,
                        "cannot parse the GTID set of a load snapshot in the checkpoint",
                    )
                    .cause(e)
                })?),
            };
            points.push((point, gtids));
        }
        let tables = loaded.tables.into_iter().map(|t| (TableName::new(&t.schema, &t.table), t)).collect();
        let added = loaded.added.map(|rules| Addition::of(&rules.former, &rules.newer)).transpose()?;
        Ok(Self { points, tables, added, server: context.identity.text() })
    }

    /// Returns the index of the first snapshot that contains a transaction.
    pub fn first_with(&self, transaction: &Transaction) -> Option<usize> {
        let has = |(point, gtids): &(ServerLocation, Option<GtidSet>)| {
            if let (Some(gtids), Some(gtid)) = (gtids, &transaction.gtid) {
                return gtids.contains(gtid);
            }
            point.server == self.server && transaction.start < point.at.position
        };
        // Check the last snapshot first, because the stream has usually passed all of them.
        self.points.last().filter(|last| has(last))?;
        self.points.iter().position(has)
    }

    /// Returns how to apply a table's rows in a transaction that first appears in `snapshot`, or `None` to
    /// skip them. `ordinary` is the mode for rows that the load has not copied.
    pub fn of_table(&self, map: &TableMap, snapshot: usize, ordinary: Replay) -> Option<Replay> {
        match self.part(&TableName::new(map.schema_lossy(), map.table_lossy()), snapshot) {
            Part::New => Some(ordinary),
            Part::Perhaps => Some(Replay::Loaded),
            Part::Copied | Part::Gone => None,
        }
    }

    /// Returns whether a table's copy contains the transactions that first appear in `snapshot`.
    fn part(&self, name: &TableName, snapshot: usize) -> Part {
        match self.tables.get(name) {
            Some(table) if table.gone && snapshot <= table.may => Part::Gone,
            Some(table) if snapshot <= table.has => Part::Copied,
            Some(table) if snapshot <= table.may => Part::Perhaps,
            None if snapshot == 0 && self.added.as_ref().is_some_and(|added| added.has(name)) => Part::Gone,
            _ => Part::New,
        }
    }

    /// Returns whether the load has copied a DDL statement's tables after the statement. Fails if the
    /// statement involves both such a table and another one, because it can then be neither skipped nor
    /// executed.
    pub fn has_ddl(
        &self,
        statement: &Statement,
        transaction: &Transaction,
        rules: &Rules,
    ) -> Result<bool, Failure> {
        let Some(snapshot) = self.first_with(transaction) else { return Ok(false) };
        if let Some(added) = self.added.as_ref().filter(|_| snapshot == 0) {
            return match added.changed(&statement.statements, rules, self.tables.keys()) {
                Changed::Others => Ok(false),
                Changed::Added => Ok(true),
                Changed::Both(name) => Err(between(name)),
            };
        }
        let is_auxiliary = |name: &TableName| rules.online(name) != Online::No;
        let (mut copied, mut others) = (None, false);
        for part in &statement.statements {
            let names = self.concerned(part);
            let names: Vec<&TableName> = names.into_iter().filter(|name| !is_auxiliary(name)).collect();
            let states: Vec<Part> = names.iter().map(|name| self.part(name, snapshot)).collect();
            let drops = part.kind == DdlKind::DropDatabase;
            if !states.is_empty() && !drops && states.iter().all(|p| *p == Part::Copied) {
                copied = names.first().copied();
                continue;
            }
            let moved = match drops {
                true => states.contains(&Part::Copied),
                false => states.len() > 1 && states.iter().any(|p| *p != Part::New),
            };
            if let Some(name) = names.first().filter(|_| moved) {
                return Err(between(name));
            }
            others |= !matches!(part.kind, DdlKind::Skip(_));
        }
        match copied {
            Some(name) if others => Err(between(name)),
            copied => Ok(copied.is_some()),
        }
    }

    /// Returns the tables whose rows or definitions a statement changes.
    fn concerned<'s>(&'s self, part: &'s DdlStatement) -> Vec<&'s TableName> {
        let Some(subject) = part.subject() else { return Vec::new() };
        if part.kind == DdlKind::DropDatabase {
            return self.tables.keys().filter(|t| t.schema == subject.schema).collect();
        }
        if subject.is_schema() { Vec::new() } else { changed_by(part) }
    }
}

/// Builds the failure for a DDL statement that the load has copied for only some of its tables.
fn between(name: &TableName) -> Failure {
    Failure::new(
        Code::ReplayNotPossible,
        format!(
            "cannot apply or skip the statement: it moved tables while {name} was being copied, and the load \
             resumed from a later snapshot"
        ),
    )
    .reload_workaround(load_anew())
}
