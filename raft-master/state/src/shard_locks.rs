//! Shard DDL locks as `dmctl shard-ddl-lock` shows them: merged tables whose shards have not all applied the
//! same DDL.
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    shard_order::{executing_sources, reported_shards},
    shards::{PendingDdl, TargetKey, target_key},
    state::{State, Task},
};

/// One source table.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shard {
    /// The source that holds the table.
    pub source_id: String,
    /// The schema on the source. It is empty until the source has reported its tables.
    pub schema: String,
    /// The table on the source. It is empty until the source has reported its tables.
    pub table: String,
}

/// A shard whose next event is a DDL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardAtDdl {
    /// The shard.
    pub shard: Shard,
    /// Whether the shard has the turn (the exclusive right to alter the target table), so that its worker is
    /// checking or executing the DDL.
    pub granted: bool,
    /// Why the shard waits for other shards or for the operator. It is empty if the shard only waits for its
    /// turn.
    pub reason: String,
    /// The statement, with the target's names.
    pub ddl: String,
    /// The shard's definition after the statement. It is empty if unknown.
    pub shape: String,
}

impl ShardAtDdl {
    /// Returns whether the shard waits for other shards or for the operator.
    pub fn waits(&self) -> bool {
        !self.reason.is_empty()
    }
}

/// A target table whose shards differ by a DDL statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardLock {
    /// The task name.
    pub task: String,
    /// The schema on the target.
    pub schema: String,
    /// The table on the target.
    pub table: String,
    /// The shard that reached the DDL first.
    pub owner: Shard,
    /// The statements that other shards have not applied, with the target's names.
    pub ddls: Vec<String>,
    /// The shards that have applied or reached the DDL.
    pub synced: Vec<Shard>,
    /// The shards that have not reached the DDL.
    pub unsynced: Vec<Shard>,
    /// The shards that are blocked at the DDL.
    pub at_ddl: Vec<ShardAtDdl>,
}

impl ShardLock {
    /// Returns the lock id in DM's format.
    pub fn id(&self) -> String {
        format!("{}-`{}`.`{}`", self.task, self.schema, self.table)
    }
}

/// A target table, with the progress of each of its shards.
struct MergedTable<'a> {
    schema: &'a str,
    table: &'a str,
    shards: Vec<ShardProgress<'a>>,
}

impl<'a> MergedTable<'a> {
    fn new(schema: &'a str, table: &'a str) -> Self {
        Self { schema, table, shards: Vec::new() }
    }
}

/// How far one shard has come in its DDL statements. A pending statement counts as applied.
struct ShardProgress<'a> {
    shard: Shard,
    /// The last statement, or an empty string.
    ddl: &'a str,
    /// The number of statements.
    ddls: u32,
    shape: &'a str,
    open: Option<&'a PendingDdl>,
}

/// The start of a staging column's quoted name in a shape, which is the table definition of a shard.
const STAGING_COLUMN_PREFIX: &str = "`_dm_new";

impl ShardProgress<'_> {
    /// Returns whether the shard writes to a staging column, which stays until the other shards use it too.
    fn is_staged(&self) -> bool {
        self.open.is_none() && self.shape.contains(STAGING_COLUMN_PREFIX)
    }

    /// Returns whether this shard has applied or reached the statement of `owner`.
    fn has_caught_up_with(&self, owner: &Self) -> bool {
        // A shard that still uses the old column is behind, even if it has run the same statement earlier.
        if owner.is_staged() && !self.is_staged() {
            return false;
        }
        self.ddl == owner.ddl
            || self.ddls > owner.ddls
            || (self.shape == owner.shape && !self.shape.is_empty())
    }
}

/// Returns the shard DDL locks of a task, or of all tasks if `task` is empty.
pub fn shard_locks(state: &State, task: &str) -> Vec<ShardLock> {
    let tasks = state.tasks.iter().filter(|(name, _)| task.is_empty() || *name == task);
    tasks.flat_map(|(name, task)| task_locks(name, task)).collect()
}

/// Counts the task's merged tables that have a shard waiting for other shards or for the operator.
pub fn waiting_tables(task: &Task) -> usize {
    let executing = executing_sources(task);
    let mut waiting = BTreeSet::new();
    for open in reported_shards(task).filter_map(|shards| shards.open.as_ref()) {
        let target = open.target_key();
        if !open.wait_reason(executing.get(&target).copied()).is_empty() {
            waiting.insert(target);
        }
    }
    waiting.len()
}

