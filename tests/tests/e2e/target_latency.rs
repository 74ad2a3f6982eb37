//! Tests a target with a high network latency, where the number of sequential round trips determines the
//! speed.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, Proxy, SourceFile, TaskFile, compare_databases, wait_until,
    wait_until_value,
};
use mysql_async::{Conn, prelude::Queryable as _};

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

    async fn start_task_with_one_lane(&self) -> Result<()> {
        let mut task = TaskFile::new(TASK, SOURCE, &self.target, &["shop"]);
        (task.target_port, task.instance) = (self.proxy.port(), vec!["syncer-thread: 1".to_owned()]);
        self.cluster.start_task(&task).await?;
        self.wait_replicating().await
    }

    /// Blocks the insert of a row on the target until the returned connection is closed.
    async fn block_row(&self, id: u64) -> Result<Conn> {
        let mut blocker = self.target.conn().await?;
        blocker.query_drop(format!("BEGIN; INSERT INTO shop.t0 VALUES ({id}, 0)")).await?;
        Ok(blocker)
    }

    /// Inserts `rows` rows on the source, each in its own transaction, and blocks the lane until the task has read
    /// `total_read` rows since its start. Otherwise the size of the batches would depend on the worker's speed.
    async fn create_backlog(&self, rows: u64, total_read: u64) -> Result<()> {
        let blocker = self.block_row(1).await?;
        let inserts = format!("FOR n IN 1..{rows} DO INSERT INTO shop.t0 VALUES (n, n); END FOR");
        self.source.run(&[&inserts]).await?;
        wait_until(TIMEOUT, "the backlog to be read", async || {
            let status = self.cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
            let read: u64 = status["sync"]["totalRows"].as_str().context("no row count")?.parse()?;
            ensure!(read >= total_read, "{status}");
            Ok(true)
        })
        .await?;
        Ok(blocker.disconnect().await?)
    }

    /// Replicates one transaction of 20,000 rows, from which the task learns the target's speed, and empties the table.
    async fn warm_up(&self) -> Result<()> {
        let insert = "INSERT INTO shop.t0 SELECT seq, seq FROM shop.seq_1_to_20000";
        self.source.run(&["TRUNCATE shop.t0", insert]).await?;
        self.wait_for_row_count(20_000).await?;
        self.source.run(&["TRUNCATE shop.t0"]).await?;
        self.wait_for_row_count(0).await
    }

    async fn count_requests(&self) -> Result<u64> {
        self.query_target_number(&format!("SELECT SUM(seq) FROM dm_meta.{TASK}_lane WHERE lane >= 0")).await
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

/// On a slow target, a large first batch could be rolled back by every takeover, so that the task never advances.
#[tokio::test(flavor = "multi_thread")]
async fn batches_keep_the_usual_size_until_the_speed_of_the_target_is_known() -> Result<()> {
    let remote = RemoteTarget::start(1).await?;
    remote.start_task_with_one_lane().await?;
    let blocker = remote.block_row(3500).await?;
    remote.create_backlog(4000, 4000).await?;
    wait_until(TIMEOUT, "the batches before the blocked row to be committed", async || {
        Ok(remote.query_target_number("SELECT MAX(id) FROM shop.t0").await? >= 2500)
    })
    .await?;
    blocker.disconnect().await?;
    remote.wait_for_row_count(4001).await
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

/// Under steady writes, rows are always on their way to this target. The task is never idle, yet has little lag.
#[tokio::test(flavor = "multi_thread")]
async fn the_lag_does_not_exceed_the_age_of_an_applied_row() -> Result<()> {
    let remote = RemoteTarget::start(1).await?;
    remote.start_task_with_one_lane().await?;
    remote.proxy.set_round_trip(Duration::from_millis(200));
    let mut writer = remote.source.conn().await?;
    let writes = async {
        let mut pace = tokio::time::interval(Duration::from_millis(20));
        loop {
            pace.tick().await;
            writer
                .query_drop("INSERT INTO shop.t0 SELECT MAX(id) + 1, UNIX_TIMESTAMP() FROM shop.t0")
                .await?;
        }
    };
    let now = || remote.query_target_number("SELECT UNIX_TIMESTAMP()");
    let wait_for_row_after = async |time: u64| {
        wait_until_value(TIMEOUT, "a newer row on the target", async || {
            let newest = remote.query_target_number("SELECT MAX(v) FROM shop.t0").await?;
            Ok((newest > time).then_some(newest))
        })
        .await
    };
    let checks = async {
        for _ in 0..3 {
            // Every status request polls the end of the binlog. The lag must not grow with the time between two polls.
            let applied = wait_for_row_after(now().await? + 2).await?;
            // The lane's next batch shows that the worker has received the confirmation for that row.
            wait_for_row_after(applied).await?;
            let status = remote.cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
            let lag: u64 = status["sync"]["secondsBehindMaster"].as_str().context("no lag")?.parse()?;
            let age = now().await? - applied;
            ensure!(lag <= age, "the lag is {lag} s, but a row that is {age} s old has been applied");
        }
        Ok(())
    };
    tokio::select! {
        failure = writes => failure,
        outcome = checks => outcome,
    }
}

mod extended {
    use super::*;

    /// With the usual batch size of 1000 transactions, the backlog would take at least 12 requests.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_backlog_uses_larger_batches_and_a_rejected_transaction_is_still_identified() -> Result<()> {
        let remote = RemoteTarget::start(1).await?;
        // Reduce the latency, because up to 1000 transactions will be sent one by one.
        remote.proxy.set_round_trip(Duration::from_millis(10));
        remote.start_task_with_one_lane().await?;
        remote.warm_up().await?;
        let before = remote.count_requests().await?;
        remote.create_backlog(12_000, 32_000).await?;
        remote.wait_for_row_count(12_000).await?;
        let requests = remote.count_requests().await? - before;
        ensure!(requests < 6, "{requests} requests");

        remote.warm_up().await?;
        remote.target.run(&["INSERT INTO shop.t0 VALUES (8020, 0)"]).await?;
        remote.create_backlog(12_000, 64_000).await?;
        let stopped = wait_until_value(TIMEOUT, "the task to stop", async || {
            Ok(remote.cluster.subtask(TASK, SOURCE).await?.filter(|status| status["stage"] == "Paused"))
        });
        let error =
            stopped.await.with_context(|| remote.cluster.log_tails())?["result"]["errors"].to_string();
        ensure!(error.contains("'8020'") && error.contains("startLocation"), "{error}");
        // All transactions before the rejected one are applied, and none after it.
        ensure!(remote.query_target_number("SELECT COUNT(*) FROM shop.t0").await? == 8020);
        Ok(())
    }
}
