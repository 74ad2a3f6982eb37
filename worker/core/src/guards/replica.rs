//! A source that applies replicated changes without writing them to its own binlog.

use dm_worker_db::server::{Role, ServerInfo};

/// Returns whether `log_slave_updates` is ON, which cannot change while the server runs.
pub(super) fn logs_replicated_changes(source: &ServerInfo) -> bool {
    ["log_slave_updates", "log_replica_updates"].iter().all(|name| source.variable(name) != "OFF")
}

/// Returns the reason why changes are bypassing the source's binlog, if they are.
pub fn unlogged_changes(source: &ServerInfo) -> Option<String> {
    if logs_replicated_changes(source) {
        None
    } else if source.is_applying() {
        Some("the source is a running replica".to_owned())
    } else if source.has_writable_peers() {
        Some("the source is a node of a Galera cluster".to_owned())
    } else {
        None
    }
}

/// Returns whether changes would bypass the source's binlog if its replication were started again.
pub fn may_resume_unlogged(source: &ServerInfo) -> bool {
    !logs_replicated_changes(source) && (source.role() == Role::StoppedReplica || source.may_hide_upstream())
}
