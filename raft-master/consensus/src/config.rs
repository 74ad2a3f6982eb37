//! Settings of one member.
use std::{path::PathBuf, time::Duration};

use dm_net::Security;

use crate::StartError;

/// Settings of one member. Addresses are `host:port`; a scheme in front is accepted and dropped.
#[derive(Debug, Clone)]
pub struct ConsensusConfig {
    /// Name of this member, unique in the group.
    pub name: String,
    /// Directory for the log, the vote and the snapshots. It is created if missing.
    pub data_dir: PathBuf,
    /// Address on which the peer service listens.
    pub peer_listen: String,
    /// Address at which the other members reach this member.
    pub advertise_peer: String,
    /// Address at which clients reach this member; it is part of the membership.
    pub advertise_client: String,
    /// The initial members as (name, peer address). They found a cluster if all have the same list, and any other
    /// member joins through them. If the list and `join` are empty, this member forms a single-member cluster.
    pub initial_cluster: Vec<(String, String)>,
    /// Peer or client addresses of members of the cluster to join. Empty when the cluster is founded.
    pub join: Vec<String>,
    /// Whether a new member waits while its name is taken, instead of failing.
    pub wait_for_name: bool,
    /// This member's certificates. Only masters and workers may connect.
    pub security: Security,
    /// Time between heartbeats of the leader.
    pub heartbeat: Duration,
    /// Timeout of a vote request. openraft's election timer, which is only a fallback for ours, waits at
    /// least this long after the lease expires.
    pub election_min: Duration,
    /// The leader's lease: for this long after a heartbeat, a member does not vote for another candidate.
    pub election_max: Duration,
    /// Timeout of a request to another member that may have to wait for its disk.
    pub peer_timeout: Duration,
    /// Timeout of a proposal or a read barrier.
    pub request_timeout: Duration,
    /// The process exits if a log append takes longer than this: a leader that cannot write must not stay
    /// leader.
    pub append_timeout: Duration,
    /// Terminates the process with the given exit code. It is called if the process is still running a few
    /// seconds after a fatal error. `None` if the process runs more than this member.
    pub force_exit: Option<fn(u8)>,
    /// Number of log entries between snapshots.
    pub snapshot_every: u64,
    /// Number of entries kept in the log after a snapshot covers them, for followers that lag slightly.
    pub log_keep: u64,
    /// Maximum size of a command, in bytes.
    pub max_command: usize,
    /// Maximum total size of the proposals in flight, in bytes. Further proposals wait.
    pub max_in_flight: usize,
    /// The log of a simulation, in place of the one in the data directory.
    #[cfg(feature = "simulation")]
    pub memory_log: Option<crate::MemoryLog>,
}

impl ConsensusConfig {
    /// Returns settings with the default timing and no peers.
    pub fn new(name: impl Into<String>, data_dir: impl Into<PathBuf>) -> Self {
        let mut config = Self {
            name: name.into(),
            data_dir: data_dir.into(),
            peer_listen: "127.0.0.1:8291".into(),
            advertise_peer: "127.0.0.1:8291".into(),
            advertise_client: "127.0.0.1:8261".into(),
            initial_cluster: Vec::new(),
            join: Vec::new(),
            wait_for_name: false,
            security: Security::default(),
            heartbeat: Duration::ZERO,
            election_min: Duration::ZERO,
            election_max: Duration::ZERO,
            peer_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(5),
            append_timeout: Duration::from_secs(10),
            force_exit: None,
            snapshot_every: 5000,
            log_keep: 1000,
            max_command: 4 << 20,
            max_in_flight: 32 << 20,
            #[cfg(feature = "simulation")]
            memory_log: None,
        };
        config.set_heartbeat(Duration::from_millis(150));
        config
    }

    /// Sets the time between heartbeats, and the election timeouts that follow from it.
    pub fn set_heartbeat(&mut self, heartbeat: Duration) {
        self.heartbeat = heartbeat;
        self.election_min = heartbeat * 4;
        self.election_max = heartbeat * 6;
    }

    /// Returns the time after which an unacknowledged heartbeat counts as lost. It covers the round trip and
    /// the follower's disk. Two consecutive timeouts fit into the lease.
    pub(crate) fn heartbeat_timeout(&self) -> Duration {
        (self.election_max / 2).min(self.election_min * 3 / 4)
    }

