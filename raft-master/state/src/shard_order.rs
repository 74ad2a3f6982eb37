//! Builds the shard instructions for a worker: whether it may alter the target table, and the table
//! definitions of the other shards.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::worker::{ShardGroup, ShardOrder, ShardPause, ShardTable, ShardTurn, ShardVerdict, Stage};

use crate::{
    shards::{PendingDdl, Shards, TargetKey, target_key},
    state::{State, Task},
};

/// Maximum number of tables listed by name in a group. The rest are only counted.
const MAX_LISTED_TABLES: usize = 10;
/// Limits the statements of other shards that a message quotes, and the length of each.
const MAX_STATEMENTS: usize = 5;
const MAX_STATEMENT_CHARS: usize = 500;

/// Returns the instructions for a subtask's worker about its pending shard DDL, or `None` until it has
/// reported its tables.
pub fn shard_order(state: &State, task: &str, source_id: &str) -> Option<ShardOrder> {
    let task = state.tasks.get(task)?;
    let shards = task.subtasks.get(source_id)?.shards.as_ref()?;
    let turn = shards.open.as_ref().map(|open| ShardTurn {
        ddl: Some(open.request.clone()),
        granted: open.granted,
        verdict: open.verdict.into(),
        others: other_shard_groups(task, source_id, open),
        since: open.serial,
        seen: reported_shards(task).map(|shards| shards.serial).max().unwrap_or(0),
        made: column_creation_serials(task, &open.target_key()),
        statements: other_statements(task, source_id, open),
        deadlocked: is_deadlocked(task, open),
        // Staging depends on the versions of the workers. Only the leader's sessions know those, so the leader
        // sets this field.
        allows_staging: false,
    });
    Some(ShardOrder { digest: shards.report.digest, turn, pauses: requested_pauses(task, source_id) })
}

/// Returns the pauses that the statements of the task's other sources need.
fn requested_pauses(task: &Task, source_id: &str) -> Vec<ShardPause> {
    let others = task.subtasks.iter().filter(|(id, _)| *id != source_id);
    others.filter_map(|(_, subtask)| subtask.shards.as_ref()?.open.as_ref()?.pause()).collect()
}

pub(crate) fn reported_shards(task: &Task) -> impl Iterator<Item = &Shards> {
    task.subtasks.values().filter_map(|subtask| subtask.shards.as_ref())
}

/// Describes the distinct statements that the other shards of the target table are at or have last applied.
fn other_statements(task: &Task, source_id: &str, own: &PendingDdl) -> Vec<String> {
    let target = own.target_key();
    let mut pending = Vec::new();
    let mut applied = Vec::new();
    for (id, subtask) in &task.subtasks {
        let Some(shards) = &subtask.shards else { continue };
        let open = shards.open.as_ref().filter(|open| open.target_key() == target);
        if let Some(PendingDdl { request, .. }) = open
            && id != source_id
        {
            pending.push((request.ddl.as_str(), &request.schema, &request.table, id));
        }

        for table in &shards.report.tables {
            let has_applied_ddl = table.ddl != 0 && !open.is_some_and(|open| open.applies_to(table));
            if has_applied_ddl && is_merged_into(table, &target) {
                applied.push((shards.text(table.ddl), &table.schema, &table.table, id));
            }
        }
    }

    let mut seen = BTreeSet::new();
    let distinct =
        pending.into_iter().chain(applied).filter(|(ddl, ..)| seen.insert(*ddl)).take(MAX_STATEMENTS);
    distinct
        .map(|(ddl, schema, table, id)| {
            // The mask of the response might not recognise a password that is truncated.
            let ddl = dm_proto::masking::mask_passwords(ddl);
            format!("[{ddl:.MAX_STATEMENT_CHARS$}] of `{schema}`.`{table}` of source {id}")
        })
        .collect()
}

fn is_merged_into(table: &ShardTable, target: &TargetKey) -> bool {
    target_key(&table.target_schema, &table.target_table) == *target
}

