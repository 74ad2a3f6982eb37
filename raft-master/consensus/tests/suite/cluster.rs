//! Three members in one process.
use std::time::Duration;

use dm_consensus::{Consensus, FatalError, MembershipError, ProposeError, ReadError, StartError};

use crate::{
    ledger::{Ledger, POISON},
    nodes::{
        configs, eventually, has_applied, leader, ledger, put, refused, start, start_all, stop_all,
        wait_for_applied, wait_for_voters,
    },
};

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_whole_cluster_restarts_and_a_wiped_member_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let configs = configs(temp.path(), &["a", "b", "c"]);
    let nodes = start_all(&configs).await;
    let index = put(&nodes, b"kept").await;
    let term = leader(&nodes).await.leadership().borrow().term;
    for node in &nodes {
        wait_for_applied(node, index).await;
    }
    stop_all(nodes).await;
    let nodes = start_all(&configs).await;
    let now = leader(&nodes).await;
    assert!(now.leadership().borrow().term > term, "a restart never reuses a term");
    assert!(has_applied(&now, b"kept"));

    // Member `a` (which founded the cluster) loses its disk and comes back under its old name.
    nodes[0].shutdown().await;
    let mut rest = nodes.clone();
    rest.remove(0);
    drop((now, nodes));
    std::fs::remove_dir_all(&configs[0].data_dir).unwrap();
    let wiped = start(&configs[0]).await;
    let fatal = tokio::time::timeout(crate::nodes::WAIT_TIMEOUT, wiped.fatal()).await.unwrap();
    assert!(
        matches!(&fatal, FatalError::Refused(text) if text.contains("offline-member --master --name a")),
        "{fatal}"
    );
    assert_eq!(fatal.exit_code(), 78);
    wiped.shutdown().await;
    drop(wiped);

    // A directory with a missing file is rejected at start-up.
    rest[1].shutdown().await;
    let gone = rest.remove(1);
    drop(gone);
    std::fs::remove_file(configs[2].data_dir.join("sentinel")).unwrap();
    assert!(refused(&configs[2]).await.contains("wipe"));
    stop_all(rest).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn an_isolated_leader_loses_its_quorum() {
    let temp = tempfile::tempdir().unwrap();
    let mut configs = configs(temp.path(), &["a", "b", "c"]);
    for config in &mut configs {
        config.request_timeout = Duration::from_secs(3);
    }
    let nodes = start_all(&configs).await;
    let first = leader(&nodes).await;
    put(&nodes, b"x").await;
    for node in nodes.iter().filter(|node| node.node_id() != first.node_id()) {
        node.shutdown().await;
    }
    eventually("quorum no longer fresh", async || (!first.quorum_fresh()).then_some(())).await;
    assert!(first.read_barrier().await.is_err());
    assert!(first.propose(b"lost".to_vec()).await.is_err());
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn an_unknown_command_is_fatal() {
    let temp = tempfile::tempdir().unwrap();
    let configs = configs(temp.path(), &["alone"]);
    let node = start(&configs[0]).await;
    put(std::slice::from_ref(&node), b"good").await;
    let outcome = node.propose(POISON.to_vec()).await;
    assert!(matches!(outcome, Err(ProposeError::Unknown(_))), "{outcome:?}");
    let fatal = tokio::time::timeout(crate::nodes::WAIT_TIMEOUT, node.fatal()).await.unwrap();
    assert!(matches!(&fatal, FatalError::Incompatible(text) if text.contains("later version")), "{fatal}");
    assert!(matches!(node.propose(b"more".to_vec()).await, Err(ProposeError::Fatal(_))));
    assert_eq!(ledger(&node).entries.len(), 1);
    node.leadership().wait_for(|now| !now.is_leader).await.unwrap();
    node.shutdown().await;
    drop(node);
    // The command is never skipped: after a restart the member fails again, at the latest when it becomes the
    // leader.
    match Consensus::start(configs[0].clone(), Ledger::default()).await {
        Err(StartError::Refused(text)) => assert!(text.contains("later version"), "{text}"),
        Err(other) => panic!("{other}"),
        Ok(node) => {
            let fatal = tokio::time::timeout(crate::nodes::WAIT_TIMEOUT, node.fatal()).await.unwrap();
            assert!(matches!(fatal, FatalError::Incompatible(_)), "{fatal}");
            node.shutdown().await;
        }
    }
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn three_members_elect_apply_and_survive_the_leader() {
        let temp = tempfile::tempdir().unwrap();
        let configs = configs(temp.path(), &["m1", "m2", "m3"]);
        let nodes = start_all(&configs).await;
        let first = leader(&nodes).await;
        let done = first.propose(b"one".to_vec()).await.unwrap();
        assert_eq!(done.response, 1_u64.to_be_bytes());
        let term = first.leadership().borrow().term;
        assert_eq!(done.term, term);
        assert!(first.quorum_fresh());
        assert!(first.read_barrier().await.unwrap() >= done.index);

        // All members apply the command and agree on the cluster, members and leader. Followers redirect to the
        // leader.
        let cluster = first.cluster_id().unwrap();
        assert_eq!(cluster.len(), 32);
        for node in &nodes {
            wait_for_applied(node, done.index).await;
            assert!(has_applied(node, b"one"));
            assert_eq!(node.cluster_id().as_deref(), Some(cluster.as_str()));
            let members = wait_for_voters(node, 3).await;
            let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
            assert_eq!(names, ["m1", "m2", "m3"]);
            assert!(
                members.iter().all(|member| member.voter && member.client_addr.starts_with("127.0.0.1:"))
            );
            eventually("the leader is known", async || {
                node.leadership()
                    .borrow()
                    .leader
                    .as_ref()
                    .is_some_and(|known| known.id == first.node_id())
                    .then_some(())
            })
            .await;
            if node.node_id() != first.node_id() {
                let known = |leader: Option<dm_consensus::Member>| {
                    leader.is_some_and(|known| known.id == first.node_id())
                };
                match node.propose(b"no".to_vec()).await {
                    Err(ProposeError::NotLeader { leader }) => assert!(known(leader)),
                    other => panic!("{other:?}"),
                }
                assert!(matches!(node.read_barrier().await, Err(ReadError::NotLeader { .. })));
                assert!(matches!(node.transfer_leader(None).await, Err(MembershipError::NotLeader { .. })));
                assert!(!node.quorum_fresh());
            }
        }

        // A command of 200 KiB, and one that is too large.
        let large: Vec<u8> = (0..200 * 1024_u32).map(|at| (at % 251) as u8).collect();
        let done = first.propose(large.clone()).await.unwrap();
        for node in &nodes {
            wait_for_applied(node, done.index).await;
            assert!(has_applied(node, &large));
        }
        let beyond = configs[0].max_command + 1;
        assert!(matches!(first.propose(vec![0; beyond]).await, Err(ProposeError::TooLarge { .. })));

        // The leader stops, and the others continue in a higher term. It then restarts and catches up.
        let gone = configs.iter().find(|config| config.name == first.name()).unwrap();
        first.shutdown().await;
        assert!(!first.leadership().borrow().is_leader);
        assert!(matches!(first.propose(b"late".to_vec()).await, Err(ProposeError::Fatal(_))));
        let mut rest: Vec<_> =
            nodes.iter().filter(|node| node.node_id() != first.node_id()).cloned().collect();
        let id = first.node_id();
        drop((first, nodes));
        let index = put(&rest, b"two").await;
        let second = leader(&rest).await;
        assert!(second.leadership().borrow().term > term);
        let back = start(gone).await;
        assert_eq!(back.node_id(), id);
        wait_for_applied(&back, index).await;
        assert!(has_applied(&back, b"one") && has_applied(&back, &large) && has_applied(&back, b"two"));

        // Leadership is transferred to a named member immediately.
        second.transfer_leader(Some(back.node_id())).await.unwrap();
        assert_eq!(leader(std::slice::from_ref(&back)).await.node_id(), id);
        rest.push(back);
        put(&rest, b"three").await;
        stop_all(rest).await;
    }
}
