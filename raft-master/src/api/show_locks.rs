//! `shard-ddl-lock`. Scripts also call it to see whether a master is ready.
use dm_proto::{
    config::{ShardMode, TaskConfig},
    error::shell_word,
    normal_ddl,
    pb::{DdlLock, ShowDdlLocksRequest, ShowDdlLocksResponse},
};
use dm_state::{Shard, ShardLock};

use crate::{context::LeaderContext, leader::listed_locks, problem::Problem};

/// The locks, from the replicated state.
pub async fn handle(
    ctx: LeaderContext,
    request: ShowDdlLocksRequest,
) -> Result<ShowDdlLocksResponse, Problem> {
    let mut locks = ctx.state(|state| listed_locks(state, &request.task));
    if !request.sources.is_empty() {
        let wanted = |shard: &Shard| request.sources.contains(&shard.source_id);
        locks.retain(|lock| lock.synced.iter().chain(&lock.unsynced).any(wanted));
    }
    let msg = match locks.is_empty() {
        true => "no DDL lock exists".to_owned(),
        false => locks.iter().filter_map(advice).collect::<Vec<_>>().join("; "),
    };
    let locks = locks.iter().map(|lock| shown(lock, mode(&ctx, &lock.task))).collect();
    Ok(ShowDdlLocksResponse { result: true, msg, locks })
}

/// The shard mode of a task; pessimistic where its configuration can't be read.
pub(super) fn mode(ctx: &LeaderContext, task: &str) -> ShardMode {
    let config = ctx.state(|state| {
        state.tasks.get(task).and_then(|t| t.subtasks.values().next()).map(|subtask| subtask.config.clone())
    });
    let config = config.and_then(|config| TaskConfig::parse(&ctx.open_config(&config).ok()?).ok());
    config.and_then(|c| c.subtasks.first()?.shard_mode).unwrap_or(ShardMode::Pessimistic)
}

/// DM's form of a shard's name.
pub(super) fn named(shard: &Shard) -> String {
    if shard.table.is_empty() {
        return shard.source_id.clone();
    }
    format!("{}-`{}`.`{}`", shard.source_id, shard.schema, shard.table)
}

fn shown(lock: &ShardLock, mode: ShardMode) -> DdlLock {
    let pessimistic = mode == ShardMode::Pessimistic;
    let ids = |shards: &[Shard]| {
        let mut ids: Vec<String> = shards.iter().map(|s| s.source_id.clone()).collect();
        ids.sort();
        ids.dedup();
        ids
    };
    let (synced, unsynced) = match pessimistic {
        true => {
            // A source has had it when all of its tables have.
            let unsynced = ids(&lock.unsynced);
            let mut synced = ids(&lock.synced);
            synced.retain(|id| !unsynced.contains(id));
            (synced, unsynced)
        }
        false => (lock.synced.iter().map(named).collect(), lock.unsynced.iter().map(named).collect()),
    };
    DdlLock {
        id: lock.id(),
        task: lock.task.clone(),
        mode: mode.as_str().to_owned(),
        owner: if pessimistic { lock.owner.source_id.clone() } else { named(&lock.owner) },
        dd_ls: lock.ddls.iter().map(|ddl| normal_ddl(ddl)).collect(),
        synced,
        unsynced,
    }
}

/// Which shards wait for what, and the commands that end the wait.
fn advice(lock: &ShardLock) -> Option<String> {
    let waiting = lock.at_ddl.iter().filter(|s| s.waits());
    let waiting: Vec<String> = waiting.map(|s| format!("{} waits: {}", named(&s.shard), s.reason)).collect();
    if waiting.is_empty() {
        return None;
    }
    Some(format!(
        "{}. It goes on by itself when the others have had the DDL, or when the target's table has been altered by hand so that it takes the \
         rows of all. `dmctl shard-ddl-lock unlock {} -s SOURCE --action skip` leaves the target's table as it is, `--action exec` executes the \
         DDL there as it stands",
        waiting.join("; "),
        shell_word(&lock.id())
    ))
}
