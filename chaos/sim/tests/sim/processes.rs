//! The processes: the product's own masters and workers, on simulated ports.
use std::{path::PathBuf, sync::Arc, time::Duration};

use dm_consensus::{Consensus, ConsensusConfig, MemoryLog};
use dm_master::{
    machine::ClusterMachine,
    node::Node,
    server::Server,
    settings::{LivenessTimeouts, Settings, Timing},
    vault::Vault,
};
use dm_proto::{
    config::WorkerFile,
    raft::{PutSource, SetStage, StartTask, command::Body},
    worker::Stage,
};
use dm_worker::run_on;
use dm_worker_core::context::AuthorityStore;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::net::Listener;

pub const TASK: &str = "t";
pub const SOURCES: [&str; 2] = ["s1", "s2"];

/// The simulation's view of one master process.
#[derive(Clone, Default)]
pub struct MasterHandle {
    node: Arc<Mutex<Option<Arc<Node>>>>,
    /// The error with which the process exited, if any.
    pub exit_reason: Arc<Mutex<Option<String>>>,
}

impl MasterHandle {
    pub fn node(&self) -> Option<Arc<Node>> {
        self.node.lock().clone()
    }

    fn set(&self, node: Option<Arc<Node>>) {
        *self.node.lock() = node;
    }

    /// Releases the node because its process is killed.
    pub fn close(&self) {
        self.set(None);
    }

    fn record_exit(&self, reason: String) {
        *self.exit_reason.lock() = Some(reason);
    }
}

/// The state that the simulated operators on all masters share.
#[derive(Default)]
pub struct OperatorState {
    /// Names of sources whose creation was acknowledged.
    pub acknowledged: Vec<String>,
    next: u64,
    /// Set after the last fault. The operators then only resume the task.
    pub quiet: bool,
    /// Set while an incident controls the task.
    pub is_absent: bool,
}

/// Settings of one master.
pub struct Master {
    pub name: String,
    /// The host, which differs from the name for a copy of a master.
    pub host: String,
    pub dir: PathBuf,
    pub log: MemoryLog,
    pub all: Vec<String>,
    pub handle: MasterHandle,
    pub operator_state: Arc<Mutex<OperatorState>>,
    pub lease: Duration,
}

impl Master {
    pub fn consensus_config(&self) -> ConsensusConfig {
        let mut consensus = ConsensusConfig::new(&self.name, &self.dir);
        consensus.peer_listen = format!("{}:8291", self.host);
        consensus.advertise_peer = consensus.peer_listen.clone();
        consensus.advertise_client = format!("{}:8261", self.host);
        consensus.initial_cluster = self.all.iter().map(|n| (n.clone(), format!("{n}:8291"))).collect();
        // Small, so that snapshots are made and sent within seconds.
        consensus.snapshot_every = 30;
        consensus.log_keep = 10;
        consensus.memory_log = Some(self.log.clone());
        consensus
    }

    pub async fn run(self) {
        let consensus = self.consensus_config();
        let settings = Settings {
            name: self.name.clone(),
            listen: consensus.advertise_client.clone(),
            advertise: consensus.advertise_client.clone(),
            data_dir: self.dir.clone(),
            consensus: consensus.clone(),
            timing: Timing {
                liveness: LivenessTimeouts {
                    lease: self.lease,
                    min_lease: self.lease.min(Duration::from_millis(600)),
                },
                moves_per_minute: 600,
                ..Timing::default()
            },
            security: Default::default(),
            openapi: false,
            gateway: false,
            allowed_origins: Vec::new(),
            notify_program: None,
            vault: Vault::default(),
            file: String::new(),
        };
        let clients = Listener::bind(&settings.listen);
        let peers = Listener::bind(&consensus.peer_listen);
        let started = Consensus::start_on(consensus, ClusterMachine::default(), peers.incoming()).await;
        let server = started.map_err(Into::into).and_then(|c| Server::start_on(settings, c, clients));
        match server {
            Ok(server) => {
                let node = server.node().clone();
                self.handle.set(Some(node.clone()));
                tokio::spawn(run_operator(node, self.operator_state));
                if let Err(fatal) = server.run(std::future::pending()).await {
                    self.handle.record_exit(format!("{} exited: {fatal}", self.name));
                }
            }
            Err(error) => self.handle.record_exit(format!("{} failed to start: {error}", self.name)),
        }
    }
}

