//! Tests recovery from one surviving data directory after all masters are lost.
use std::{collections::BTreeMap, path::Path};

use dm_proto::pb::TaskOp;

use crate::{cluster::Cluster, fake_worker::FakeWorker, wait::until};

fn contents(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => files.extend(contents(&path)),
            false => drop(files.insert(path.display().to_string(), std::fs::read(&path).unwrap())),
        }
    }
    files
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_follow_a_restored_master_after_recovery() {
    let mut cluster = Cluster::start(1).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let epoch = worker.wait_epoch_above("s1", 0).await;
    // The backup was made before some elections.
    worker.with(|s| s.seen.term += 100);
    let master = &mut cluster.masters[0];
    master.kill9();
    master.restart();
    until("the remedy", || async { master.log_text().contains("dm-master recover --from").then_some(()) })
        .await;
    master.kill9();
    let surviving_dir = master.data.clone();
    master.use_new_data_dir();
    let (recovered, text) = master.recover(&surviving_dir, true);
    assert!(recovered, "{text}");
    master.restart();
    master.wait_healthy().await;
    worker.wait_epoch_above("s1", epoch).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_fails_if_all_snapshots_are_damaged() {
    let mut cluster = Cluster::start(1).await;
    let _worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    cluster.masters[0].kill9();
    cluster.masters[0].env.push(("RAFT_DM_SNAPSHOT_EVERY", "9"));
    cluster.masters[0].restart();
    cluster.masters[0].wait_healthy().await;
    // Write enough entries for the log to be purged behind a snapshot.
    for _ in 0..20 {
        cluster.operate(TaskOp::Pause, "t1").await;
        cluster.operate(TaskOp::Resume, "t1").await;
    }
    let master = &mut cluster.masters[0];
    master.kill9();
    let surviving_dir = master.data.clone();
    for snapshot in std::fs::read_dir(surviving_dir.join("snapshots")).unwrap() {
        std::fs::write(snapshot.unwrap().path(), "damaged").unwrap();
    }
    master.use_new_data_dir();
    let (recovered, text) = master.recover(&surviving_dir, true);
    assert!(!recovered && text.contains("cannot read any cluster state"), "{text}");
    assert!(!master.data.exists(), "no data directory was created");
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cluster_is_recovered_from_one_data_directory() {
        let mut cluster = Cluster::start(3).await;
        let worker = FakeWorker::join(&cluster, "w1", 101).await;
        cluster.run_task().await;
        let epoch = worker.wait_epoch_above("s1", 0).await;
        let kept = cluster.leader().await;
        let surviving_dir = cluster.masters[kept].data.clone();
        let (recovered, text) = cluster.masters[kept].recover(&surviving_dir, false);
        assert!(!recovered && text.contains("in use"), "{text}");
        for master in &mut cluster.masters {
            master.kill9();
        }

        let before = contents(&surviving_dir);
        let (inspected, text) = cluster.masters[kept].recover(&surviving_dir, false);
        assert!(inspected && !text.contains("damaged"), "{text}");
        for part in ["sources: s1\n", "tasks: t1\n", "workers: w1\n", "--force-new-cluster"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        let (recovered, text) = cluster.masters[kept].recover(&surviving_dir, true);
        assert!(!recovered && text.contains("specify an empty data directory"), "{text}");
        cluster.masters[kept].use_new_data_dir();
        let (recovered, text) = cluster.masters[kept].recover(&surviving_dir, true);
        assert!(recovered && text.contains("--join"), "{text}");
        assert_eq!(contents(&surviving_dir), before, "the surviving directory is not modified");

        cluster.masters[kept].restart();
        cluster.masters[kept].wait_healthy().await;
        // The worker follows the new cluster, with an epoch above any of the lost cluster.
        assert!(worker.wait_epoch_above("s1", epoch).await > 1 << 32);
        for other in [1, 2] {
            let lost = (kept + other) % 3;
            std::fs::remove_dir_all(&cluster.masters[lost].data).unwrap();
            cluster.replace_via(lost, kept).await;
        }
        let stopped = cluster.operate(TaskOp::Pause, "t1").await;
        assert!(stopped.result && stopped.sources[0].result, "{stopped:?}");
        // With three masters again, the cluster tolerates one failure.
        let leader = cluster.leader().await;
        cluster.masters[leader].kill9();
        until("the task to run", || async {
            cluster.operate(TaskOp::Resume, "t1").await.result.then_some(())
        })
        .await;
        assert!(worker.with(|s| s.stale.is_empty()));
    }
}