    /// Returns how long a leader without a majority stops sending, so that the followers' leases expire and
    /// they can hold an election. Its requests may still arrive although the responses are lost. It then sends for
    /// an equally long time, and so on.
    pub(crate) fn quiet_period(&self) -> Duration {
        self.election_max * 2
    }

    /// Parses the value of `--initial-cluster`, such as `m1=http://h:p,m2=http://h:p`, into names and
    /// addresses.
    pub fn parse_initial_cluster(text: &str) -> Result<Vec<(String, String)>, StartError> {
        let mut members: Vec<(String, String)> = Vec::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (name, addr) = part.split_once('=').ok_or_else(|| {
                StartError::Config(format!("initial-cluster: `{part}` is not `name=http://host:port`"))
            })?;
            if members.iter().any(|(known, _)| known == name) {
                return Err(StartError::Config(format!("initial-cluster names `{name}` twice")));
            }
            members.push((name.trim().to_owned(), peer_address(addr)?));
        }
        Ok(members)
    }

    /// Validates the settings, normalises the addresses to `host:port` and sorts `initial_cluster`. If that
    /// list and `join` are both empty, this member becomes the only initial member.
    pub(crate) fn validated(mut self) -> Result<Self, StartError> {
        if self.name.is_empty() {
            return Err(StartError::Config("the master has no name".into()));
        }
        if self.heartbeat.is_zero()
            || self.election_min <= self.heartbeat
            || self.election_max <= self.election_min
        {
            return Err(StartError::Config(
                "timing must satisfy 0 < heartbeat < election-min < election-max".into(),
            ));
        }
        if self.max_command > 8 << 20 || self.max_in_flight < self.max_command {
            return Err(StartError::Config("max-command must not exceed 8 MiB or max-in-flight".into()));
        }
        if !self.initial_cluster.is_empty() && !self.join.is_empty() {
            return Err(StartError::Config("initial-cluster and join are mutually exclusive".into()));
        }

        self.peer_listen = peer_address(&self.peer_listen)?;
        self.advertise_peer = peer_address(&self.advertise_peer)?;
        self.advertise_client = peer_address(&self.advertise_client)?;
        for addr in &mut self.join {
            *addr = peer_address(addr)?;
        }
        for (_, addr) in &mut self.initial_cluster {
            *addr = peer_address(addr)?;
        }

        if self.initial_cluster.is_empty() && self.join.is_empty() {
            self.initial_cluster = vec![(self.name.clone(), self.advertise_peer.clone())];
        }
        self.initial_cluster.sort();

        // A master that is not listed may join later. But if its address is listed under another name, the name is
        // misspelled and the founders would wait for it for ever, so that is an error.
        if !self.initial_cluster.iter().any(|(name, _)| *name == self.name)
            && let Some((listed, _)) =
                self.initial_cluster.iter().find(|(_, addr)| *addr == self.advertise_peer)
        {
            return Err(StartError::Config(format!(
                "initial-cluster does not name this member, `{}`, but lists its address as `{listed}`",
                self.name
            )));
        }
        Ok(self)
    }
}

/// Extracts `host:port` from an address or URL.
fn peer_address(text: &str) -> Result<String, StartError> {
    let bare = text.trim();
    let bare = bare.strip_prefix("http://").or_else(|| bare.strip_prefix("https://")).unwrap_or(bare);
    let bare = bare.trim_end_matches('/');
    match bare.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(bare.to_owned()),
        _ => Err(StartError::Config(format!("address `{text}` is not host:port"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initial_cluster_is_parsed() {
        let parsed = ConsensusConfig::parse_initial_cluster("a=https://h:1, b=h:2/").unwrap();
        assert_eq!(parsed, vec![("a".into(), "h:1".into()), ("b".into(), "h:2".into())]);
        assert!(ConsensusConfig::parse_initial_cluster("a").is_err());
        assert!(ConsensusConfig::parse_initial_cluster("a=h:1,a=h:2").is_err());
        assert!(ConsensusConfig::parse_initial_cluster("a=h").is_err());
    }

    #[test]
    fn timing_and_names_are_checked() {
        let mut config = ConsensusConfig::new("a", "/nowhere");
        assert!(config.clone().validated().is_ok());
        config.election_min = config.election_max;
        assert!(config.validated().is_err());
        let mut config = ConsensusConfig::new("a", "/nowhere");
        config.initial_cluster = vec![("b".into(), "h:1".into())];
        assert!(config.clone().validated().is_ok());
        config.advertise_peer = "h:1".into();
        assert!(config.validated().is_err());
    }
}
