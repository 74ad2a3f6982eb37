//! Runs members in this process, with free ports and temporary directories.
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use dm_consensus::{Consensus, ConsensusConfig, Member, ProposeError, StartError};
use dm_tests::{Progress, poll};

use crate::ledger::{Ledger, fingerprint};

pub(crate) type Node = Consensus<Ledger>;
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn free_addr() -> String {
    format!("127.0.0.1:{}", dm_tests::free_port())
}

/// Polls `probe` until it returns a value. Panics after [`WAIT_TIMEOUT`].
pub(crate) async fn eventually<T, F: AsyncFnMut() -> Option<T>>(what: &str, mut probe: F) -> T {
    let found =
        poll(WAIT_TIMEOUT, what, async || Ok(probe().await.map_or(Progress::Pending, Progress::Done)));
    found.await.unwrap()
}

pub(crate) fn config(name: &str, dir: &Path) -> ConsensusConfig {
    let mut config = ConsensusConfig::new(name, dir);
    config.peer_listen = free_addr();
    config.advertise_peer = config.peer_listen.clone();
    config.advertise_client = format!("127.0.0.1:{}", 10_000 + name.len());
    // The test machine is busy, so timeouts are generous unless a test is about timing.
    config.heartbeat = Duration::from_millis(100);
    config.election_min = Duration::from_millis(600);
    config.election_max = Duration::from_millis(900);
    config.append_timeout = Duration::from_secs(60);
    config.request_timeout = Duration::from_secs(20);
    config
}

/// Returns the settings for the members of a new cluster.
pub(crate) fn configs(base: &Path, names: &[&str]) -> Vec<ConsensusConfig> {
    let mut configs: Vec<_> = names.iter().map(|name| config(name, &base.join(name))).collect();
    let initial: Vec<_> = configs
        .iter()
        .map(|config| (config.name.clone(), format!("http://{}", config.advertise_peer)))
        .collect();
    for config in &mut configs {
        config.initial_cluster = initial.clone();
    }
    configs
}

pub(crate) async fn start(config: &ConsensusConfig) -> Node {
    Consensus::start(config.clone(), Ledger::default()).await.unwrap()
}

pub(crate) async fn start_all(configs: &[ConsensusConfig]) -> Vec<Node> {
    let mut nodes = Vec::new();
    for config in configs {
        nodes.push(start(config).await);
    }
    nodes
}

/// Asserts that the member refuses to start, and returns the error message.
pub(crate) async fn refused(config: &ConsensusConfig) -> String {
    match Consensus::start(config.clone(), Ledger::default()).await {
        Err(error @ StartError::Refused(_)) => {
            assert_eq!(error.exit_code(), 78);
            error.to_string()
        }
        Err(other) => panic!("another error: {other}"),
        Ok(_) => panic!("started"),
    }
}

/// Waits for a leader that passes a read barrier, and returns it.
pub(crate) async fn leader(nodes: &[Node]) -> Node {
    eventually("a leader", async || {
        for node in nodes {
            if node.leadership().borrow().is_leader && node.read_barrier().await.is_ok() {
                return Some(node.clone());
            }
        }
        None
    })
    .await
}

/// Retries a proposal on all nodes until it is acknowledged, and returns its log index.
pub(crate) async fn put(nodes: &[Node], command: &[u8]) -> u64 {
    eventually("an acknowledgement", async || {
        for node in nodes {
            match node.propose(command.to_vec()).await {
                Ok(done) => return Some(done.index),
                Err(ProposeError::NotLeader { .. } | ProposeError::Unknown(_)) => {}
                Err(other) => panic!("{other}"),
            }
        }
        None
    })
    .await
}

pub(crate) fn ledger(node: &Node) -> Ledger {
    node.with_state(|ledger, _| ledger.clone())
}

pub(crate) fn has_applied(node: &Node, command: &[u8]) -> bool {
    node.with_state(|ledger, _| ledger.entries.contains(&fingerprint(command)))
}

pub(crate) async fn wait_for_applied(node: &Node, index: u64) {
    let mut watch = node.applied();
    let reached = tokio::time::timeout(WAIT_TIMEOUT, watch.wait_for(|applied| *applied >= index)).await;
    reached.expect("never applied").unwrap();
}

/// Waits until a node lists exactly `count` members that are all voters, and returns them. The list comes from
/// openraft's metrics, which can be published after the entries that follow a membership have been applied.
pub(crate) async fn wait_for_voters(node: &Node, count: usize) -> Vec<Member> {
    eventually("the list of voters", async || {
        let members = node.members();
        (members.len() == count && members.iter().all(|member| member.voter)).then_some(members)
    })
    .await
}

pub(crate) async fn stop_all(nodes: Vec<Node>) {
    for node in &nodes {
        node.shutdown().await;
    }
}

pub(crate) fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target: PathBuf = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}