/// Returns whether the DDL `own` waits, and every source that could end the wait is waiting too. Those are the sources
/// with shards of its target table and, transitively, the sources with shards of the tables on which they wait.
fn is_deadlocked(task: &Task, own: &PendingDdl) -> bool {
    // A waiting source still confirms a pause, so a DDL that has requested a pause does not count as waiting.
    let waits = |open: &PendingDdl| !open.wait_reason(None).is_empty() && open.pause().is_none();
    if !waits(own) {
        return false;
    }

    let mut targets = vec![own.target_key()];
    let mut seen = BTreeSet::from([own.target_key()]);
    while let Some(target) = targets.pop() {
        for subtask in task.subtasks.values().filter(|s| s.desired != Stage::Stopped) {
            let Some(shards) = &subtask.shards else { return false };
            if !shards.report.tables.iter().any(|table| is_merged_into(table, &target)) {
                continue;
            }
            let Some(open) = shards.open.as_ref().filter(|open| waits(open)) else { return false };
            if seen.insert(open.target_key()) {
                targets.push(open.target_key());
            }
        }
    }
    true
}

/// Returns, for each column of a target table, the DDL serial at which it was last added.
fn column_creation_serials(task: &Task, target_table: &TargetKey) -> BTreeMap<String, u64> {
    let mut made = BTreeMap::new();
    let tables = reported_shards(task).flat_map(|shards| &shards.report.tables);
    for table in tables.filter(|table| is_merged_into(table, target_table)) {
        for (column, seen) in &table.made {
            let last = made.entry(column.clone()).or_insert(0);
            *last = (*last).max(*seen);
        }
    }
    made
}

/// Returns the other shards of the target table that `own` alters, grouped by source and table definition.
fn other_shard_groups(task: &Task, source_id: &str, own: &PendingDdl) -> Vec<ShardGroup> {
    let target_table = own.target_key();
    let pause = own.pause();
    let mut all = Vec::new();
    for (id, subtask) in task.subtasks.iter().filter(|(_, s)| s.desired != Stage::Stopped) {
        let Some(shards) = &subtask.shards else {
            all.push(ShardGroup { source_id: id.clone(), ..ShardGroup::default() });
            continue;
        };

        let pending = shards.open.as_ref().filter(|open| open.target_key() == target_table);
        let new_group = |shape: &str| ShardGroup {
            source_id: id.clone(),
            shape: shape.to_owned(),
            stopped: pending.is_some(),
            paused: pause.as_ref().is_some_and(|pause| shards.report.pauses.contains(pause)),
            ..ShardGroup::default()
        };

        if let Some(open) = pending
            && id != source_id
        {
            // The table may be missing from the report, because this DDL may create it.
            let reported = shards.report.tables.iter().find(|table| open.applies_to(table));
            all.push(ShardGroup {
                tables: vec![format!("`{}`.`{}`", open.request.schema, open.request.table)],
                at_ddl: true,
                ddl: open.request.ddl.clone(),
                drops: reported.map(|table| table.drops.clone()).unwrap_or_default(),
                ..new_group(&open.request.shape)
            });
        }

        let mut groups = BTreeMap::new();
        for table in &shards.report.tables {
            if !is_merged_into(table, &target_table) || pending.is_some_and(|open| open.applies_to(table)) {
                continue;
            }
            let group = groups.entry(shards.text(table.shape)).or_insert_with_key(|shape| new_group(shape));
            group.tables.push(format!("`{}`.`{}`", table.schema, table.table));
            for (column, drops) in &table.drops {
                let highest = group.drops.entry(column.clone()).or_default();
                *highest = (*highest).max(*drops);
            }
        }
        all.extend(groups.into_values());
    }

    for group in all.iter_mut().filter(|group| group.tables.len() > MAX_LISTED_TABLES) {
        let more = group.tables.split_off(MAX_LISTED_TABLES).len();
        group.tables.push(format!("{more} more"));
    }
    all
}

/// Returns, by target table, the source that the operator has told to execute its DDL and that has not
/// finished yet.
pub(crate) fn executing_sources(task: &Task) -> BTreeMap<TargetKey, &str> {
    let open =
        task.subtasks.iter().filter_map(|(id, s)| Some((id.as_str(), s.shards.as_ref()?.open.as_ref()?)));
    open.filter(|(_, open)| open.verdict == ShardVerdict::ShardExec)
        .map(|(id, open)| (open.target_key(), id))
        .collect()
}
