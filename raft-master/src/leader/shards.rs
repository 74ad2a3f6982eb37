//! The size limit of shard reports, the permission for staging columns, and the shard DDL locks that users see.
use std::time::Instant;

use dm_proto::worker::{Assignment, ShardReport};
use dm_state::{ShardLock, State, shard_locks};
use prost::Message;

use super::workers::ObservedWorkers;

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

impl ObservedWorkers {
    /// Lets the pending shard DDL of `assignment` create staging columns, unless a worker of an earlier release could
    /// take a source over. Staging columns came with the same release as cutovers.
    pub fn allow_staging(&self, mut assignment: Assignment) -> Assignment {
        let is_too_old =
            |name: &String| self.get(name).is_some_and(|worker| worker.runs_cutovers == Some(false));
        let subtasks = assignment.sources.iter_mut().flat_map(|source| &mut source.subtasks);
        for turn in subtasks.filter_map(|subtask| subtask.shards.as_mut()?.turn.as_mut()) {
            turn.allows_staging = !self.live(Instant::now()).iter().any(is_too_old);
        }
        assignment
    }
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
