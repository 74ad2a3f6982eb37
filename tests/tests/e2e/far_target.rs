//! A target in another city: what counts is how many round trips come one after the other.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, Proxy, SourceFile, TaskFile, compare_databases, wait_until,
    wait_until_value,
};
use mysql_async::prelude::Queryable as _;

const SOURCE: &str = "source-01";
const TASK: &str = "far";
const LONG: Duration = Duration::from_secs(180);

struct Far {
    cluster: Cluster,
    source: Database,
    target: Database,
    way: Proxy,
}

impl Far {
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
        let way = Proxy::start(target.port()).await?;
        way.set_distance(Duration::from_millis(30));
        Ok(Self { cluster, source, target, way })
    }

    async fn start_task(&self) -> Result<()> {
        let task = TaskFile::new(TASK, SOURCE, &self.target, &["shop"]);
        self.cluster.start_task(&TaskFile { target_port: self.way.port(), ..task }).await
    }

    async fn number(&self, sql: &str) -> Result<u64> {
        self.target.conn().await?.query_first(sql).await?.context("no row")
    }

    async fn until_rows(&self, rows: u64) -> Result<()> {
        let there = async || Ok(self.number("SELECT COUNT(*) FROM shop.t0").await? == rows);
        wait_until(LONG, "rows at the target", there).await.with_context(|| self.cluster.last_words())
    }

    async fn until_sync(&self) -> Result<()> {
        self.cluster.wait_subtask(LONG, (TASK, SOURCE), ("Running", "Sync")).await.map(drop)
    }

    /// While the task is paused, each row in a transaction of its own.
    async fn backlog(&self, rows: u64) -> Result<()> {
        self.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
        self.source.run(&[&format!("FOR n IN 1..{rows} DO INSERT INTO shop.t0 VALUES (n, n); END FOR")]).await
    }

    async fn resume(&self) -> Result<()> {
        self.cluster.dmctl(&["resume-task", TASK]).await?.success().map(drop)
    }
}

/// The bounds are over twice what an idle machine counts: on a busy one, connections that work side by side fall out of step.
#[tokio::test(flavor = "multi_thread")]
async fn a_start_and_a_take_over_need_few_round_trips_however_many_tables_there_are() -> Result<()> {
    let mut far = Far::start(150).await?;
    far.start_task().await?;
    far.until_rows(1).await?;
    let start = far.way.round_trips();
    far.until_sync().await?;
    let worker = far.cluster.bound_worker(SOURCE).await?.context("a worker")?;
    far.cluster.kill9(&worker)?;
    let before = far.way.round_trips();
    far.source.run(&["INSERT INTO shop.t0 VALUES (1, 1)"]).await?;
    far.until_rows(2).await?;
    let take_over = far.way.round_trips() - before;
    println!("round trips: {start} to the first row, {take_over} to a successor's");
    ensure!(start < 110 && take_over < 70, "{start} round trips of the start, {take_over} of the take-over");
    let diff = compare_databases(&far.source, &far.target, &["shop"]).await?;
    ensure!(diff.is_equal() && diff.tables_compared == 150, "{diff}");
    Ok(())
}

/// With the usual batches of 1000 transactions it would be 60 packets at least.
#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_travels_in_larger_batches_and_a_refused_transaction_is_still_named() -> Result<()> {
    let far = Far::start(1).await?;
    // Up to a thousand transactions will travel one by one.
    far.way.set_distance(Duration::from_millis(10));
    let mut task = TaskFile::new(TASK, SOURCE, &far.target, &["shop"]);
    (task.target_port, task.instance) = (far.way.port(), vec!["syncer-thread: 1".to_owned()]);
    far.cluster.start_task(&task).await?;
    far.until_sync().await?;
    far.backlog(60_000).await?;
    // A lane that is idle gets what there is at once: it is kept busy, so that the worker's speed decides nothing.
    let mut in_the_way = far.target.conn().await?;
    in_the_way.query_drop("BEGIN; INSERT INTO shop.t0 VALUES (1, 0)").await?;
    far.resume().await?;
    wait_until(LONG, "the backlog to be read", async || {
        let status = far.cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
        Ok(status["sync"]["totalRows"] == "60000")
    })
    .await?;
    in_the_way.query_drop("ROLLBACK").await?;
    far.until_rows(60_001).await?;
    let packets = far.number(&format!("SELECT SUM(seq) FROM dm_meta.{TASK}_lane WHERE lane >= 0")).await?;
    ensure!(packets < 30, "{packets} packets");

    far.source.run(&["TRUNCATE shop.t0"]).await?;
    far.until_rows(0).await?;
    far.backlog(20_000).await?;
    far.target.run(&["INSERT INTO shop.t0 VALUES (10020, 0)"]).await?;
    far.resume().await?;
    let stopped = wait_until_value(LONG, "the task to stop", async || {
        Ok(far.cluster.subtask(TASK, SOURCE).await?.filter(|status| status["stage"] == "Paused"))
    });
    let error = stopped.await.with_context(|| far.cluster.last_words())?["result"]["errors"].to_string();
    ensure!(error.contains("'10020'") && error.contains("startLocation"), "{error}");
    // Alone, behind everything that came before it.
    ensure!(far.number("SELECT COUNT(*) FROM shop.t0").await? == 10_020);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn of_tables_that_are_created_together_the_one_that_is_refused_is_named() -> Result<()> {
    let far = Far::start(3).await?;
    let key = "CONSTRAINT taken FOREIGN KEY (v) REFERENCES t0 (id)";
    far.source.run(&[&format!("ALTER TABLE shop.t1 ADD {key}")]).await?;
    let taken = format!("CREATE TABLE shop.other (v INT, {key})");
    far.target.run(&["CREATE DATABASE shop", "SET foreign_key_checks = 0", &taken]).await?;
    // Whether it tells the error already depends on who is quicker.
    drop(far.start_task().await);
    let error = format!("{:#}", far.until_sync().await.err().context("the task has not stopped")?);
    ensure!(error.contains("create `shop`.`t1` at the target"), "{error}");
    Ok(())
}
