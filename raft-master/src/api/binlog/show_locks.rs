//! `shard-ddl-lock`. Scripts also call it to see whether a master is ready.
use dm_proto::{
    config::{ShardMode, TaskConfig},
    error::shell_word,
    normalise_ddl,
    pb::{DdlLock, ShowDdlLocksRequest, ShowDdlLocksResponse},
};
use dm_schema::recreated_column;
use dm_state::{Shard, ShardLock};

use crate::{context::LeaderContext, handler_error::HandlerError, leader::listed_locks};

/// Lists the shard DDL locks from the replicated state, with advice for those at which shards are waiting.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: ShowDdlLocksRequest,
) -> Result<ShowDdlLocksResponse, HandlerError> {
    let mut locks = ctx.state(|state| listed_locks(state, &request.task));
    if !request.sources.is_empty() {
        let wanted = |shard: &Shard| request.sources.contains(&shard.source_id);
        locks.retain(|lock| lock.synced.iter().chain(&lock.unsynced).any(wanted));
    }

    let msg = if locks.is_empty() {
        "no DDL lock exists".to_owned()
    } else {
        locks.iter().filter_map(unlock_advice).collect::<Vec<_>>().join("; ")
    };
    let locks = locks.iter().map(|lock| to_dm_lock(lock, shard_mode(&ctx, &lock.task))).collect();
    Ok(ShowDdlLocksResponse { result: true, msg, locks })
}

/// Returns the shard mode of a task, or pessimistic if its configuration cannot be read.
pub(super) fn shard_mode(ctx: &LeaderContext, task: &str) -> ShardMode {
    let config = ctx.state(|state| {
        state.tasks.get(task).and_then(|t| t.subtasks.values().next()).map(|subtask| subtask.config.clone())
    });
    let config = config.and_then(|config| TaskConfig::parse(&ctx.open_config(&config).ok()?).ok());
    config.and_then(|c| c.subtasks.first()?.shard_mode).unwrap_or(ShardMode::Pessimistic)
}

/// Formats the name of a shard as DM does.
pub(super) fn shard_name(shard: &Shard) -> String {
    if shard.table.is_empty() {
        return shard.source_id.clone();
    }
    format!("{}-`{}`.`{}`", shard.source_id, shard.schema, shard.table)
}

/// Converts a lock to DM's message, which lists sources in pessimistic mode and tables in optimistic mode.
fn to_dm_lock(lock: &ShardLock, mode: ShardMode) -> DdlLock {
    let pessimistic = mode == ShardMode::Pessimistic;
    let ids = |shards: &[Shard]| {
        let mut ids: Vec<String> = shards.iter().map(|s| s.source_id.clone()).collect();
        ids.sort();
        ids.dedup();
        ids
    };
    let (synced, unsynced) = if pessimistic {
        // A source is synced only if all of its tables are.
        let unsynced = ids(&lock.unsynced);
        let mut synced = ids(&lock.synced);
        synced.retain(|id| !unsynced.contains(id));
        (synced, unsynced)
    } else {
        (lock.synced.iter().map(shard_name).collect(), lock.unsynced.iter().map(shard_name).collect())
    };

    DdlLock {
        id: lock.id(),
        task: lock.task.clone(),
        mode: mode.as_str().to_owned(),
        owner: if pessimistic { lock.owner.source_id.clone() } else { shard_name(&lock.owner) },
        dd_ls: lock.ddls.iter().map(|ddl| normalise_ddl(ddl)).collect(),
        synced,
        unsynced,
    }
}

/// Describes why shards are waiting at the lock and how to unlock it. Returns `None` if no shard is waiting.
fn unlock_advice(lock: &ShardLock) -> Option<String> {
    let waiting = lock.at_ddl.iter().filter(|s| s.waits());
    let source = shell_word(&waiting.clone().next()?.shard.source_id);
    let waiting: Vec<String> =
        waiting.map(|s| format!("{} is waiting: {}", shard_name(&s.shard), s.reason)).collect();

    if lock.at_ddl.iter().all(|at| recreated_column(&at.shape, &at.ddl).is_some()) {
        // `unlock` rejects a statement that adds a dropped column again, so it is not advised here. The shards' reasons
        // already name the remedy.
        return Some(waiting.join("; "));
    }
    Some(format!(
        "{}. Replication resumes automatically when the other shards reach the DDL statement, or when you \
         alter the target table to accept the rows of all shards. `dmctl shard-ddl-lock unlock {} -s \
         {source} --action skip` leaves the target table unchanged, and `--action exec` executes the \
         parts of the statement that it lacks",
        waiting.join("; "),
        shell_word(&lock.id())
    ))
}
