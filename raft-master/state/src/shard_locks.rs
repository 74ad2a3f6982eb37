//! Shard DDL locks as `dmctl shard-ddl-lock` shows them: merged tables whose shards have not all applied the
//! same DDL.
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    shard_order::{executing_sources, reported_shards},
    shards::{PendingDdl, target_key},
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

struct ShardProgress<'a> {
    shard: Shard,
    ddl: &'a str,
    ddls: u32,
    shape: &'a str,
    open: Option<&'a PendingDdl>,
}

/// The start of a staging column's quoted name in a shape.
const STAGING_COLUMN_PREFIX: &str = "`_dm_new";

impl ShardProgress<'_> {
    /// Returns whether the shard writes to a staging column, which stays until the other shards use it too.
    fn is_staged(&self) -> bool {
        self.open.is_none() && self.shape.contains(STAGING_COLUMN_PREFIX)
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
    let open =
        reported_shards(task).filter_map(|shards| shards.open.as_ref()).map(|open| (open.target_key(), open));
    let waiting = open.filter(|(target, open)| !open.wait_reason(executing.get(target).copied()).is_empty());
    waiting.map(|(target, _)| target).collect::<BTreeSet<_>>().len()
}

fn task_locks(name: &str, task: &Task) -> Vec<ShardLock> {
    type Table<'a> = (&'a str, &'a str, Vec<ShardProgress<'a>>);
    let mut tables: BTreeMap<(String, String), Table<'_>> = BTreeMap::new();
    for (id, subtask) in &task.subtasks {
        let Some(shards) = &subtask.shards else { continue };
        let shard = |schema: &str, table: &str| Shard {
            source_id: id.clone(),
            schema: schema.to_owned(),
            table: table.to_owned(),
        };
        let mut before = 0;
        for t in &shards.report.tables {
            let merged = tables
                .entry(target_key(&t.target_schema, &t.target_table))
                .or_insert_with(|| (&t.target_schema, &t.target_table, Vec::new()));
            if shards.open.as_ref().is_some_and(|open| open.applies_to(t)) {
                before = t.ddls;
                continue;
            }
            let (ddl, shape) = (shards.text(t.ddl), shards.text(t.shape));
            merged.2.push(ShardProgress {
                shard: shard(&t.schema, &t.table),
                ddl,
                ddls: t.ddls,
                shape,
                open: None,
            });
        }
        if let Some(open) = &shards.open {
            let (request, ddls) = (&open.request, before + 1);
            let merged = tables
                .entry(open.target_key())
                .or_insert_with(|| (&request.target_schema, &request.target_table, Vec::new()));
            let shard = shard(&request.schema, &request.table);
            merged.2.push(ShardProgress {
                shard,
                ddl: &request.ddl,
                ddls,
                shape: &request.shape,
                open: Some(open),
            });
        }
    }
    let unreported = task.subtasks.iter().filter(|(_, s)| s.shards.is_none());
    let unreported: Vec<Shard> =
        unreported.map(|(id, _)| Shard { source_id: id.clone(), ..Shard::default() }).collect();
    let executing = executing_sources(task);
    tables
        .into_iter()
        .filter_map(|(target, (schema, table, entries))| {
            table_lock(name, schema, table, entries, executing.get(&target).copied(), &unreported)
        })
        .collect()
}

/// Returns the shard DDL lock of one target table, or `None` if no reported shard is blocked at a DDL or
/// behind the others. `executing_source` is the source that the operator has told to execute its DDL.
/// `unreported` lists the sources that have not reported their tables.
fn table_lock(
    task: &str,
    schema: &str,
    table: &str,
    entries: Vec<ShardProgress<'_>>,
    executing_source: Option<&str>,
    unreported: &[Shard],
) -> Option<ShardLock> {
    let first = entries.iter().filter_map(|e| Some((e.open?.serial, e))).min_by_key(|(serial, _)| *serial);
    let ahead = || entries.iter().filter(|e| !e.ddl.is_empty()).max_by_key(|e| (e.is_staged(), e.ddls));
    let first = first.map(|(_, entry)| entry).or_else(ahead)?;
    let has = |e: &&ShardProgress<'_>| {
        // A shard that still uses the old column is behind, even if it has run the same statement earlier.
        if first.is_staged() && !e.is_staged() {
            return false;
        }
        e.ddl == first.ddl || e.ddls > first.ddls || (e.shape == first.shape && !e.shape.is_empty())
    };
    let (synced, unsynced): (Vec<&ShardProgress<'_>>, Vec<&ShardProgress<'_>>) =
        entries.iter().partition(has);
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
    let mut ddls: Vec<String> = vec![first.ddl.to_owned()];
    for ddl in entries.iter().filter(|e| e.open.is_some()).map(|e| e.ddl) {
        if !ddls.iter().any(|known| known == ddl) {
            ddls.push(ddl.to_owned());
        }
    }
    let names = |entries: &[&ShardProgress<'_>]| entries.iter().map(|e| e.shard.clone()).collect::<Vec<_>>();
    Some(ShardLock {
        task: task.to_owned(),
        schema: schema.to_owned(),
        table: table.to_owned(),
        owner: first.shard.clone(),
        ddls,
        synced: names(&synced),
        unsynced: [&names(&unsynced), unreported].concat(),
        at_ddl,
    })
}
