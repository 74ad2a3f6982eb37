//! Why a replica can't apply a command.
use crate::versions::known_version;

/// A command that this program does not know. The replica must stop: a skipped command would make its state another one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Incompatible {
    /// A kind of command made by a later version.
    #[error(
        "a command of a kind that this version does not know; run the version that the other masters run"
    )]
    UnknownKind,
    /// The bytes are no command.
    #[error("a command that cannot be decoded: {0}")]
    Undecodable(String),
    /// The cluster was founded by a later version.
    #[error(
        "a cluster of version {found}; this program knows up to {}; run the version that the other masters run",
        known_version()
    )]
    LaterCluster {
        /// Version found.
        found: u64,
    },
    /// A known command with an enum value of a later version.
    #[error("a command with {field} = {value}, which this version does not know")]
    UnknownValue {
        /// Name of the field.
        field: &'static str,
        /// Number found.
        value: i32,
    },
}
