//! `synced` requires the source's current binlog position, but a status query never waits long for it.
use dm_proto::pb::{QueryStatusResponse, sub_task_status::Status};

use crate::{
    cluster::{Cluster, ENDLESS_LEASE},
    fake_worker::FakeWorker,
    wait::until,
};

async fn status(cluster: &Cluster) -> (bool, QueryStatusResponse) {
    let row = cluster.status("t1").await.sources.remove(0);
    let synced = match &row.sub_task_status[0].status {
        Some(Status::Sync(sync)) => sync.synced,
        other => panic!("{other:?}"),
    };
    (synced, row)
}

/// Neither the source nor the worker ever responds, so a status that waited for them would never arrive.
#[tokio::test(flavor = "multi_thread")]
async fn synced_is_false_if_the_source_does_not_respond() {
    let cluster = Cluster::start_with_lease(1, ENDLESS_LEASE).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let (_, row) =
        until("`synced`", || async { Some(status(&cluster).await).filter(|(synced, _)| *synced) }).await;
    assert!(row.msg.is_empty(), "{row:?}");
    let asked = worker.with(|s| s.question);
    assert!(asked > 0);

    worker.with(|s| s.sources_hang = true);
    let (synced, row) = status(&cluster).await;
    assert!(
        !synced && row.result && row.msg.contains("timed out reading the current binlog position"),
        "{row:?}"
    );
    until("another request", || async { worker.with(|s| s.question > asked).then_some(()) }).await;

    worker.with(|s| (s.sources_hang, s.silent) = (false, true));
    let (synced, row) = status(&cluster).await;
    assert!(!synced && row.msg.contains("cannot be confirmed"), "{row:?}");
}

/// During a rolling upgrade, new masters run with workers of the previous version.
#[tokio::test(flavor = "multi_thread")]
async fn synced_is_false_with_a_worker_of_an_earlier_version() {
    let cluster = Cluster::start(1).await;
    let worker = FakeWorker::start("w1", None, 101);
    worker.with(|s| s.earlier_version = true);
    assert!(worker.register(&cluster).await.result);
    cluster.wait_stage("w1", "free").await;
    cluster.run_task().await;
    let (synced, row) = status(&cluster).await;
    assert!(!synced && row.result && row.msg.contains("earlier version"), "{row:?}");
    assert_eq!(worker.with(|s| s.question), 0);
}
