//! Settings of one master, validated.
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use dm_consensus::ConsensusConfig;
use dm_net::{HostNames, Security};
use dm_process::notify::NotifyProgram;
use dm_proto::{
    config::{KeyRing, MasterConfig, MasterFile},
    error::{Code, Error},
};

use crate::vault::Vault;

/// The settings of a running master.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Member name.
    pub name: String,
    /// `host:port` to listen on for clients, workers and HTTP.
    pub listen: String,
    /// The `host:port` at which others reach the client port.
    pub advertise: String,
    /// The directory of the master's durable state.
    pub data_dir: PathBuf,
    /// The Raft settings.
    pub consensus: ConsensusConfig,
    /// The timeouts and intervals of the leader.
    pub timing: Timing,
    /// This master's certificates, and which callers it accepts.
    pub security: Security,
    /// Whether `/api/v1` is served.
    pub openapi: bool,
    /// Whether `/apis/v1alpha1` is served.
    pub gateway: bool,
    /// Additional origins whose pages may make changes through the HTTP API.
    pub allowed_origins: Vec<String>,
    /// The program that the leader runs for each notification.
    pub notify_program: Option<NotifyProgram>,
    /// Decrypts the configurations in the state.
    pub vault: Vault,
    /// The effective configuration at start-up, as TOML.
    pub file: String,
}

impl Settings {
    /// Builds the settings from a validated configuration. Fails if a certificate, token or key file cannot
    /// be loaded, or if the notification program cannot be run.
    pub fn from_config(config: &MasterConfig) -> Result<Self, Error> {
        let security =
            Security::for_node(config.tls.as_ref())?.with_join_token(config.join_token.as_ref())?;

        let mut consensus = ConsensusConfig::new(&config.name, &config.data_dir);
        consensus.peer_listen = with_default_host(&config.peer_addr);
        consensus.advertise_peer.clone_from(&config.advertise_peer_addr);
        consensus.advertise_client.clone_from(&config.advertise_addr);
        consensus.security = security.clone();
        consensus.wait_for_name = config.wait_for_name;
        consensus.set_heartbeat(config.heartbeat_interval);
        consensus.force_exit = Some(|code| std::process::exit(code.into()));
        if config.join.is_empty() {
            consensus.initial_cluster.clone_from(&config.initial_cluster);
        } else {
            consensus.join.clone_from(&config.join);
        }

        let default = Timing::default();
        Ok(Self {
            name: config.name.clone(),
            listen: with_default_host(&config.master_addr),
            advertise: config.advertise_addr.clone(),
            data_dir: config.data_dir.clone(),
            consensus,
            timing: Timing {
                liveness: config.lease_ttl.map_or(default.liveness, LivenessTimeouts::fixed),
                rpc_timeout: config.rpc_timeout,
                master_loss_grace: config.master_loss_grace,
                balance_after: config.balance_after,
                ..default
            },
            security,
            openapi: config.openapi,
            gateway: config.gateway,
            allowed_origins: config.allowed_origins.clone(),
            notify_program: config.notify_program.as_deref().map(locate_notify_program).transpose()?,
            vault: Vault::new(config.secret_key_path.as_deref().map(KeyRing::read).transpose()?),
            file: config.to_toml()?,
        })
    }

    /// Returns the effective configuration as TOML, with the grants that are in use now.
    pub fn current_file(&self) -> String {
        let with_current_grants = || {
            let tls = self.security.config()?.to_keys();
            let file = MasterFile::parse(&self.file).ok()?;
            toml::to_string(&MasterFile { cert_allowed_cn: tls.nodes, roles: tls.roles, ..file }).ok()
        };
        with_current_grants().unwrap_or_else(|| self.file.clone())
    }

    /// Returns the host names under which browsers may access this master.
    pub fn host_names(&self) -> HostNames {
        HostNames { advertised: self.advertise.clone(), allowed_origins: self.allowed_origins.clone() }
    }
}

fn locate_notify_program(path: &Path) -> Result<NotifyProgram, Error> {
    NotifyProgram::locate(path).map_err(|error| {
        // The value is not quoted, because it may be the URL of a webhook with its token.
        Code::MasterConfigToml
            .error("`notify-program` is not the path of an executable file")
            .with_cause(error)
            .with_workaround("Correct or remove `notify-program`.")
    })
}

/// Expands a listen address without a host, such as `:8261`, to all interfaces.
fn with_default_host(address: &str) -> String {
    if address.starts_with(':') { format!("0.0.0.0{address}") } else { address.to_owned() }
}

/// The limits of a worker's lease: the time for which it may be unresponsive before it counts as dead.
#[derive(Clone, Copy, Debug)]
pub struct LivenessTimeouts {
    /// The full lease.
    pub lease: Duration,
    /// The lease of a worker that has been responding quickly.
    pub min_lease: Duration,
}

impl LivenessTimeouts {
    /// Returns limits that do not let the lease adapt.
    pub const fn fixed(lease: Duration) -> Self {
        Self { lease, min_lease: lease }
    }
}

impl Default for LivenessTimeouts {
    fn default() -> Self {
        // The minimum covers a ping interval and two TCP retransmissions.
        Self { lease: Duration::from_secs(3), min_lease: Duration::from_secs(1) }
    }
}

/// The timeouts, intervals and limits of the leader.
#[derive(Clone, Debug)]
pub struct Timing {
    /// When a worker counts as dead.
    pub liveness: LivenessTimeouts,
    /// The time between two pings to a worker.
    pub ping_interval: Duration,
    /// A worker stops after this long without contact with a leader. Zero disables this.
    pub master_loss_grace: Duration,
    /// The timeout for connecting to a worker or master.
    pub connect_timeout: Duration,
    /// The timeout for a request to a worker, and for a subtask to reach an expected stage.
    pub rpc_timeout: Duration,
    /// The number of bindings of one source per minute after which its moves are throttled.
    pub moves_per_minute: usize,
    /// How long the cluster must be stable before a source is rebalanced. Zero disables rebalancing.
    pub balance_after: Duration,
    /// How long a call waits for a leader while an election may be running.
    pub leader_wait_timeout: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            liveness: LivenessTimeouts::default(),
            ping_interval: Duration::from_millis(200),
            master_loss_grace: Duration::from_secs(600),
            connect_timeout: Duration::from_millis(1000),
            rpc_timeout: Duration::from_secs(30),
            moves_per_minute: 30,
            balance_after: Duration::from_secs(60),
            leader_wait_timeout: Duration::from_secs(2),
        }
    }
}
