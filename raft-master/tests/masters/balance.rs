//! Sources spread by themselves, and never against a person.
use dm_proto::{pb::TransferSourceRequest, worker::ProcessError};

use crate::{cluster::Cluster, fake_worker::FakeWorker, files, wait::until};

/// Longer than it takes to move a source: some pings of a worker.
async fn a_while(worker: &FakeWorker) {
    let pings = worker.with(|s| s.pings);
    until("some pings", || async { worker.with(|s| (s.pings > pings + 5).then_some(())) }).await;
}

fn count(worker: &FakeWorker) -> usize {
    worker.with(|s| s.assignment.sources.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn sources_spread_when_all_is_calm_and_stay_where_a_person_has_put_them() {
    let cluster = Cluster::start_with(3, &["--balance-after", "700ms"]).await;
    let one = FakeWorker::join(&cluster, "w1", 101).await;
    for source in ["s1", "s2", "s3", "s4"] {
        assert!(cluster.create_source(files::source(source)).await.0);
    }
    assert!(cluster.start_task(files::task("t1", &["s1"]), &[]).await.result);

    // Not while a task has an error.
    one.with(|s| s.fail = Some(ProcessError { code: 10006, message: "no".into(), ..Default::default() }));
    let mut two = FakeWorker::join(&cluster, "w2", 102).await;
    a_while(&two).await;
    assert_eq!((count(&one), count(&two)), (4, 0));
    one.with(|s| s.fail = None);
    until("an even load", || async { ((count(&one), count(&two)) == (2, 2)).then_some(()) }).await;
    a_while(&two).await;
    assert_eq!((count(&one), two.with(|s| s.epochs.len())), (2, 2), "no move too many");

    // A person empties a worker, perhaps to stop its machine. Once it has started again, it works.
    let on_two: Vec<String> =
        two.with(|s| s.assignment.sources.iter().map(|s| s.source_id.clone()).collect());
    for source in on_two {
        let request = TransferSourceRequest { source, worker: "w1".into() };
        let moved = cluster.via_follower().await.transfer_source(request).await.unwrap().into_inner();
        assert!(moved.result, "{moved:?}");
    }
    a_while(&two).await;
    assert_eq!((count(&one), count(&two)), (4, 0));
    two.kill();
    cluster.wait_stage("w2", "offline").await;
    let two = FakeWorker::join(&cluster, "w2", 103).await;
    until("an even load", || async { ((count(&one), count(&two)) == (2, 2)).then_some(()) }).await;
}