fn task_locks(name: &str, task: &Task) -> Vec<ShardLock> {
    let unreported: Vec<Shard> = task
        .subtasks
        .iter()
        .filter(|(_, subtask)| subtask.shards.is_none())
        .map(|(id, _)| Shard { source_id: id.clone(), ..Shard::default() })
        .collect();
    let executing = executing_sources(task);

    merged_tables(task)
        .into_iter()
        .filter_map(|(target, merged)| {
            table_lock(name, &merged, executing.get(&target).copied(), &unreported)
        })
        .collect()
}

/// Groups the reported shards of a task by their target table.
fn merged_tables(task: &Task) -> BTreeMap<TargetKey, MergedTable<'_>> {
    let mut tables = BTreeMap::new();
    for (id, subtask) in &task.subtasks {
        let Some(shards) = &subtask.shards else { continue };
        let shard = |schema: &str, table: &str| Shard {
            source_id: id.clone(),
            schema: schema.to_owned(),
            table: table.to_owned(),
        };

        // The shard with the pending DDL is added after the loop, because its table may not be reported yet.
        let mut ddls_before_pending = 0;
        for table in &shards.report.tables {
            let merged = tables
                .entry(target_key(&table.target_schema, &table.target_table))
                .or_insert_with(|| MergedTable::new(&table.target_schema, &table.target_table));
            if shards.open.as_ref().is_some_and(|open| open.applies_to(table)) {
                ddls_before_pending = table.ddls;
                continue;
            }
            merged.shards.push(ShardProgress {
                shard: shard(&table.schema, &table.table),
                ddl: shards.text(table.ddl),
                ddls: table.ddls,
                shape: shards.text(table.shape),
                open: None,
            });
        }

        if let Some(open) = &shards.open {
            let request = &open.request;
            let merged = tables
                .entry(open.target_key())
                .or_insert_with(|| MergedTable::new(&request.target_schema, &request.target_table));
            merged.shards.push(ShardProgress {
                shard: shard(&request.schema, &request.table),
                ddl: &request.ddl,
                ddls: ddls_before_pending + 1,
                shape: &request.shape,
                open: Some(open),
            });
        }
    }
    tables
}

/// Returns the shard DDL lock of one target table, or `None` if no reported shard is blocked at a DDL or
/// behind the others. `executing_source` is the source that the operator has told to execute its DDL.
/// `unreported` lists the sources that have not reported their tables.
fn table_lock(
    task: &str,
    merged: &MergedTable<'_>,
    executing_source: Option<&str>,
    unreported: &[Shard],
) -> Option<ShardLock> {
    // The owner is the shard that has been blocked longest or, if none is blocked, the one that is furthest ahead.
    let entries = &merged.shards;
    let first_blocked =
        entries.iter().filter_map(|e| Some((e.open?.serial, e))).min_by_key(|(serial, _)| *serial);
    let owner = match first_blocked {
        Some((_, entry)) => entry,
        None => entries.iter().filter(|e| !e.ddl.is_empty()).max_by_key(|e| (e.is_staged(), e.ddls))?,
    };

    let (synced, unsynced): (Vec<_>, Vec<_>) = entries.iter().partition(|e| e.has_caught_up_with(owner));
    let at_ddl: Vec<ShardAtDdl> = entries
        .iter()
        .filter_map(|e| {
            let open = e.open?;
            Some(ShardAtDdl {
                shard: e.shard.clone(),
                granted: open.granted,
                reason: open.wait_reason(executing_source),
                ddl: e.ddl.to_owned(),
                shape: e.shape.to_owned(),
            })
        })
        .collect();
    if at_ddl.is_empty() && unsynced.is_empty() {
        return None;
    }

    let mut ddls: Vec<String> = vec![owner.ddl.to_owned()];
    for ddl in entries.iter().filter(|e| e.open.is_some()).map(|e| e.ddl) {
        if !ddls.iter().any(|known| known == ddl) {
            ddls.push(ddl.to_owned());
        }
    }

    let names = |entries: &[&ShardProgress<'_>]| entries.iter().map(|e| e.shard.clone()).collect::<Vec<_>>();
    Some(ShardLock {
        task: task.to_owned(),
        schema: merged.schema.to_owned(),
        table: merged.table.to_owned(),
        owner: owner.shard.clone(),
        ddls,
        synced: names(&synced),
        unsynced: [&names(&unsynced), unreported].concat(),
        at_ddl,
    })
}