fn source_config(id: &str) -> String {
    format!("source-id: {id}\nfrom:\n  host: source\n  port: 3306\n  user: root\n  password: secret\n")
}

fn task_config() -> String {
    let instances: String =
        SOURCES.iter().map(|s| format!("  - source-id: {s}\n    syncer-thread: 3\n")).collect();
    format!(
        "name: {TASK}\ntask-mode: incremental\ntarget-database:\n  host: target\n  port: 3306\n  user: root\n  \
         password: secret\nmysql-instances:\n{instances}"
    )
}

/// Simulates an operator who creates sources and starts, pauses and resumes the task whenever `node` is the
/// leader.
async fn run_operator(node: Arc<Node>, operator_state: Arc<Mutex<OperatorState>>) {
    let lock = || operator_state.lock();
    loop {
        tokio::time::sleep(Duration::from_millis(300)).await;
        if node.leader().is_none() || lock().is_absent {
            continue;
        }
        let (missing, has_task) = node.state(|state, _| {
            let missing = SOURCES.iter().find(|s| !state.sources.contains_key(**s)).copied();
            (missing, state.tasks.contains_key(TASK))
        });
        if let Some(source) = missing {
            let put = PutSource {
                source_id: source.to_owned(),
                config: source_config(source),
                ..Default::default()
            };
            drop(node.propose(Body::PutSource(put)).await);
            continue;
        }
        let sources: Vec<String> = SOURCES.iter().map(|s| (*s).to_owned()).collect();
        if !has_task {
            let (task, config) = (TASK.to_owned(), task_config());
            let start = StartTask { task, config, sources, ..StartTask::default() };
            drop(node.propose(Body::StartTask(start)).await);
            continue;
        }
        let quiet = lock().quiet;
        if quiet {
            tokio::time::sleep(Duration::from_secs(3)).await;
            if !lock().is_absent {
                set_stage(&node, Stage::Running, sources).await;
            }
            continue;
        }
        match rand::random_range(0..10) {
            0..3 => {
                let name = {
                    let mut operator_state = lock();
                    operator_state.next += 1;
                    format!("h{}", operator_state.next)
                };
                let put =
                    PutSource { source_id: name.clone(), config: source_config(&name), ..Default::default() };
                if node.propose(Body::PutSource(put)).await.is_ok_and(|done| done.changed) {
                    lock().acknowledged.push(name);
                }
            }
            3 => set_stage(&node, Stage::Paused, sources).await,
            4..6 => set_stage(&node, Stage::Running, sources).await,
            _ => {}
        }
    }
}

async fn set_stage(node: &Node, stage: Stage, sources: Vec<String>) {
    let set = SetStage { task: TASK.to_owned(), sources, stage: stage.into(), ..Default::default() };
    // Ignore a rejection or an unknown outcome, because the next iteration reads the state again.
    drop(node.propose(Body::SetStage(set)).await);
}

/// Runs a worker and restarts it whenever it exits, as a supervisor would.
pub async fn run_worker(name: String, dir: PathBuf, masters: Vec<String>) {
    let address = format!("{name}:8262");
    loop {
        let join: Vec<String> = masters.iter().map(|m| format!("{m}:8261")).collect();
        let file = WorkerFile {
            name: Some(name.clone()),
            worker_addr: Some(address.clone()),
            join: Some(join.join(",")),
            data_dir: Some(dir.display().to_string()),
            ..WorkerFile::default()
        };
        let settings = file.validate().unwrap();
        let authority = AuthorityStore::open(&dir).unwrap();
        let (port, stop) = (Listener::bind(&address), CancellationToken::new());
        let ended = run_on(settings, authority, Default::default(), port, stop).await;
        tracing::info!(%name, ?ended, "worker ended");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
