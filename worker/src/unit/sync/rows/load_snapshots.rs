//! What a load has brought that took several snapshots, table by table.
//!
//! The stream begins at the first of them. A table that was copied from a later one alone has everything up to there, and
//! one that was copied from several may have it: such changes are written so that it does not matter. Where the tables
//! were added to a task that had run, the stream begins before the first one.
use std::collections::BTreeMap;

use dm_binlog::{GtidSet, TableMap};
use dm_proto::error::Code;
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};

use super::replay::Replay;
use crate::{
    context::SubtaskContext,
    failure::Failure,
    rules::{Online, Rules},
    source::ServerLocation,
    transaction::assembler::{Statement, Transaction, short},
    unit::{
        added::{Addition, Changed, changed_by},
        applied_before::{Loaded, LoadedTable},
        reload_advice::load_anew,
    },
};

/// What a transaction is to a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// It came after everything that was copied.
    New,
    /// It may have been copied.
    Perhaps,
    /// It was.
    Copied,
    /// Its rows do not matter any more.
    Gone,
}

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
                    Failure::new(Code::CheckpointBroken, "the GTIDs of a snapshot of the load can't be read")
                        .cause(e)
                })?),
            };
            points.push((point, gtids));
        }
        let tables = loaded.tables.into_iter().map(|t| (TableName::new(&t.schema, &t.table), t)).collect();
        let added = loaded.added.map(|rules| Addition::of(&rules.former, &rules.newer)).transpose()?;
        Ok(Self { points, tables, added, server: context.identity.text() })
    }

    /// The first snapshot that has a transaction.
    pub fn first_with(&self, transaction: &Transaction) -> Option<usize> {
        let has = |(point, gtids): &(ServerLocation, Option<GtidSet>)| {
            if let (Some(gtids), Some(gtid)) = (gtids, &transaction.gtid) {
                return gtids.contains(gtid);
            }
            point.server == self.server && transaction.start < point.at.position
        };
        // Once the stream has passed the last of them the others need not be asked.
        self.points.last().filter(|last| has(last))?;
        self.points.iter().position(has)
    }

    /// How rows of a transaction that this snapshot was the first to have are written; `None`: not at all.
    pub fn of_table(&self, map: &TableMap, snapshot: usize, ordinary: Replay) -> Option<Replay> {
        match self.part(&TableName::new(map.schema_lossy(), map.table_lossy()), snapshot) {
            Part::New => Some(ordinary),
            Part::Perhaps => Some(Replay::Loaded),
            Part::Copied | Part::Gone => None,
        }
    }

    fn part(&self, name: &TableName, snapshot: usize) -> Part {
        match self.tables.get(name) {
            Some(table) if table.gone && snapshot <= table.may => Part::Gone,
            Some(table) if snapshot <= table.has => Part::Copied,
            Some(table) if snapshot <= table.may => Part::Perhaps,
            None if snapshot == 0 && self.added.as_ref().is_some_and(|added| added.has(name)) => Part::Gone,
            _ => Part::New,
        }
    }

    /// True for a DDL of tables that were copied after it. One that moves rows between such a table and others can neither be
    /// left out nor executed.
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
                Changed::Both(name) => Err(between(name, statement, transaction)),
            };
        }
        let aside = |name: &TableName| rules.online(name) != Online::No;
        let (mut copied, mut others) = (None, false);
        for part in &statement.statements {
            let names = self.concerned(part);
            let names: Vec<&TableName> = names.into_iter().filter(|name| !aside(name)).collect();
            let parts: Vec<Part> = names.iter().map(|name| self.part(name, snapshot)).collect();
            let drops = part.kind == DdlKind::DropDatabase;
            if !parts.is_empty() && !drops && parts.iter().all(|p| *p == Part::Copied) {
                copied = names.first().copied();
                continue;
            }
            let moved = match drops {
                true => parts.contains(&Part::Copied),
                false => parts.len() > 1 && parts.iter().any(|p| *p != Part::New),
            };
            if let Some(name) = names.first().filter(|_| moved) {
                return Err(between(name, statement, transaction));
            }
            others |= !matches!(part.kind, DdlKind::Skip(_));
        }
        match copied {
            Some(name) if others => Err(between(name, statement, transaction)),
            copied => Ok(copied.is_some()),
        }
    }

    /// The tables whose rows or definitions a statement changes.
    fn concerned<'s>(&'s self, part: &'s DdlStatement) -> Vec<&'s TableName> {
        let Some(subject) = part.subject() else { return Vec::new() };
        if part.kind == DdlKind::DropDatabase {
            return self.tables.keys().filter(|t| t.schema == subject.schema).collect();
        }
        if subject.is_schema() { Vec::new() } else { changed_by(part) }
    }
}

fn between(name: &TableName, statement: &Statement, transaction: &Transaction) -> Failure {
    Failure::new(
        Code::ReplayNotPossible,
        format!(
            "endLocation: [position: {}], origin SQL: [{}]: it moves tables while {name} was being copied, and the load went on \
             after it from another snapshot",
            transaction.end.text(),
            short(&statement.sql)
        ),
    )
    .workaround(load_anew())
}
