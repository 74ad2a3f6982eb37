//! A location in the binlog of one server.
use dm_binlog::BinlogLocation;
use serde::{Deserialize, Serialize};

/// A binlog location together with its server, because a position is valid only on the server that wrote it.
/// The field names are part of stored formats.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerLocation {
    /// The result of [`super::SourceIdentity::unique_id`].
    pub server: String,
    #[serde(flatten)]
    pub at: BinlogLocation,
}
