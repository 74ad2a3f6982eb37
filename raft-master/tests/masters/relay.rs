//! The desired state of a relay log survives leader changes and worker failover.
use dm_proto::pb::{
    OperateRelayRequest, OperateRelayResponse, OperateWorkerRelayRequest, OperateWorkerRelayResponse,
    QueryStatusListRequest, RelayOp, RelayOpV2, RelayStatus, Stage,
};

use crate::{cluster::Cluster, fake_worker::FakeWorker, files, wait::until};

async fn operate(cluster: &Cluster, op: RelayOpV2, source: &str, worker: &[&str]) -> OperateRelayResponse {
    let worker = worker.iter().map(|w| (*w).to_owned()).collect();
    let request = OperateRelayRequest { op: op.into(), source: source.into(), worker };
    cluster.via_follower().await.operate_relay(request).await.unwrap().into_inner()
}

async fn change(cluster: &Cluster, op: RelayOp) -> OperateWorkerRelayResponse {
    let request = OperateWorkerRelayRequest { op: op.into(), sources: vec!["s1".into()] };
    cluster.via_follower().await.operate_worker_relay_task(request).await.unwrap().into_inner()
}

async fn status(cluster: &Cluster) -> Option<RelayStatus> {
    let request = QueryStatusListRequest { sources: vec!["s1".into()], ..Default::default() };
    let answer = cluster.via_follower().await.query_status(request).await.unwrap().into_inner();
    answer.sources[0].source_status.clone().unwrap().relay_status
}

#[tokio::test(flavor = "multi_thread")]
async fn the_relay_stage_follows_the_source_to_any_worker() {
    let mut cluster = Cluster::start(3).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    assert!(cluster.create_source(files::source("s1")).await.0);
    assert_eq!(status(&cluster).await, None);
    let absent = change(&cluster, RelayOp::PauseRelay).await;
    assert!(!absent.result && absent.msg.contains("code=51062"), "{absent:?}");
    let unknown = operate(&cluster, RelayOpV2::StartRelayV2, "s2", &[]).await;
    assert!(!unknown.result && unknown.msg.contains("code=46008"), "{unknown:?}");
    let other = operate(&cluster, RelayOpV2::StartRelayV2, "s1", &["w9"]).await;
    assert!(!other.result && other.msg.contains("dm-worker with name w9 not exists"), "{other:?}");

    let started = operate(&cluster, RelayOpV2::StartRelayV2, "s1", &[]).await;
    assert!(started.result && started.sources.is_empty(), "{started:?}");
    let running = status(&cluster).await.unwrap();
    assert_eq!((running.stage(), running.result), (Stage::Running, None));
    let named = operate(&cluster, RelayOpV2::StartRelayV2, "s1", &["w1"]).await;
    assert!(named.sources[0].result && named.sources[0].worker == "w1", "{named:?}");
    // Only the source's worker keeps a relay log. Naming another worker returns a notice and changes nothing.
    let free = FakeWorker::join(&cluster, "w0", 103).await;
    for (op, expected) in [
        (RelayOpV2::StartRelayV2, "the source is bound to w1"),
        (RelayOpV2::StopRelayV2, "`stop-relay -s s1`"),
    ] {
        let elsewhere = operate(&cluster, op, "s1", &["w0"]).await;
        let row = &elsewhere.sources[0];
        assert!(elsewhere.result && row.result && row.msg.contains(expected), "{elsewhere:?}");
        assert_eq!(status(&cluster).await.unwrap().stage(), Stage::Running);
    }
    drop(free);
    let paused = change(&cluster, RelayOp::PauseRelay).await;
    assert!(paused.sources[0].result && paused.op() == RelayOp::PauseRelay, "{paused:?}");

    // Replace both the leader and the worker.
    let leader = cluster.leader().await;
    cluster.masters[leader].kill9();
    drop(one);
    let two = FakeWorker::start("w2", None, 102);
    assert!(two.register(&cluster).await.result);
    until("the other worker", || async { two.epoch("s1").map(drop) }).await;
    until("it is paused", || async {
        status(&cluster).await.filter(|s| s.stage() == Stage::Paused).map(drop)
    })
    .await;
    assert!(change(&cluster, RelayOp::ResumeRelay).await.sources[0].result);
    assert_eq!(status(&cluster).await.unwrap().stage(), Stage::Running);
    assert!(operate(&cluster, RelayOpV2::StopRelayV2, "s1", &[]).await.result);
    assert_eq!(status(&cluster).await, None);
}
