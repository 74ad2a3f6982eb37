//! `start-task` rejects a task that closes a loop with a running task of the cluster.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile};

const TIMEOUT: Duration = Duration::from_secs(120);

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_reverse_task_starts_only_after_the_forward_task_is_stopped() -> Result<()> {
        let server = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
        let (a, b, cluster) = tokio::try_join!(server(), server(), Cluster::start(1, 2))?;
        a.run(&["CREATE DATABASE shop", "CREATE TABLE shop.k (id INT PRIMARY KEY)"]).await?;
        cluster.create_source(&SourceFile::new("a", &a)).await?;
        cluster.create_source(&SourceFile::new("b", &b)).await?;
        cluster.start_task(&TaskFile::new("forward", "a", &b, &["shop"])).await?;
        cluster.wait_subtask(TIMEOUT, ("forward", "a"), ("Running", "Sync")).await?;

        let reverse = TaskFile::new("reverse", "b", &a, &["shop"]);
        let error = format!("{:#}", cluster.start_task(&reverse).await.expect_err("the task closes a loop"));
        ensure!(error.contains("51100") && error.contains("dmctl stop-task forward"), "{error}");

        cluster.dmctl(&["stop-task", "forward"]).await?.success()?;
        cluster.start_task(&reverse).await?;
        cluster.wait_subtask(TIMEOUT, ("reverse", "b"), ("Running", "Sync")).await.map(drop)
    }
}
