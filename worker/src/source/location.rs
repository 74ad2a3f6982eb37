//! A location in the binlog of one server.
use dm_binlog::BinlogLocation;
use serde::{Deserialize, Serialize};

/// Positions mean nothing without the server that wrote them. The field names are part of stored formats.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerLocation {
    /// See [`super::SourceIdentity::text`].
    pub server: String,
    #[serde(flatten)]
    pub at: BinlogLocation,
}
