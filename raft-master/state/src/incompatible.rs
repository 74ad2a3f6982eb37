//! Why a replica cannot apply a command.
use crate::versions::known_version;

/// A command that this version does not support. The replica must stop: skipping the command would make its
/// state diverge.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Incompatible {
    /// A later version introduced this kind of command.
    #[error(
        "the command is of a kind that this version does not know; run the version that the other masters \
         run"
    )]
    UnknownKind,
    /// The bytes are not a command.
    #[error("the command cannot be decoded: {0}")]
    Undecodable(String),
    /// The cluster was founded by a later version.
    #[error(
        "the cluster has version {found}, but this dm-master supports up to {}; run the version that the \
         other masters run",
        known_version()
    )]
    LaterCluster {
        /// Version found.
        found: u64,
    },
    /// A known command with an enum value of a later version.
    #[error("the command has {field} = {value}, which this version does not know")]
    UnknownValue {
        /// Name of the field.
        field: &'static str,
        /// Number found.
        value: i32,
    },
}
