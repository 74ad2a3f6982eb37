//! Tests a rolling upgrade to the next version, which has one more command and is simulated with a test
//! switch.
use dm_proto::pb::TaskOp;

use crate::{cluster::Cluster, fake_worker::FakeWorker, wait::until};

const NEXT: (&str, &str) = ("RAFT_DM_NEXT_VERSION", "1");
const NEW_COMMAND_LOG: &str = "committed a command of the next version";

async fn assert_commands_succeed(cluster: &Cluster) {
    for op in [TaskOp::Pause, TaskOp::Resume] {
        let answer = cluster.operate(op, "t1").await;
        assert!(answer.result && answer.sources[0].result, "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn masters_are_upgraded_one_after_the_other() {
    let mut cluster = Cluster::start(3).await;
    let _worker = FakeWorker::join(&cluster, "w1", 101).await;
    cluster.run_task().await;
    let before = cluster.version().await;
    let last = cluster.leader().await;
    for i in (0..3).filter(|i| *i != last).chain([last]) {
        cluster.masters[i].signal("-TERM");
        assert!(cluster.masters[i].wait_for_exit().await.success());
        // With mixed versions or one master down, the cluster works and uses only commands that all masters
        // support.
        assert_commands_succeed(&cluster).await;
        assert_eq!(cluster.version().await, before);
        assert!(!cluster.logs().contains(NEW_COMMAND_LOG));
        cluster.masters[i].env = vec![NEXT];
        cluster.masters[i].restart();
        cluster.masters[i].wait_healthy().await;
    }
    until("the next version", || async { (cluster.version().await == before + 1).then_some(()) }).await;
    until("its command", || async { cluster.logs().contains(NEW_COMMAND_LOG).then_some(()) }).await;
    assert_commands_succeed(&cluster).await;

    // One master is downgraded.
    let old = cluster.follower().await;
    cluster.masters[old].kill9();
    cluster.masters[old].env.clear();
    cluster.masters[old].restart();
    assert!(!cluster.masters[old].wait_for_exit().await.success());
    assert!(cluster.masters[old].log_text().contains("run the version that the other masters run"));
    assert_commands_succeed(&cluster).await;
    cluster.masters[old].env = vec![NEXT];
    cluster.masters[old].restart();
    cluster.masters[old].wait_healthy().await;
}
