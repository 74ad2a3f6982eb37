//! With workers of several versions, a source is bound only to a worker that supports its checkpoint format.
use dm_proto::pb::{GetOverviewRequest, TaskOp};

use crate::{cluster::Cluster, fake_worker::FakeWorker, files, transfer::transfer, wait::until};

/// The version information in a worker's hello message.
#[derive(Clone, Copy)]
enum Version {
    /// Commit 9d37e4f reports nothing, and has format 1.
    First,
    /// Commit 9776027 reports only `answers_questions`, and has format 2.
    Second,
    Reports(u32),
}

async fn join(cluster: &Cluster, name: &str, incarnation: u64, version: Version) -> FakeWorker {
    let worker = FakeWorker::start(name, None, incarnation);
    worker.with(|script| match version {
        Version::First => script.earlier_version = true,
        Version::Second => {}
        Version::Reports(format) => script.checkpoint_format = format,
    });
    let answer = worker.register(cluster).await;
    assert!(answer.result, "{}", answer.msg);
    wait_for_pings(&worker, 1).await;
    worker
}

/// Waits for `more` pings. The scheduler runs many times between two pings.
async fn wait_for_pings(worker: &FakeWorker, more: u64) {
    let wanted = worker.with(|s| s.pings) + more;
    until("pings", || async { worker.with(|s| (s.pings >= wanted).then_some(())) }).await;
}

async fn kill(cluster: &Cluster, worker: &mut FakeWorker) {
    worker.kill();
    cluster.wait_stage(&worker.name, "offline").await;
}

/// Waits until `query-status` reports that no worker supports the checkpoint format, and returns the message.
async fn wait_for_format_error(cluster: &Cluster) -> String {
    until("the reason in the status", || async {
        let row = cluster.status("t1").await.sources.pop()?;
        (!row.result && row.msg.contains("code=51091")).then_some(row.msg)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_waits_for_a_worker_that_reads_its_checkpoint_under_any_leader() {
    let mut cluster = Cluster::start(3).await;
    let mut first = join(&cluster, "w1", 101, Version::First).await;
    cluster.run_task().await;

    // A source moves freely between workers of the same format, whether or not they report it.
    let old = join(&cluster, "w2", 102, Version::First).await;
    kill(&cluster, &mut first).await;
    old.wait_epoch_above("s1", 0).await;
    let mut reporting = join(&cluster, "w3", 103, Version::Reports(2)).await;
    assert!(transfer(&cluster, "s1", "w3").await.result);
    let mut silent = join(&cluster, "w4", 104, Version::Second).await;
    kill(&cluster, &mut reporting).await;
    let epoch = silent.wait_epoch_above("s1", 0).await;

    let refused = transfer(&cluster, "s1", "w2").await;
    for fragment in
        ["code=51091", "task t1 on source s1", "format 2", "w2 reads up to format 1", "`dmctl stop-task t1`"]
    {
        assert!(!refused.result && refused.msg.contains(fragment), "{fragment}: {refused:?}");
    }
    assert_eq!(silent.epoch("s1"), Some(epoch));

    // The next leader has never had a session with the worker that wrote the checkpoint.
    kill(&cluster, &mut silent).await;
    let leader = cluster.leader().await;
    cluster.masters[leader].kill9();
    let reason = wait_for_format_error(&cluster).await;
    assert!(reason.contains("written by a later version: run that one"), "{reason}");
    let overview = cluster.via_follower().await.get_overview(GetOverviewRequest::default()).await.unwrap();
    let findings = overview.into_inner().findings;
    assert!(findings.iter().any(|f| f.kind == "no-worker" && f.code == 51091), "{findings:?}");
    wait_for_pings(&old, 2).await;
    assert_eq!(old.with(|s| s.epochs.len()), 1, "only before it was transferred");

    let later = join(&cluster, "w5", 105, Version::Reports(3)).await;
    later.wait_epoch_above("s1", epoch).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_downgraded_worker_gets_its_source_back_once_the_task_is_stopped() {
    let cluster = Cluster::start(1).await;
    let mut later = join(&cluster, "w1", 101, Version::Reports(3)).await;
    cluster.run_task().await;
    kill(&cluster, &mut later).await;
    let earlier = join(&cluster, "w1", 102, Version::Reports(2)).await;
    let reason = wait_for_format_error(&cluster).await;
    assert!(reason.contains("format 3") && reason.contains("w1 reads up to format 2"), "{reason}");
    cluster.wait_stage("w1", "free").await;
    assert!(earlier.with(|s| s.epochs.is_empty()));

    assert!(cluster.operate(TaskOp::Stop, "t1").await.result);
    earlier.wait_epoch_above("s1", 0).await;
    let started = cluster.start_task(files::task("t1", &["s1"]), &[]).await;
    assert!(started.result && started.sources[0].result, "{started:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn balancing_moves_only_what_the_empty_worker_reads() {
    let cluster = Cluster::start_with(1, &["--balance-after", "300ms"]).await;
    let later = join(&cluster, "w1", 101, Version::Reports(2)).await;
    for source in ["s1", "s2", "s3", "s4"] {
        assert!(cluster.create_source(files::source(source)).await.0);
    }
    // The most recently bound sources would be moved first.
    assert!(cluster.start_task(files::task("t1", &["s2", "s3", "s4"]), &[]).await.result);
    let earlier = join(&cluster, "w2", 102, Version::First).await;
    earlier.wait_epoch_above("s1", 0).await;
    wait_for_pings(&earlier, 10).await;
    assert_eq!((later.with(|s| s.assignment.sources.len()), earlier.with(|s| s.epochs.len())), (3, 1));
    assert!(
        !cluster.logs().contains("cannot move the source to balance the workers"),
        "an impossible move was attempted"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_with_rules_starts_only_once_every_worker_can_apply_them() {
    let cluster = Cluster::start(1).await;
    let mut later = join(&cluster, "w1", 101, Version::Reports(4)).await;
    assert!(cluster.create_source(files::source("s1")).await.0);
    let mut earlier = join(&cluster, "w2", 102, Version::Reports(3)).await;
    let file = files::task("t1", &["s1"]) + "transform: {charset: utf8mb4}\n";

    let refused = cluster.start_task(file.clone(), &[]).await;
    assert!(!refused.result && refused.msg.contains("w2 runs an earlier version"), "{refused:?}");

    kill(&cluster, &mut earlier).await;
    let started = cluster.start_task(file, &[]).await;
    assert!(started.result && started.sources[0].result, "{started:?}");

    // A worker of that version that joins later does not get the source either.
    let returned = join(&cluster, "w2", 103, Version::Reports(3)).await;
    kill(&cluster, &mut later).await;
    assert!(wait_for_format_error(&cluster).await.contains("format 4"));
    assert!(returned.with(|s| s.epochs.is_empty()));
}
