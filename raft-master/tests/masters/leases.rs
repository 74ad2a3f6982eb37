//! Tests how long an unresponsive worker keeps its sources.
use std::time::{Duration, Instant};

use dm_master::settings::LivenessTimeouts;

use crate::{balance::wait_for_pings, cluster::Cluster, fake_worker::FakeWorker, wait::until};

const CONFIGURED_LEASE: Duration = Duration::from_secs(4);

/// Starts a master with `lease-ttl` if one is given, the worker w1 that runs a task, and the idle worker w2.
async fn start(lease_ttl: Option<Duration>) -> (Cluster, FakeWorker, FakeWorker) {
    let cluster = match lease_ttl {
        Some(lease) => Cluster::start_with_lease(1, lease).await,
        None => Cluster::start(1).await,
    };
    let owner = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let idle = FakeWorker::join(&cluster, "w2", 102).await;
    (cluster, owner, idle)
}

/// Waits until the worker has acknowledged a ping that was sent after this call.
async fn wait_for_renewal(worker: &FakeWorker) {
    let pings = worker.with(|s| s.pings);
    until("three pings", || async { worker.with(|s| s.pings > pings + 2).then_some(()) }).await;
}

async fn lease_of_w1(cluster: &Cluster) -> Option<Duration> {
    let metrics = cluster.masters[0].get("/metrics").await?;
    let seconds =
        metrics.lines().find_map(|line| line.strip_prefix("dm_master_worker_lease_seconds{worker=\"w1\"} "));
    Some(Duration::from_secs_f64(seconds?.parse().unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_responsive_worker_gets_a_short_lease_and_loses_its_source_when_it_freezes() {
    let (cluster, owner, idle) = start(None).await;
    let full = LivenessTimeouts::default().lease;
    until("a short lease", || async { lease_of_w1(&cluster).await.filter(|lease| *lease < full) }).await;
    let first = owner.epoch("s1").unwrap();
    owner.with(|s| s.silent = true);
    let second = idle.wait_epoch_above("s1", first).await;
    let status = cluster.status("t1").await;
    assert_eq!(status.sources[0].source_status.as_ref().unwrap().worker, "w2", "{status:?}");
    owner.with(|s| s.silent = false);
    owner.wait_unassigned("s1").await;
    assert_eq!(idle.epoch("s1"), Some(second), "the source does not move back");
    cluster.wait_stage("w1", "free").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configured_lease_is_never_shortened() {
    let (cluster, owner, idle) = start(Some(CONFIGURED_LEASE)).await;
    wait_for_pings(&owner).await;
    assert_eq!(lease_of_w1(&cluster).await, Some(CONFIGURED_LEASE));
    let before_last_renewal = Instant::now();
    wait_for_renewal(&owner).await;
    owner.with(|s| s.silent = true);
    idle.wait_epoch_above("s1", owner.epoch("s1").unwrap()).await;
    assert!(before_last_renewal.elapsed() >= CONFIGURED_LEASE);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_of_the_whole_machine_moves_no_source() {
    let (cluster, owner, idle) = start(Some(CONFIGURED_LEASE)).await;
    owner.with(|s| s.silent = true);
    cluster.masters[0].signal("-STOP");
    tokio::time::sleep(CONFIGURED_LEASE).await;
    cluster.masters[0].signal("-CONT");
    // The owner resumes last, so an expired lease would move its source to the idle worker.
    wait_for_renewal(&idle).await;
    owner.with(|s| s.silent = false);
    wait_for_pings(&owner).await;
    assert_eq!(idle.epoch("s1"), None);
}
