//! Tests a target with a high network latency, where the number of sequential round trips determines the
//! speed.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, Proxy, SourceFile, TaskFile, compare_databases, wait_until,
    wait_until_value,
};
use mysql_async::prelude::Queryable as _;

const SOURCE: &str = "source-01";
const TASK: &str = "far";
const TIMEOUT: Duration = Duration::from_secs(180);

/// A cluster that reaches its target through a proxy that adds latency.
struct RemoteTarget {
    cluster: Cluster,
    source: Database,
    target: Database,
    proxy: Proxy,
}

impl RemoteTarget {
    /// Starts the servers and the cluster, and creates `tables` source tables with one row each.
    async fn start(tables: u32) -> Result<Self> {
        let server = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
        let (source, target, cluster) = tokio::try_join!(server(), server(), Cluster::start(1, 2))?;
        let mut conn = source.conn().await?;
        conn.query_drop("CREATE DATABASE shop").await?;
        for n in 0..tables {
            let table =
                format!("CREATE TABLE shop.t{n} (id INT PRIMARY KEY, v INT, KEY (v)) SELECT 0 id, 0 v");
            conn.query_drop(table).await?;
        }
        cluster.create_source(&SourceFile::new(SOURCE, &source)).await?;
        let proxy = Proxy::start(target.port()).await?;
        proxy.set_round_trip(Duration::from_millis(30));
        Ok(Self { cluster, source, target, proxy })
    }

    async fn start_task(&self) -> Result<()> {
        let task = TaskFile::new(TASK, SOURCE, &self.target, &["shop"]);
        self.cluster.start_task(&TaskFile { target_port: self.proxy.port(), ..task }).await
    }

    async fn query_target_number(&self, sql: &str) -> Result<u64> {
        self.target.conn().await?.query_first(sql).await?.context("no row")
    }

    async fn wait_for_row_count(&self, rows: u64) -> Result<()> {
        let has_rows = async || Ok(self.query_target_number("SELECT COUNT(*) FROM shop.t0").await? == rows);
        wait_until(TIMEOUT, "rows on the target", has_rows).await.with_context(|| self.cluster.log_tails())
    }

    async fn wait_replicating(&self) -> Result<()> {
        self.cluster.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await.map(drop)
    }

    /// Pauses the task, and inserts `rows` rows on the source, each in its own transaction.
    async fn create_backlog(&self, rows: u64) -> Result<()> {
        self.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
        self.source.run(&[&format!("FOR n IN 1..{rows} DO INSERT INTO shop.t0 VALUES (n, n); END FOR")]).await
    }

    async fn resume(&self) -> Result<()> {
        self.cluster.dmctl(&["resume-task", TASK]).await?.success().map(drop)
    }
}

/// The limits are more than twice the counts on an idle machine, because the round trips of concurrent
/// connections overlap less on a busy one.
#[tokio::test(flavor = "multi_thread")]
async fn the_round_trips_of_a_start_and_a_takeover_do_not_grow_with_the_table_count() -> Result<()> {
    let mut remote = RemoteTarget::start(150).await?;
    remote.start_task().await?;
    remote.wait_for_row_count(1).await?;
    let start = remote.proxy.round_trips();
    remote.wait_replicating().await?;
    let worker = remote.cluster.bound_worker(SOURCE).await?.context("the source has no worker")?;
    remote.cluster.kill9(&worker)?;
    let before = remote.proxy.round_trips();
    remote.source.run(&["INSERT INTO shop.t0 VALUES (1, 1)"]).await?;
    remote.wait_for_row_count(2).await?;
    let takeover = remote.proxy.round_trips() - before;
    println!("round trips until the first row: {start} after the start, {takeover} after the takeover");
    ensure!(start < 110 && takeover < 70, "the start took {start} round trips, the takeover {takeover}");
    let diff = compare_databases(&remote.source, &remote.target, &["shop"]).await?;
    ensure!(diff.is_equal() && diff.tables_compared == 150, "{diff}");
    Ok(())
}

/// With the usual batch size of 1000 transactions, the backlog would take at least 60 requests.
#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_uses_larger_batches_and_a_rejected_transaction_is_still_identified() -> Result<()> {
    let remote = RemoteTarget::start(1).await?;
    // Reduce the latency, because up to 1000 transactions will be sent one by one.
    remote.proxy.set_round_trip(Duration::from_millis(10));
    let mut task = TaskFile::new(TASK, SOURCE, &remote.target, &["shop"]);
    (task.target_port, task.instance) = (remote.proxy.port(), vec!["syncer-thread: 1".to_owned()]);
    remote.cluster.start_task(&task).await?;
    remote.wait_replicating().await?;
    remote.create_backlog(60_000).await?;
    // An idle lane sends whatever is queued at once. Block the lane, so that the batch size does not depend
    // on the worker's speed.
    let mut blocker = remote.target.conn().await?;
    blocker.query_drop("BEGIN; INSERT INTO shop.t0 VALUES (1, 0)").await?;
    remote.resume().await?;
    wait_until(TIMEOUT, "the backlog to be read", async || {
        let status = remote.cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
        Ok(status["sync"]["totalRows"] == "60000")
    })
    .await?;
    blocker.query_drop("ROLLBACK").await?;
    remote.wait_for_row_count(60_001).await?;
    let requests = remote
        .query_target_number(&format!("SELECT SUM(seq) FROM dm_meta.{TASK}_lane WHERE lane >= 0"))
        .await?;
    ensure!(requests < 30, "{requests} requests");

    remote.source.run(&["TRUNCATE shop.t0"]).await?;
    remote.wait_for_row_count(0).await?;
    remote.create_backlog(20_000).await?;
    remote.target.run(&["INSERT INTO shop.t0 VALUES (10020, 0)"]).await?;
    remote.resume().await?;
    let stopped = wait_until_value(TIMEOUT, "the task to stop", async || {
        Ok(remote.cluster.subtask(TASK, SOURCE).await?.filter(|status| status["stage"] == "Paused"))
    });
    let error = stopped.await.with_context(|| remote.cluster.log_tails())?["result"]["errors"].to_string();
    ensure!(error.contains("'10020'") && error.contains("startLocation"), "{error}");
    // All transactions before the rejected one are applied, and none after it.
    ensure!(remote.query_target_number("SELECT COUNT(*) FROM shop.t0").await? == 10_020);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_names_the_rejected_table_in_a_batch_of_create_statements() -> Result<()> {
    let remote = RemoteTarget::start(3).await?;
    let key = "CONSTRAINT taken FOREIGN KEY (v) REFERENCES t0 (id)";
    remote.source.run(&[&format!("ALTER TABLE shop.t1 ADD {key}")]).await?;
    let taken = format!("CREATE TABLE shop.other (v INT, {key})");
    remote.target.run(&["CREATE DATABASE shop", "SET foreign_key_checks = 0", &taken]).await?;
    // Whether `start-task` already reports the error depends on timing.
    drop(remote.start_task().await);
    let error = format!("{:#}", remote.wait_replicating().await.err().context("the task has not stopped")?);
    ensure!(error.contains("create `shop`.`t1` on the target"), "{error}");
    Ok(())
}
