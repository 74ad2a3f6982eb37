//! Settings of one master, validated.
use std::{path::PathBuf, time::Duration};

use dm_consensus::ConsensusConfig;
use dm_net::{HostNames, Security};

use crate::vault::Vault;

/// Everything that a running master needs to know.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Member name.
    pub name: String,
    /// `host:port` to listen on for clients, workers and HTTP.
    pub listen: String,
    /// `host:port` under which others reach that.
    pub advertise: String,
    /// Folder of the member's durable state.
    pub data_dir: PathBuf,
    /// Raft member.
    pub consensus: ConsensusConfig,
    /// Times of the sessions.
    pub timing: Timing,
    /// This master's certificates, and which callers it accepts.
    pub security: Security,
    /// `/api/v1` is served.
    pub openapi: bool,
    /// `/apis/v1alpha1` is served.
    pub gateway: bool,
    /// Origins of pages that may change something there, beside its own.
    pub allowed_origins: Vec<String>,
    /// Decrypts the configurations in the state.
    pub vault: Vault,
    /// The configuration as a file.
    pub file: String,
}

impl Settings {
    /// The names under which a browser may read.
    pub fn host_names(&self) -> HostNames {
        HostNames { advertised: self.advertise.clone(), allowed_origins: self.allowed_origins.clone() }
    }
}

/// When a worker counts as dead.
#[derive(Clone, Copy, Debug)]
pub struct LivenessTimeouts {
    /// Silence after which a worker is dead.
    pub lease: Duration,
    /// A worker whose process has ended may start again within this time and keep its sources.
    pub restart_grace: Duration,
}

/// Times and bounds of the leader's duties.
#[derive(Clone, Debug)]
pub struct Timing {
    /// When a worker counts as dead.
    pub liveness: LivenessTimeouts,
    /// Between pings to a worker.
    pub ping: Duration,
    /// A worker that has not heard a leader for this time stops by itself; zero = never.
    pub master_loss_grace: Duration,
    /// Longest wait for one connection to a worker or master.
    pub dial: Duration,
    /// Longest wait for a worker's pre-check, and for an expected stage.
    pub rpc: Duration,
    /// Bindings of one source within a minute before its moves have pauses.
    pub moves_per_minute: usize,
    /// How long everything has to run undisturbed before a source moves to a worker that has fewer; zero = never.
    pub balance_after: Duration,
    /// How long a call waits for a leader while an election may be running.
    pub election_patience: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            liveness: LivenessTimeouts {
                lease: Duration::from_secs(3),
                restart_grace: Duration::from_millis(300),
            },
            ping: Duration::from_millis(500),
            master_loss_grace: Duration::from_secs(600),
            dial: Duration::from_millis(1000),
            rpc: Duration::from_secs(30),
            moves_per_minute: 30,
            balance_after: Duration::from_secs(60),
            election_patience: Duration::from_secs(2),
        }
    }
}
