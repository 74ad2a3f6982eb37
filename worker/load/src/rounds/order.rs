//! Chooses the tables of the next round.
//!
//! Most sources do not log the effects of ON DELETE CASCADE and its relatives, so the target has to repeat them. It can
//! do so only for parent rows that it has. A child therefore gets no row before its parents are complete.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::TableName;
use dm_worker_db::catalog::ForeignKeyEdge;
use dm_worker_scan::{CHUNK_BYTES, MAX_SHORT_SNAPSHOT_BYTES, TableGraph};

use crate::ledger::table::ReadMethod;

/// The maximum number of groups in a round. More would slow down the readers, because for each statement the server
/// searches all metadata locks of the session.
pub(crate) const MAX_TABLES: usize = 500;
/// A round locks no more tables than it can hope to copy.
const MAX_BYTES: u64 = 4 << 30;

/// The foreign keys between the target's tables.
#[derive(Default)]
pub(crate) struct ForeignKeyOrder {
    /// The edges from each child to all its parents.
    pub parents: TableGraph,
    /// The edges from each child to the parents that must be complete before it has a row.
    pub prerequisites: TableGraph,
    /// The edges from each parent to the children that its referential actions change.
    pub cascades: TableGraph,
    /// All edges in both directions.
    pub related: TableGraph,
}

impl ForeignKeyOrder {
    /// Builds the graphs from the target's foreign keys. A parent is a prerequisite of its child if the binlog lacks
    /// the cascades of their key, or if the child `is_checked`.
    pub(crate) fn new(
        keys: &[ForeignKeyEdge],
        logs_cascades: bool,
        is_checked: impl Fn(&TableName) -> bool,
    ) -> Self {
        let upwards = || keys.iter().map(|key| (&key.child, &key.parent));
        let unlogged =
            || keys.iter().filter(|key| key.cascades && !logs_cascades).map(|key| (&key.child, &key.parent));
        Self {
            parents: TableGraph::new(upwards()),
            prerequisites: TableGraph::new(
                unlogged().chain(upwards().filter(|(child, _)| is_checked(child))),
            ),
            cascades: TableGraph::new(
                keys.iter().filter(|key| key.cascades).map(|key| (&key.parent, &key.child)),
            ),
            related: TableGraph::new(
                upwards().flat_map(|(child, parent)| [(child, parent), (parent, child)]),
            ),
        }
    }
}

/// An incomplete table.
#[derive(Debug, Clone)]
pub struct Candidate {
    pub source: TableName,
    /// The target's name in lower case.
    pub target: TableName,
    pub method: ReadMethod,
    pub bytes: u64,
    pub is_urgent: bool,
    /// How often its copy has started again.
    pub restarts: u32,
}

/// The kinds of rounds, in the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RoundKind {
    /// The round copies all tables whose result depends on the moment of their copy.
    Urgent,
    Short,
    Buffered,
    Locked,
    /// The round copies large tables that need a single snapshot. It locks no other table, because DDL on that table
    /// would interrupt the round.
    Long,
}

/// Tables that are copied together or not at all: a cycle of foreign keys, or a single table.
#[derive(Debug, Clone)]
pub struct Group {
    pub tables: Vec<Candidate>,
    pub is_cycle: bool,
}

impl Group {
    fn bytes(&self) -> u64 {
        self.tables.iter().map(|table| table.bytes).sum()
    }

    /// Returns whether the copy can stop after any batch.
    pub fn is_divisible(&self) -> bool {
        !self.is_cycle && self.tables[0].method.uses_ranges()
    }

    /// Returns how often the group has lost a copy that needs a single snapshot.
    fn lost_copies(&self) -> u32 {
        if self.is_divisible() {
            0
        } else {
            self.tables.iter().map(|table| table.restarts).max().unwrap_or(0)
        }
    }

    fn kind(&self) -> RoundKind {
        match self.tables[0].method {
            ReadMethod::Locked => RoundKind::Locked,
            ReadMethod::BufferedRanges => RoundKind::Buffered,
            _ if self.tables.iter().any(|table| table.is_urgent) => RoundKind::Urgent,
            _ if self.lost_copies() > 0 => RoundKind::Long,
            _ if self.is_divisible() || self.bytes() <= MAX_SHORT_SNAPSHOT_BYTES => RoundKind::Short,
            _ => RoundKind::Long,
        }
    }
}

/// Returns the groups whose parents are complete. The tables of a cycle form one group, which is ready when all its
/// incomplete parents belong to the cycle.
pub fn ready_groups(incomplete: &[Candidate], prerequisites: &TableGraph) -> Vec<Group> {
    let targets: BTreeSet<&TableName> = incomplete.iter().map(|table| &table.target).collect();
    let mut groups = Vec::new();
    let mut cycles: BTreeMap<&TableName, Vec<Candidate>> = BTreeMap::new();

    for table in incomplete {
        let mut awaited = prerequisites.reachable(&table.target);
        awaited.retain(|parent| targets.contains(parent));
        match awaited.first() {
            None => groups.push(Group { tables: vec![table.clone()], is_cycle: false }),
            Some(first) if awaited.iter().all(|parent| prerequisites.leads_to(parent, &table.target)) => {
                cycles.entry(first).or_default().push(table.clone());
            }
            Some(_) => {}
        }
    }

    groups.extend(cycles.into_values().map(|tables| Group { tables, is_cycle: true }));
    groups
}

/// Returns the kind and the groups of the next round, or `None` if no group is `ready`.
pub(crate) fn choose_round(mut ready: Vec<Group>, readers: usize) -> Option<(RoundKind, Vec<Group>)> {
    let kind = ready.iter().map(Group::kind).min()?;
    ready.retain(|group| group.kind() == kind);

    // A table that cannot be interrupted starts first, so that it does not extend the round. Small tables follow,
    // because DDL on a complete table interrupts nothing.
    ready.sort_by_key(|group| (group.is_divisible(), group.lost_copies(), group.bytes() > CHUNK_BYTES));
    if kind == RoundKind::Long {
        // DDL on another table of the round may have interrupted a group, and would do so again. A group that has lost
        // a copy therefore gets a round of its own, after the other groups.
        ready.truncate(ready.partition_point(|group| group.lost_copies() == 0).max(1));
    }

    let (min_groups, max_bytes) = match kind {
        RoundKind::Urgent => (MAX_TABLES, 0),
        RoundKind::Short => (readers, MAX_BYTES),
        RoundKind::Buffered | RoundKind::Locked => (1, CHUNK_BYTES),
        RoundKind::Long => (readers, 0),
    };
    let mut bytes = 0;
    let mut fitting = 0;
    for group in &ready {
        bytes += group.bytes();
        if bytes > max_bytes {
            break;
        }
        fitting += 1;
    }

    let count = fitting.max(min_groups).min(MAX_TABLES);
    ready.truncate(count);
    Some((kind, ready))
}
