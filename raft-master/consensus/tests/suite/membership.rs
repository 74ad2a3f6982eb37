//! Members that lag, join, change their address or are removed.
use std::{collections::BTreeMap, task::Poll, time::Duration};

use dm_consensus::{
    ConsensusConfig, FatalError,
    internals::{DataDir, Entry, FatalFlag, LogStore, PeerNode, log_id},
};
use dm_proto::peer::{Header, VoteRequest, peer_client::PeerClient};
use openraft::{
    EntryPayload, Membership,
    storage::{RaftLogStorage as _, RaftLogStorageExt as _},
};

use crate::nodes::{
    Node, WAIT_TIMEOUT, config, configs, eventually, free_addr, leader, ledger, put, start, start_all,
    stop_all, wait_for_applied, wait_for_voters,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_lagging_follower_gets_a_snapshot() {
    let temp = tempfile::tempdir().unwrap();
    let mut configs = configs(temp.path(), &["m1", "m2", "m3"]);
    for config in &mut configs {
        config.snapshot_every = 50;
        config.log_keep = 10;
    }
    let mut nodes = start_all(&configs).await;
    let first = leader(&nodes).await;
    let lagging = nodes.iter().position(|node| node.node_id() != first.node_id()).unwrap();
    nodes.remove(lagging).shutdown().await;
    let mut index = 0;
    for number in 0..200_u32 {
        index = put(std::slice::from_ref(&first), &number.to_be_bytes()).await;
    }
    eventually("the log is purged", async || first.purged_index().filter(|purged| *purged > 100)).await;
    let back = start(&configs[lagging]).await;
    wait_for_applied(&back, index).await;
    assert_eq!(ledger(&back), ledger(&first));
    assert!(back.snapshot_index().is_some_and(|snapshot| snapshot > 100), "came by log, not by snapshot");
    // What was installed survives a restart.
    back.shutdown().await;
    drop(back);
    let back = start(&configs[lagging]).await;
    wait_for_applied(&back, index).await;
    assert_eq!(ledger(&back), ledger(&first));
    nodes.push(back);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_fourth_member_joins_moves_and_is_removed() {
    let temp = tempfile::tempdir().unwrap();
    let configs = configs(temp.path(), &["m1", "m2", "m3"]);
    let mut nodes = start_all(&configs).await;
    put(&nodes, b"before").await;
    let mut fourth = config("m4", &temp.path().join("m4"));
    // A join request may go to any member, because followers redirect to the leader.
    fourth.join = vec!["127.0.0.1:1".into(), configs[1].advertise_peer.clone()];
    let joined = start(&fourth).await;
    let id = joined.node_id();
    eventually("a fourth voter", async || {
        joined.members().into_iter().find(|member| member.id == id && member.voter)
    })
    .await;
    let index = put(&nodes, b"after").await;
    wait_for_applied(&joined, index).await;
    assert_eq!(joined.cluster_id(), nodes[0].cluster_id());
    assert_eq!(ledger(&joined).entries.len(), 2);

    // A duplicate name is a fatal error.
    let mut twin = config("m4", &temp.path().join("twin"));
    twin.join = fourth.join.clone();
    let node = start(&twin).await;
    let fatal = tokio::time::timeout(WAIT_TIMEOUT, node.fatal()).await.unwrap();
    assert!(matches!(&fatal, FatalError::Refused(text) if text.contains("m4")), "{fatal}");
    node.shutdown().await;

    // The member restarts at a new address, which the others learn.
    joined.shutdown().await;
    drop(joined);
    fourth.peer_listen = free_addr();
    fourth.advertise_peer = fourth.peer_listen.clone();
    let joined = start(&fourth).await;
    assert_eq!(joined.node_id(), id);
    eventually("the new address is known", async || {
        nodes[0]
            .members()
            .into_iter()
            .find(|member| member.id == id && member.peer_addr == fourth.peer_listen)
    })
    .await;
    let index = put(&nodes, b"moved").await;
    wait_for_applied(&joined, index).await;

    // The member is removed permanently.
    let first = leader(&[nodes.clone(), vec![joined.clone()]].concat()).await;
    let first = if first.node_id() == id {
        first.transfer_leader(None).await.unwrap();
        leader(&nodes).await
    } else {
        first
    };
    first.remove_member(id).await.unwrap();
    wait_for_voters(&first, 3).await;
    put(&nodes, b"without").await;
    assert_reports_removal(&joined).await;
    nodes.push(joined);
    stop_all(nodes).await;
}

/// Commits a command and waits until every member has applied it. A majority can acknowledge it before the
/// last member has joined.
async fn put_everywhere(nodes: &[Node]) {
    let index = put(nodes, b"before").await;
    for node in nodes {
        wait_for_applied(node, index).await;
    }
}

async fn assert_reports_removal(node: &crate::nodes::Node) {
    let fatal = tokio::time::timeout(WAIT_TIMEOUT, node.fatal()).await.unwrap();
    let name = node.name();
    let removed = format!("`{name}` was removed from cluster");
    assert!(matches!(&fatal, FatalError::Refused(text) if text.contains(&removed)), "{fatal}");
    assert_eq!(fatal.exit_code(), 78);
}

/// Starts a cluster, then stops and removes a follower. Returns the other members, and the follower's index in `configs`.
async fn remove_stopped_follower(configs: &[ConsensusConfig]) -> (Vec<Node>, usize) {
    let mut nodes = start_all(configs).await;
    put_everywhere(&nodes).await;
    let first = leader(&nodes).await;
    let removed = configs.iter().position(|c| c.name != first.name()).unwrap();
    let down = nodes.remove(removed);
    let id = down.node_id();
    down.shutdown().await;
    drop(down);
    first.remove_member(id).await.unwrap();
    (nodes, removed)
}

/// The removed member's own log still lists it as a member, and its vote names a leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_member_removed_while_down_reports_it_and_exits() {
    let temp = tempfile::tempdir().unwrap();
    let configs = configs(temp.path(), &["m1", "m2", "m3"]);
    let (nodes, removed) = remove_stopped_follower(&configs).await;
    let back = start(&configs[removed]).await;
    assert!(!back.has_leader_contact(WAIT_TIMEOUT), "no leader contacts a removed member");
    assert_reports_removal(&back).await;
    back.shutdown().await;
    drop(back);
    // Without a leader to confirm the removal, the member waits.
    for node in &nodes {
        node.shutdown().await;
    }
    let back = start(&configs[removed]).await;
    assert!(tokio::time::timeout(Duration::from_secs(4), back.fatal()).await.is_err());
    assert!(!back.has_leader_contact(WAIT_TIMEOUT));
    back.shutdown().await;
}

/// A member records in `member.json` that it is a voter only some time after its log shows that.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_member_that_stopped_right_after_joining_reports_its_removal() {
    let temp = tempfile::tempdir().unwrap();
    let configs = configs(temp.path(), &["m1", "m2", "m3"]);
    let (mut nodes, removed) = remove_stopped_follower(&configs).await;
    let path = configs[removed].data_dir.join("member.json");
    let mut member: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    member["joined"] = false.into();
    std::fs::write(&path, member.to_string()).unwrap();

    let back = start(&configs[removed]).await;
    assert_eq!(back.members().len(), 3, "the members in the log are known from the start");
    assert_reports_removal(&back).await;
    nodes.push(back);
    stop_all(nodes).await;
}

