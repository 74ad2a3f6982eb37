//! Tests configuration queries, unsupported requests and leader eviction.
use dm_proto::{
    etcd::{RangeRequest, kv_client::KvClient},
    pb::{
        CfgType, GetCfgRequest, LeaderOp, ListMemberRequest, OperateLeaderRequest,
        master_client::MasterClient, members::Member,
    },
};

use crate::{cluster::Cluster, fake_worker::FakeWorker, files};

#[tokio::test(flavor = "multi_thread")]
async fn configurations_are_shown_without_their_secrets() {
    let cluster = Cluster::start(3).await;
    let _worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let mut rpc = cluster.via_follower().await;
    for (kind, name, wanted) in
        [(CfgType::TaskType, "t1", "task-mode:"), (CfgType::SourceType, "s1", "source-id: s1")]
    {
        let request = GetCfgRequest { r#type: kind.into(), name: name.into() };
        let answer = rpc.get_cfg(request).await.unwrap().into_inner();
        assert!(answer.result && answer.cfg.contains(wanted) && answer.cfg.contains("******"), "{answer:?}");
        let request = GetCfgRequest { r#type: kind.into(), name: "other".into() };
        let answer = rpc.get_cfg(request).await.unwrap().into_inner();
        assert!(!answer.result && answer.msg.contains("not found"), "{answer:?}");
    }
    for name in ["m1", "m2", "m3"] {
        let request = GetCfgRequest { r#type: CfgType::MasterType.into(), name: name.into() };
        let answer = rpc.get_cfg(request).await.unwrap().into_inner();
        assert!(answer.result && answer.cfg.contains(&format!("name = \"{name}\"")), "{answer:?}");
    }
}

/// Operators point dmctl at the wrong port, and monitoring requests the paths of other programs.
#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_port_or_path_gets_a_helpful_error() {
    let cluster = Cluster::start(1).await;
    let master = &cluster.masters[0];
    let asked = dm_tests::send_http(&master.client, "GET", "/healthz", "Host: it", &serde_json::Value::Null);
    let (status, text) = asked.await.unwrap();
    assert!(status == 404 && text.contains("/health"), "{status} {text}");
    let masters = ListMemberRequest { master: true, ..ListMemberRequest::default() };
    let members = master.rpc().await.unwrap().list_member(masters).await.unwrap().into_inner().members;
    let Some(Member::Master(list)) = &members[0].member else { panic!("{members:?}") };
    let mut peer = MasterClient::connect(list.masters[0].peer_ur_ls[0].clone()).await.unwrap();
    let refused = peer.list_member(ListMemberRequest::default()).await.unwrap_err();
    assert!(
        refused.code() == tonic::Code::Unimplemented && refused.message().contains("`master-addr`"),
        "{refused}"
    );
}

/// DM's `config export` queries etcd at the master's address for the workers that hold relay logs.
#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_range_request_gets_an_empty_response() {
    let cluster = Cluster::start(1).await;
    let mut etcd = KvClient::connect(format!("http://{}", cluster.masters[0].client)).await.unwrap();
    let (key, range_end) = (b"/dm-master/relay-worker/".to_vec(), b"/dm-master/relay-worker0".to_vec());
    let answer = etcd.range(RangeRequest { key, range_end }).await.unwrap().into_inner();
    assert!(answer.header.is_some() && answer.kvs.is_empty(), "{answer:?}");
}

/// Two masters that are about to be removed must not transfer leadership to each other.
#[tokio::test(flavor = "multi_thread")]
async fn leadership_does_not_go_to_an_evicted_master() {
    let cluster = Cluster::start(3).await;
    // The order in which successors are tried depends on their random ids.
    for _ in 0..2 {
        let mut evicted = Vec::new();
        for _ in 0..2 {
            let leader = cluster.leader().await;
            assert!(!evicted.contains(&leader), "{leader} leads, and {evicted:?} are evicted");
            operate_leader(&cluster, leader, LeaderOp::EvictLeaderOp).await;
            evicted.push(leader);
        }
        assert!(!evicted.contains(&cluster.leader().await));
        for master in evicted {
            operate_leader(&cluster, master, LeaderOp::CancelEvictLeaderOp).await;
        }
    }
}

async fn operate_leader(cluster: &Cluster, master: usize, op: LeaderOp) {
    let mut rpc = cluster.masters[master].rpc().await.unwrap();
    let answer = rpc.operate_leader(OperateLeaderRequest { op: op.into() }).await.unwrap().into_inner();
    assert!(answer.result, "{answer:?}");
}

/// An evicted master does not stand for election, even if its successor fails.
#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_leader_is_not_re_elected() {
    let mut cluster = Cluster::start(3).await;
    let evicted = cluster.leader().await;
    operate_leader(&cluster, evicted, LeaderOp::EvictLeaderOp).await;
    let second = cluster.leader().await;
    assert_ne!(second, evicted);
    cluster.masters[second].kill9();
    let third = cluster.leader().await;
    assert!(third != evicted && third != second);
    cluster.masters[second].restart();
    cluster.masters[second].wait_healthy().await;
    operate_leader(&cluster, evicted, LeaderOp::CancelEvictLeaderOp).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rpc_timeout_and_the_log_level_take_effect() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "rpc-timeout = \"5s\"\n").unwrap();
    let mut cluster = Cluster::start_with(1, &["--config", file.path().to_str().unwrap()]).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    worker.with(|s| s.holds_checks = true);
    let response = format!("{:?}", cluster.start_task(files::task("t2", &["s1"]), &[]).await);
    assert!(response.contains("did not respond within 5 s"), "{response}");

    let master = &mut cluster.masters[0];
    master.kill9();
    let before = master.log_text();
    master.replace_arg("debug", "warn");
    master.restart();
    master.wait_healthy().await;
    assert!(before.contains("[INFO]") && !master.log_text()[before.len()..].contains("[INFO]"));
}
