//! Identifies the server to which a binlog position belongs.
use dm_binlog::Flavor;

use super::ServerInfo;

/// The facts about a server's identity that its variables do not show.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct BinlogIdentity {
    /// The identities that the server has had with the same binlog files, oldest first.
    previous_ids: Vec<String>,
    /// The identity of a previous source server, while a task reads that server's events from the relay log.
    relayed_id: Option<String>,
}

impl ServerInfo {
    /// Returns the string by which a task detects that the source's address leads to another server:
    /// `server_uuid` on MySQL. On MariaDB it contains `server_id` and `server_uid`, so it changes with `server_id`, the
    /// port and the network card, and two servers without `server_uid` can share it.
    pub fn unique_id(&self) -> String {
        if let Some(id) = &self.binlog_identity.relayed_id {
            return id.clone();
        }
        match self.flavor {
            Flavor::MySql => format!("mysql:{}", self.variable("server_uuid")),
            // Older releases have no `server_uid`, which leaves only `server_id`.
            Flavor::MariaDb => format!("mariadb:{}:{}", self.server_id, self.variable("server_uid")),
        }
    }

    /// Returns whether the positions that were recorded for the server `id` are valid in this server's binlog.
    pub fn has_binlog_of(&self, id: &str) -> bool {
        self.unique_id() == id || self.previous_ids().iter().any(|previous| previous == id)
    }

    /// Returns the identities that the server is known to have had with the same binlog files, oldest first.
    pub fn previous_ids(&self) -> &[String] {
        &self.binlog_identity.previous_ids
    }

    pub fn set_previous_ids(&mut self, ids: Vec<String>) {
        self.binlog_identity.previous_ids = ids;
    }

    /// Returns a description under which positions belong to the previous source server `id`, although connections
    /// reach this server.
    pub fn reading_relay_log_of(&self, id: String) -> Self {
        let binlog_identity = BinlogIdentity { previous_ids: Vec::new(), relayed_id: Some(id) };
        Self { binlog_identity, ..self.clone() }
    }

    /// Returns whether this description comes from [`Self::reading_relay_log_of`].
    pub fn reads_previous_server(&self) -> bool {
        self.binlog_identity.relayed_id.is_some()
    }
}
