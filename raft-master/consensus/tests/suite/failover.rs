//! Elections after the leader has exited, and transfers to a member that has failed.
use std::time::Duration;

use dm_consensus::MembershipError;

use crate::nodes::{
    Node, WAIT_TIMEOUT, configs, has_applied, leader, put, start_all, stop_all, wait_for_applied,
};

/// Commits `command` on all members, and returns the leader and the followers in the order of their turns.
async fn replicate(mut nodes: Vec<Node>, command: &[u8]) -> (Node, Vec<Node>) {
    let index = put(&nodes, command).await;
    for node in &nodes {
        wait_for_applied(node, index).await;
    }
    let leader = leader(&nodes).await;
    nodes.retain(|node| node.node_id() != leader.node_id());
    nodes.sort_by_key(Node::node_id);
    (leader, nodes)
}

/// Stops a member and drops its connections, as the exit of its process does.
async fn exit(node: Node) {
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn an_exited_leader_is_replaced_before_its_lease_expires() {
    let base = tempfile::tempdir().unwrap();
    let mut configs = configs(base.path(), &["a", "b", "c", "d", "e"]);
    for config in &mut configs {
        config.election_max = WAIT_TIMEOUT * 10;
    }
    let (first, followers) = replicate(start_all(&configs).await, b"one").await;
    exit(first).await;
    let (second, followers) = replicate(followers, b"two").await;

    // The second election needs all remaining voters, and the first of them does not take its turn.
    followers[0].stand_for_election(false);
    let evicted = followers[0].node_id();
    exit(second).await;
    let (third, mut nodes) = replicate(followers, b"three").await;
    assert_ne!(third.node_id(), evicted);
    assert!(has_applied(&third, b"one") && has_applied(&third, b"two"));
    nodes.push(third);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_transfer_to_a_failed_member_is_abandoned() {
    let base = tempfile::tempdir().unwrap();
    let (first, followers) =
        replicate(start_all(&configs(base.path(), &["a", "b", "c"])).await, b"one").await;
    // No other member starts an election, so only the deadline can end the transfer.
    followers[0].stand_for_election(false);
    followers[1].shutdown().await;
    let (failed, nodes) = (Some(followers[1].node_id()), vec![first.clone(), followers[0].clone()]);
    let outcome = first.transfer_leader(failed).await;
    assert!(matches!(outcome, Err(MembershipError::Unknown(_))), "{outcome:?}");
    put(&nodes, b"two").await;

    // The deadline also applies after the caller has stopped waiting.
    let mut leadership = leader(&nodes).await.leadership();
    let term = leadership.borrow().term;
    tokio::time::timeout(Duration::ZERO, first.transfer_leader(failed)).await.unwrap_err();
    tokio::time::timeout(WAIT_TIMEOUT, leadership.wait_for(|now| now.term > term)).await.unwrap().unwrap();
    put(&nodes, b"three").await;

    // Without a named target, an evicted member is preferred to a failed member.
    leader(&nodes).await.transfer_leader(None).await.unwrap();
    assert_eq!(leader(&nodes).await.node_id(), followers[0].node_id());
    stop_all(nodes).await;
}
