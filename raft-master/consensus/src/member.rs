//! Cluster members and leadership.

/// One member of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The id of the member's *data directory*. It is generated randomly with the directory and never reused.
    pub id: u64,
    /// The configured name, which is unique in the cluster.
    pub name: String,
    /// `host:port` for the other members.
    pub peer_addr: String,
    /// `host:port` for clients.
    pub client_addr: String,
    /// Whether the member counts towards a majority. A learner only receives the log.
    pub voter: bool,
}

/// The current leader, as far as this member knows.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The newest term this member knows. At most one leader exists per term, so the term fences older ones.
    pub term: u64,
    /// Whether this member is the leader of `term`. It stays `true` on a partitioned leader: check
    /// `quorum_fresh` before sending anything to workers, and `read_barrier` before relying on the state.
    pub is_leader: bool,
    /// When this member became the leader of `term`, if it did.
    pub elected_at: Option<tokio::time::Instant>,
    /// The leader of `term`, when known.
    pub leader: Option<Member>,
}