/// This happens when `data-dir` is relative and the working directory has changed.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_wrong_working_directory_is_suggested_before_removal() {
    let temp = tempfile::tempdir().unwrap();
    let configs = configs(temp.path(), &["m1", "m2", "m3"]);
    let mut nodes = start_all(&configs).await;
    put_everywhere(&nodes).await;
    nodes.remove(2).shutdown().await;
    let mut elsewhere = configs[2].clone();
    elsewhere.data_dir = temp.path().join("other").join("m3");
    let node = start(&elsewhere).await;
    let fatal = tokio::time::timeout(WAIT_TIMEOUT, node.fatal()).await.unwrap().to_string();
    let question = fatal.find("started elsewhere before?").unwrap_or_else(|| panic!("{fatal}"));
    assert!(fatal.contains(elsewhere.data_dir.to_str().unwrap()), "{fatal}");
    assert!(fatal.find("offline-member").is_some_and(|advice| advice > question), "{fatal}");
    node.shutdown().await;
    // With its original directory, the member resumes.
    let back = start(&configs[2]).await;
    let index = put(&nodes, b"after").await;
    wait_for_applied(&back, index).await;
    nodes.push(back);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_wiped_founder_does_not_found_a_second_cluster() {
    let temp = tempfile::tempdir().unwrap();
    let founder = config("m1", &temp.path().join("m1"));
    let mut nodes = vec![start(&founder).await];
    for name in ["m2", "m3"] {
        let mut joining = config(name, &temp.path().join(name));
        joining.join = vec![founder.advertise_peer.clone()];
        nodes.push(start(&joining).await);
        eventually("one more voter", async || {
            nodes[0].members().iter().any(|member| member.name == name && member.voter).then_some(())
        })
        .await;
    }
    // The founder lists m3 as a voter before the other members have received that change.
    put_everywhere(&nodes).await;
    nodes.remove(0).shutdown().await;
    std::fs::remove_dir_all(&founder.data_dir).unwrap();
    let wiped = start(&founder).await;
    let fatal = tokio::time::timeout(WAIT_TIMEOUT, wiped.fatal()).await.unwrap();
    assert!(matches!(&fatal, FatalError::Refused(text) if text.contains("--join")), "{fatal}");
    assert_eq!(wiped.cluster_id(), None);
    wiped.shutdown().await;
    put(&nodes, b"on").await;
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn initial_members_wiped_one_by_one_found_a_new_cluster() {
    let temp = tempfile::tempdir().unwrap();
    let configs = configs(temp.path(), &["m1", "m2", "m3"]);
    let mut nodes = vec![start(&configs[0]).await];
    // Act as the last member of the previous cluster, before it is wiped too.
    let mut former = PeerClient::connect(format!("http://{}", configs[0].advertise_peer)).await.unwrap();
    let header = Some(Header { cluster_id: "former".into(), from_node: 3, to_node: 1 });
    let refused = former.pre_vote(VoteRequest { header, ..Default::default() }).await.unwrap_err();
    assert!(refused.message().contains("not 1"), "{refused}");
    nodes.extend(start_all(&configs[1..]).await);
    put(&nodes, b"new").await;
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn an_initial_member_joins_after_its_address_is_corrected() {
    let temp = tempfile::tempdir().unwrap();
    let mut configs = configs(temp.path(), &["m1", "m2", "m3"]);
    let right = configs[1].advertise_peer.clone();
    configs[1].advertise_peer = "127.0.0.1:1".into();
    let mut nodes = start_all(&configs).await;
    put(&nodes, b"without").await;
    let lost = nodes.remove(1);
    assert_eq!(lost.cluster_id(), None);
    lost.shutdown().await;
    drop(lost);
    configs[1].advertise_peer = right;
    let back = start(&configs[1]).await;
    let index = put(&nodes, b"with").await;
    wait_for_applied(&back, index).await;
    nodes.push(back);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn members_find_each_other_when_all_have_moved() {
    let (temp, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let names = ["m1", "m2", "m3"];
    let before = configs(temp.path(), &names);
    let nodes = start_all(&before).await;
    put_everywhere(&nodes).await;
    stop_all(nodes).await;
    let mut after = configs(elsewhere.path(), &names);
    for (config, before) in after.iter_mut().zip(before) {
        config.data_dir = before.data_dir;
    }
    let nodes = start_all(&after).await;
    put(&nodes, b"after").await;
    eventually("the new addresses are known", async || {
        let members = nodes[0].members();
        let known = |config: &ConsensusConfig| members.iter().any(|m| m.peer_addr == config.advertise_peer);
        after.iter().all(known).then_some(())
    })
    .await;
    stop_all(nodes).await;
}

/// Starts removing one follower of four members, and cancels the call once its entry is applied. Returns
/// the leader and the follower's id.
async fn interrupt_removal(nodes: &[Node]) -> (Node, u64) {
    let first = leader(nodes).await;
    let before = put(std::slice::from_ref(&first), b"before").await;
    let id = nodes.iter().map(Node::node_id).find(|id| *id != first.node_id()).unwrap();
    // The entry is applied before its caller is notified.
    let mut removal = Box::pin(first.remove_member(id));
    let cut = std::future::poll_fn(|context| match *first.applied().borrow() > before {
        true => Poll::Ready(None),
        false => removal.as_mut().poll(context).map(Some),
    });
    assert!(cut.await.is_none(), "the removal was not interrupted");
    drop(removal);
    (first, id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_removal_takes_effect_without_its_caller_or_leader() {
    for leader_ends in [true, false] {
        let temp = tempfile::tempdir().unwrap();
        let mut nodes = start_all(&configs(temp.path(), &["m1", "m2", "m3", "m4"])).await;
        let (first, removed) = interrupt_removal(&nodes).await;
        if leader_ends {
            first.shutdown().await;
            nodes.retain(|node| node.node_id() != first.node_id());
        }
        let (gone, rest): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| node.node_id() == removed);
        let finished = |node: &Node| node.members().iter().all(|member| member.id != removed);
        eventually("the end of the removal", async || rest.iter().all(finished).then_some(())).await;
        // Two of four would be no majority.
        stop_all(gone).await;
        put(&rest, b"after").await;
        stop_all(rest).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_joint_membership_of_an_earlier_release_is_completed() {
    let temp = tempfile::tempdir().unwrap();
    let configs = configs(temp.path(), &["m1", "m2", "m3"]);
    let nodes = start_all(&configs).await;
    put_everywhere(&nodes).await;
    let members = wait_for_voters(&nodes[0], 3).await;
    stop_all(nodes).await;
    // The removal of m3 was interrupted after its first entry.
    let voters = [&members[..], &members[..2]].map(|set| set.iter().map(|member| member.id).collect());
    let addresses: BTreeMap<_, _> =
        members.iter().map(|m| (m.id, PeerNode::new(&m.name, &m.peer_addr, &m.client_addr))).collect();
    let joint = Membership::new(voters.to_vec(), addresses).unwrap();
    for config in &configs[..2] {
        let (mut store, _dir) = eventually("the member to release its log", async || {
            let dir = DataDir::open(&config.data_dir, &config.name).ok()?;
            Some((LogStore::open(&dir, FatalFlag::new()).ok()?, dir))
        })
        .await;
        let last = store.get_log_state().await.unwrap().last_log_id.unwrap();
        let log_id = log_id(last.leader_id.term, last.index + 1);
        store
            .blocking_append([Entry { log_id, payload: EntryPayload::Membership(joint.clone()) }])
            .await
            .unwrap();
        store.close();
    }
    let nodes = start_all(&configs[..2]).await;
    eventually("the removal of m3", async || {
        nodes.iter().all(|node| node.members().len() == 2).then_some(())
    })
    .await;
    put_everywhere(&nodes).await;
    stop_all(nodes).await;
}
