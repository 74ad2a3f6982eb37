//! What the worker of a merged shard is told: whose turn it is, and what the other shards are like.
use std::collections::BTreeMap;

use dm_proto::worker::{ShardGroup, ShardOrder, ShardTable, ShardTurn, ShardVerdict, Stage};

use crate::{
    shards::{OpenDdl, Shards, target},
    state::{State, Task},
};

/// Tables of a group that are named; of further ones only the number is given.
const MAX_NAMED: usize = 10;

/// What the worker of a subtask is told; `None` before it has reported its tables.
pub fn shard_order(state: &State, task: &str, source_id: &str) -> Option<ShardOrder> {
    let task = state.tasks.get(task)?;
    let shards = task.subtasks.get(source_id)?.shards.as_ref()?;
    let turn = shards.open.as_ref().map(|open| ShardTurn {
        ddl: Some(open.request.clone()),
        granted: open.granted,
        verdict: open.verdict.into(),
        others: others(task, source_id, open),
        since: open.serial,
        seen: all(task).map(|shards| shards.serial).max().unwrap_or(0),
        made: made(task, &open.target()),
    });
    Some(ShardOrder { digest: shards.report.digest, turn })
}

pub(crate) fn all(task: &Task) -> impl Iterator<Item = &Shards> {
    task.subtasks.values().filter_map(|subtask| subtask.shards.as_ref())
}

/// By column of a table of the target: the serial at which it was last added.
fn made(task: &Task, wanted: &(String, String)) -> BTreeMap<String, u64> {
    let mut made = BTreeMap::new();
    let tables = all(task).flat_map(|shards| &shards.report.tables);
    for table in tables.filter(|t| target(&t.target_schema, &t.target_table) == *wanted) {
        for (column, seen) in &table.made {
            let last = made.entry(column.clone()).or_insert(0);
            *last = (*last).max(*seen);
        }
    }
    made
}

/// The other shards of the same table, those with the same definition as one group.
fn others(task: &Task, source_id: &str, own: &OpenDdl) -> Vec<ShardGroup> {
    let wanted = own.target();
    let mut groups: BTreeMap<(String, String, bool, bool), Vec<String>> = BTreeMap::new();
    for (id, subtask) in task.subtasks.iter().filter(|(_, s)| s.desired != Stage::Stopped) {
        let Some(shards) = &subtask.shards else {
            groups.insert((id.clone(), String::new(), false, false), Vec::new());
            continue;
        };
        let stands = shards.open.as_ref().filter(|open| open.target() == wanted);
        let mut add = |schema: &str, table: &str, shape: &str, at_ddl: bool| {
            let group = (id.clone(), shape.to_owned(), stands.is_some(), at_ddl);
            groups.entry(group).or_default().push(format!("`{schema}`.`{table}`"));
        };
        if let Some(open) = stands.filter(|_| id != source_id) {
            // Its table may just be created by this DDL.
            add(&open.request.schema, &open.request.table, &open.request.shape, true);
        }
        let same = |t: &&ShardTable| target(&t.target_schema, &t.target_table) == wanted;
        for table in
            shards.report.tables.iter().filter(same).filter(|t| !stands.is_some_and(|o| o.is_about(t)))
        {
            add(&table.schema, &table.table, shards.text(table.shape), false);
        }
    }
    let group =
        |((source_id, shape, stopped, at_ddl), mut tables): ((String, String, bool, bool), Vec<String>)| {
            if tables.len() > MAX_NAMED {
                let more = tables.len() - MAX_NAMED;
                tables.truncate(MAX_NAMED);
                tables.push(format!("{more} more"));
            }
            ShardGroup { source_id, tables, shape, stopped, at_ddl }
        };
    groups.into_iter().map(group).collect()
}

/// Tables of the target at which a person has told a source to execute its DDL, until that is done.
pub(crate) fn executing(task: &Task) -> BTreeMap<(String, String), &str> {
    let open =
        task.subtasks.iter().filter_map(|(id, s)| Some((id.as_str(), s.shards.as_ref()?.open.as_ref()?)));
    open.filter(|(_, open)| open.verdict == ShardVerdict::ShardExec)
        .map(|(id, open)| (open.target(), id))
        .collect()
}
