//! Sources are rebalanced automatically, but a manual transfer is never undone.
use dm_proto::{pb::TransferSourceRequest, worker::ProcessError};

use crate::{cluster::Cluster, fake_worker::FakeWorker, files, wait::until};

/// Waits for several pings, which takes longer than moving a source.
pub(crate) async fn wait_for_pings(worker: &FakeWorker) {
    let pings = worker.with(|s| s.pings);
    until("some pings", || async { worker.with(|s| (s.pings > pings + 12).then_some(())) }).await;
}

fn source_count(worker: &FakeWorker) -> usize {
    worker.with(|s| s.assignment.sources.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn sources_are_rebalanced_when_healthy_and_manual_transfers_are_kept() {
    let cluster = Cluster::start_with(3, &["--balance-after", "700ms"]).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    for source in ["s1", "s2", "s3", "s4"] {
        assert!(cluster.create_source(files::source(source)).await.0);
    }
    assert!(cluster.start_task(files::task("t1", &["s1"]), &[]).await.result);

    // Nothing is rebalanced while a task has an error.
    one.with(|s| s.fail = Some(ProcessError { code: 10006, message: "no".into(), ..Default::default() }));
    let mut two = FakeWorker::join(&cluster, "w2", 102).await;
    wait_for_pings(&two).await;
    assert_eq!((source_count(&one), source_count(&two)), (4, 0));
    one.with(|s| s.fail = None);
    until("an even load", || async { ((source_count(&one), source_count(&two)) == (2, 2)).then_some(()) })
        .await;
    wait_for_pings(&two).await;
    assert_eq!((source_count(&one), two.with(|s| s.epochs.len())), (2, 2), "no move too many");

    // The operator drains a worker, perhaps for maintenance. The worker gets sources again only after it
    // restarts.
    let on_two: Vec<String> =
        two.with(|s| s.assignment.sources.iter().map(|s| s.source_id.clone()).collect());
    for source in on_two {
        let request = TransferSourceRequest { source, worker: "w1".into() };
        let moved = cluster.via_follower().await.transfer_source(request).await.unwrap().into_inner();
        assert!(moved.result, "{moved:?}");
    }
    wait_for_pings(&two).await;
    assert_eq!((source_count(&one), source_count(&two)), (4, 0));
    two.kill();
    cluster.wait_stage("w2", "offline").await;
    let two = FakeWorker::join(&cluster, "w2", 103).await;
    until("an even load", || async { ((source_count(&one), source_count(&two)) == (2, 2)).then_some(()) })
        .await;
}
