//! The shard DDL locks in the overview.
use dm_proto::{
    normalise_ddl,
    pb::{LockView, ShardView},
};
use dm_schema::recreated_column;
use dm_state::{Shard, ShardLock};

use super::remedy::remedy;

/// The number of shards that a list shows. A lock can have tens of thousands.
const MAX_SHARDS: usize = 100;

/// Groups the shards of a lock into waiting, not reached and applied, with the unlock commands for each
/// waiting shard. The last two lists are truncated to [`MAX_SHARDS`].
pub(super) fn lock_view(lock: &ShardLock) -> LockView {
    let id = lock.id();
    let waiting = lock.at_ddl.iter().map(|at| {
        let Shard { source_id, schema, table } = &at.shard;
        let unlock = |name, action| {
            let command = ["shard-ddl-lock", "unlock", &id];
            let shard = ["-s", source_id, "-d", schema, "-t", table];
            remedy(name, &[command.as_slice(), &shard, &["--action", action]].concat())
        };
        let remedies = match recreated_column(&at.shape, &at.ddl) {
            Some(_) => Vec::new(),
            None => vec![unlock("lock-skip", "skip"), unlock("lock-exec", "exec")],
        };
        ShardView { reason: at.reason.clone(), remedies, ..shard_view(&at.shard) }
    });

    let passed: Vec<&Shard> =
        lock.synced.iter().filter(|s| lock.at_ddl.iter().all(|at| at.shard != **s)).collect();
    LockView {
        task: lock.task.clone(),
        table: format!("`{}`.`{}`", lock.schema, lock.table),
        ddls: lock.ddls.iter().map(|ddl| normalise_ddl(ddl)).collect(),
        waiting: waiting.collect(),
        awaited: lock.unsynced.iter().take(MAX_SHARDS).map(shard_view).collect(),
        awaited_count: lock.unsynced.len() as u64,
        passed_count: passed.len() as u64,
        passed: passed.into_iter().take(MAX_SHARDS).map(shard_view).collect(),
        id,
    }
}

fn shard_view(shard: &Shard) -> ShardView {
    let Shard { source_id, schema, table } = shard.clone();
    ShardView { source: source_id, schema, table, ..Default::default() }
}
