//! The size limit of shard reports, and the shard DDL locks that users see.
use dm_proto::worker::ShardReport;
use dm_state::{ShardLock, State, shard_locks};
use prost::Message;

/// The space in a command that is reserved for everything except the report.
const COMMAND_OVERHEAD_BYTES: usize = 64 << 10;

/// Returns a message for the operator if the shard report does not fit into a Raft command of `max_command`
/// bytes.
pub fn oversized_shards_message(report: &ShardReport, max_command: usize) -> Option<String> {
    let bytes = report.encoded_len();
    let tables = report.tables.len();
    (bytes + COMMAND_OVERHEAD_BYTES > max_command).then(|| {
        format!(
            "the definitions of the {tables} sharded tables of this source have {bytes} bytes, more than \
             the {max_command} bytes that the masters can store: DDL on these tables is blocked, and DDL \
             on other shards ignores them; divide the tables among several tasks"
        )
    })
}

/// Returns the shard DDL locks of `task`, or of all tasks if it is empty. Omits a lock that the operator has
/// unlocked, unless its statements have changed or a shard is waiting at it.
pub fn listed_locks(state: &State, task: &str) -> Vec<ShardLock> {
    let mut locks = shard_locks(state, task);
    locks.retain(|lock| {
        !lock.at_ddl.is_empty()
            || state.documents.get(UNLOCK_MARKER_KIND, &lock.id()) != Some(&unlock_marker(lock))
    });
    locks
}

/// The kind of the documents that record for which statements a lock was unlocked.
pub const UNLOCK_MARKER_KIND: &str = "unlocked shard lock";

/// Returns the text of the document that marks `lock` as unlocked for its current statements.
pub fn unlock_marker(lock: &ShardLock) -> String {
    lock.ddls.join(";\n")
}
