//! The bound on what a worker reports of its merged tables.
use dm_proto::worker::ShardReport;
use dm_state::{ShardLock, State, shard_locks};
use prost::Message;

/// Bytes of a command beside the report in it.
const OTHER_BYTES: usize = 64 << 10;

/// Why a report of merged tables can't be stored in the replicated state, where a command has `max_command` bytes at most.
pub fn shards_too_large(report: &ShardReport, max_command: usize) -> Option<String> {
    let bytes = report.encoded_len();
    let tables = report.tables.len();
    (bytes + OTHER_BYTES > max_command).then(|| {
        format!(
            "{tables} tables of this source are merged, and their definitions have {bytes} bytes, more than the {max_command} bytes that the \
             masters can store: their DDL waits, and the DDL of other shards does not consider them; divide the tables among several tasks"
        )
    })
}

/// The locks of a task, or of all; without those whose shards differ as a person wants it.
pub fn listed_locks(state: &State, task: &str) -> Vec<ShardLock> {
    let mut locks = shard_locks(state, task);
    locks.retain(|lock| {
        !lock.at_ddl.is_empty() || state.documents.get(UNLOCKED, &lock.id()) != Some(&noted(lock))
    });
    locks
}

/// Kind of the documents that say up to which statements a lock was unlocked.
pub const UNLOCKED: &str = "unlocked shard lock";

/// What such a document says.
pub fn noted(lock: &ShardLock) -> String {
    lock.ddls.join(";\n")
}
