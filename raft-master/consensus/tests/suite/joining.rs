//! Members that join with the `initial-cluster` of the founders.
use dm_consensus::{Consensus, ConsensusConfig, Incompatible, Machine, RestoreError};
use dm_proto::peer::{JoinRequest, Node as PeerNode, peer_client::PeerClient};

use crate::nodes::{
    Node, WAIT_TIMEOUT, config, configs, eventually, has_applied, leader, put, start, start_all, stop_all,
    wait_for_applied, wait_for_voters,
};

async fn wait_for_vote(node: &Node) {
    eventually("the member to become a voter", async || node.is_voter().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_wiped_founder_joins_with_a_new_id_once_its_name_is_free() {
    let temp = tempfile::tempdir().unwrap();
    let configs = configs(temp.path(), &["m1", "m2", "m3"]);
    let mut nodes = start_all(&configs).await;
    let index = put(&nodes, b"before").await;
    for node in &nodes {
        wait_for_applied(node, index).await;
    }
    let lost = nodes.remove(0);
    lost.shutdown().await;
    leader(&nodes).await.remove_member(lost.node_id()).await.unwrap();

    let wiped =
        start(&ConsensusConfig { data_dir: temp.path().join("new disk"), ..configs[0].clone() }).await;
    wait_for_vote(&wiped).await;
    assert!(wiped.node_id() != lost.node_id() && wiped.cluster_id() == lost.cluster_id());
    assert!(has_applied(&wiped, b"before"));
    nodes.push(wiped);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn further_members_join_before_the_founders_start_and_while_one_is_down() {
    let temp = tempfile::tempdir().unwrap();
    let configs = configs(temp.path(), &["m1", "m2", "m3"]);
    let further = |name: &str| ConsensusConfig {
        initial_cluster: configs[0].initial_cluster.clone(),
        ..config(name, &temp.path().join(name))
    };
    // This name sorts first, but an unlisted member never founds a cluster.
    let mut nodes = vec![start(&further("a")).await];
    nodes.extend(start_all(&configs).await);
    for node in &nodes {
        wait_for_vote(node).await;
    }
    nodes.remove(1).shutdown().await;
    let last = start(&further("z")).await;
    wait_for_vote(&last).await;
    wait_for_voters(&last, 5).await;
    nodes.push(last);
    stop_all(nodes).await;
}

/// The machine of a program that stores the log, and then dies of its first command.
struct Outdated;

impl Machine for Outdated {
    fn apply(&mut self, _index: u64, _command: &[u8]) -> Result<Vec<u8>, Incompatible> {
        Err(Incompatible::new("any command"))
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _snapshot: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// As a voter, the dead member would take the quorum of a single master away.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_member_that_dies_while_it_joins_is_no_voter() {
    let temp = tempfile::tempdir().unwrap();
    let founder = config("m1", &temp.path().join("m1"));
    let nodes = vec![start(&founder).await];
    put(&nodes, b"before").await;
    // The test sends the request, so that it stays open as the request of a lost host does.
    let second =
        ConsensusConfig { join: vec!["127.0.0.1:1".into()], ..config("m2", &temp.path().join("m2")) };
    let dying = Consensus::start(second.clone(), Outdated).await.unwrap();
    let node = PeerNode {
        name: second.name,
        peer_addr: second.advertise_peer,
        client_addr: second.advertise_client,
    };
    let request = JoinRequest { node_id: dying.node_id(), node: Some(node), ..Default::default() };
    let mut client = PeerClient::connect(format!("http://{}", founder.advertise_peer)).await.unwrap();
    let (response, ()) = tokio::join!(client.join(request), async {
        tokio::time::timeout(WAIT_TIMEOUT, dying.fatal()).await.unwrap();
        dying.shutdown().await;
    });
    assert_eq!(
        Vec::from_iter(nodes[0].members().iter().map(|member| member.voter)),
        [true, false],
        "{response:?}"
    );
    put(&nodes, b"after").await;
    nodes[0].remove_member(dying.node_id()).await.unwrap();
    stop_all(nodes).await;
}
