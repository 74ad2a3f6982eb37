//! The engine's type parameters: opaque commands, random node ids, one leader per term.
use std::fmt;

use openraft::{alias, impls::leader_id_std, vote::leader_id_std::CommittedLeaderId};

/// A command as bytes, which only the machine understands.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Command(pub Vec<u8>);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never print the content: commands contain passwords.
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A member's name and addresses, as stored in the membership.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PeerNode {
    /// The configured name.
    pub name: String,
    /// `host:port` of the peer service.
    pub peer_addr: String,
    /// `host:port` for clients.
    pub client_addr: String,
}

impl PeerNode {
    /// Creates a node from its name and addresses.
    pub fn new(name: &str, peer_addr: &str, client_addr: &str) -> Self {
        Self { name: name.to_owned(), peer_addr: peer_addr.to_owned(), client_addr: client_addr.to_owned() }
    }
}

impl fmt::Display for PeerNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.name, self.peer_addr)
    }
}

openraft::declare_raft_types!(
    /// Term alone names a leader (`leader_id_std`), so that the term fences old leaders outside of Raft too.
    pub TypeConfig:
        D = Command,
        R = Vec<u8>,
        Node = PeerNode,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
);

pub type LogId = alias::LogIdOf<TypeConfig>;
pub type Vote = alias::VoteOf<TypeConfig>;
pub type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, PeerNode>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A whole snapshot in memory: the control plane's state is small.
pub(crate) type SnapshotData = bytes::Bytes;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, SnapshotData>;

/// Creates a log id from a term and an index.
pub fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}
