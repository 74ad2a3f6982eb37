//! A location in the binlog of one server.
use dm_binlog::{BinlogLocation, Flavor};
use serde::{Deserialize, Serialize};

use crate::server::ServerInfo;

/// A binlog location together with its server, because a position is valid only on the server that wrote it.
/// The field names are part of stored formats.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerLocation {
    /// The result of [`ServerInfo::unique_id`].
    pub server: String,
    #[serde(flatten)]
    pub at: BinlogLocation,
}

impl ServerLocation {
    /// Returns whether GTIDs, rather than positions, show which transactions of `source` precede this location.
    /// MariaDB's GTIDs may be out of order, so they decide only where positions cannot be compared.
    pub fn is_compared_by_gtid(&self, source: &ServerInfo) -> bool {
        let has_position = source.has_binlog_of(&self.server) && !self.at.position.file.is_empty();
        !self.at.gtids.is_empty() && (source.flavor == Flavor::MySql || !has_position)
    }
}
