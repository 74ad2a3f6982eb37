//! The running subtasks that a pre-check receives, to find replication loops.
use crate::{cluster::Cluster, fake_worker::FakeWorker, files};

#[tokio::test(flavor = "multi_thread")]
async fn all_sources_share_one_limit_and_the_opposite_task_comes_first() {
    let cluster = Cluster::start(1).await;
    let worker = FakeWorker::join(&cluster, "w1", 101).await;
    let sources = ["s1", "s2", "s3", "s4", "s5", "s6", "s7", "s8"];
    for source in sources {
        assert!(cluster.create_source(files::source(source)).await.0);
    }
    let large = format!("{}# {}\n", files::task("large", &sources), "x".repeat(20_000));
    let opposite = files::task("opposite", &["s1"]).replace("port: 4000", "port: 3306");
    for file in [large, opposite, files::task("new", &sources)] {
        worker.with(|script| script.checks.clear());
        let response = cluster.start_task(file, &[]).await;
        assert!(response.result, "{}", response.msg);
    }

    let checks = worker.with(|script| script.checks.clone());
    let candidates = checks.iter().flat_map(|check| &check.running);
    let bytes: usize =
        candidates.map(|subtask| subtask.source_config.len() + subtask.task_config.len()).sum();
    assert!((1 << 19..=1 << 20).contains(&bytes), "the requests list {bytes} bytes");
    assert!(checks.iter().all(|check| check.running[0].task_config.contains("name: opposite")));
}
