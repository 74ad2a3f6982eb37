//! How far a source is behind its own primary.

use dm_worker_db::server::{Role, ServerInfo};

/// The lag of a source. The default is that of a primary.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReplicaLag {
    reported_seconds: u64,
    is_stopped: bool,
    is_read_only: bool,
}

impl ReplicaLag {
    pub fn of(source: &ServerInfo) -> Self {
        Self {
            reported_seconds: source.replica_lag_seconds(),
            is_stopped: source.role() == Role::StoppedReplica,
            is_read_only: source.is_read_only(),
        }
    }

    /// Returns the lag in seconds. A stopped replica is known to be current only as of its last event, so its lag is
    /// the age of that event.
    pub(super) fn seconds(self, last_event_age: u64) -> u64 {
        if self.is_stopped { last_event_age.max(1) } else { self.reported_seconds }
    }

    /// Returns whether the source's binlog may lack the application's last write. A stopped replica that is writable
    /// may have been promoted, so being stopped counts only if it is read-only.
    pub(super) fn is_behind(self) -> bool {
        self.reported_seconds > 0 || (self.is_stopped && self.is_read_only)
    }
}
