//! Tests which tables the status reports as verified, outdated or different.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, Database, DatabaseOptions, Flavor, SourceFile, TaskFile, wait_until, wait_until_value,
};
use mysql_async::prelude::Queryable as _;
use serde_json::Value as Json;

const SOURCE: &str = "source-01";
const TASK: &str = "checked";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A task that migrates the tables `a`, `b` and `c` of the database `shop`.
struct Fixture {
    cluster: Cluster,
    source: Database,
    target: Database,
}

impl Fixture {
    async fn start(configure: impl FnOnce(&mut TaskFile)) -> Result<Self> {
        let (source, target, cluster) = tokio::try_join!(
            Database::start(Flavor::MariaDb, DatabaseOptions::default()),
            Database::start_target(Flavor::MySql, DatabaseOptions::default()),
            Cluster::start(1, 2),
        )?;
        source.run(&["CREATE DATABASE shop"]).await?;
        for name in ["a", "b", "c"] {
            source
                .run(&[&format!("CREATE TABLE shop.{name} (id INT PRIMARY KEY, v INT) SELECT 1 id, 1 v")])
                .await?;
        }
        cluster.create_source(&SourceFile::new(SOURCE, &source)).await?;
        let mut task = TaskFile::new(TASK, SOURCE, &target, &["shop"]);
        configure(&mut task);
        cluster.start_task(&task).await?;
        let fixture = Self { cluster, source, target };
        let status = fixture.wait_for_states("a never-verified, b never-verified, c never-verified").await?;
        ensure!(!status["findings"].to_string().contains("5111"), "{status}");
        Ok(fixture)
    }

    async fn wait_for_status(&self, what: &str, is_expected: impl Fn(&Json) -> bool) -> Result<Json> {
        let status = wait_until_value(TIMEOUT, what, async || {
            let status = self.cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
            ensure!(is_expected(&status), "{status}");
            Ok(Some(status))
        });
        self.cluster.attach_logs(status.await)
    }

    /// Waits until the tables that are not verified are exactly `expected`, and returns the subtask's status.
    async fn wait_for_states(&self, expected: &str) -> Result<Json> {
        self.wait_for_status(expected, |status| {
            let Some(tables) = status["verification"]["tables"].as_array() else { return false };
            let mut states: Vec<_> =
                tables.iter().map(|t| format!("{} {}", t["table"], t["state"])).collect();
            states.sort();
            states.join(", ").replace('"', "").replace("shop.", "") == expected
        })
        .await
    }

    async fn wait_synced(&self) -> Result<Json> {
        self.wait_for_status("synced", |status| status["sync"]["synced"] == true).await
    }

    /// Waits until an error has stopped the task, and runs a command for the task.
    async fn after_error(&self, command: &[&str]) -> Result<()> {
        self.wait_for_status("an error", |status| status["stage"] == "Paused").await?;
        self.cluster.dmctl(command).await?.success().map(drop)
    }

    async fn diff(&self, flags: &[&str], code: i32) -> Result<()> {
        let output = self.cluster.dmctl(&[&["diff", TASK], flags].concat()).await?;
        ensure!(output.code == code, "{output:?}\n{}", self.cluster.log_tails());
        Ok(())
    }

    /// Runs the repair that the finding with `code` advises.
    async fn repair_as_advised(&self, status: &Json, code: i32) -> Result<()> {
        let finding = status["findings"].as_array().into_iter().flatten().find(|f| f["ErrCode"] == code);
        let advice = finding.and_then(|f| f["Workaround"].as_str()).with_context(|| status.to_string())?;
        let command = advice.split('`').find(|part| part.ends_with("--repair")).context("no repair")?;
        let words = shlex::split(&format!("{command} --yes")).context("invalid quoting")?;
        let output = self.cluster.dmctl(&words[1..]).await?;
        ensure!(output.code == 0, "{command}: {output:?}");
        Ok(())
    }

    /// Kills the source's worker, and waits until the other worker has the source.
    async fn fail_over(&mut self) -> Result<()> {
        let worker = self.cluster.bound_worker(SOURCE).await?.context("the source has no worker")?;
        self.cluster.kill9(&worker)?;
        let has_moved =
            async || Ok(self.cluster.bound_worker(SOURCE).await?.is_some_and(|next| next != worker));
        wait_until(TIMEOUT, "the failover", has_moved).await
    }

    async fn stored_serial(&self) -> Result<Option<u64>> {
        let sql = format!("SELECT serial FROM dm_meta.{TASK}_verification WHERE table_name = ''");
        Ok(self.target.conn().await?.query_first(sql).await?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn risks_follow_their_tables_and_survive_the_failover_of_a_paused_task() -> Result<()> {
    let mut f = Fixture::start(|task| {
        task.instance.push("filter-rules: [f]".to_owned());
        task.extra.push(
            "filters: {f: {schema-pattern: shop, table-pattern: c, events: [insert], action: Ignore}}"
                .to_owned(),
        );
    })
    .await?;
    f.source
        .run(&[
            "ALTER TABLE shop.a MODIFY v BIGINT, ADD w INT, ADD KEY (v)",
            "TRUNCATE shop.c",
            "INSERT INTO shop.c VALUES (2, 2)",
            "DELETE FROM shop.c",
        ])
        .await?;
    f.wait_synced().await?;
    ensure!(f.stored_serial().await.is_err(), "harmless changes have created the meta table");

    f.target.run(&["DELETE FROM shop.a"]).await?;
    f.source.run(&["UPDATE shop.a SET v = 2", "ALTER TABLE shop.b MODIFY v CHAR(9)"]).await?;
    let status = f.wait_for_states("a outdated, b outdated, c never-verified").await?.to_string();
    for text in
        ["matched no row", "values of column `v`", "`dmctl diff checked --tables shop.a,shop.b --repair`"]
    {
        ensure!(status.contains(text), "{text}: {status}");
    }
    let worker = f.cluster.bound_worker(SOURCE).await?.context("the source has no worker")?;
    let log = f.cluster.member(&worker)?.log_text()?;
    ensure!(
        log.lines().any(|line| line.contains("`shop`.`a`") && line.contains("diff checked --repair")),
        "{log}"
    );

    f.source
        .run(&["RENAME TABLE shop.a TO shop.d", "DROP TABLE shop.b", "CREATE TABLE shop.b LIKE shop.c"])
        .await?;
    f.wait_synced().await?;
    f.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
    f.fail_over().await?;
    f.wait_for_states("b never-verified, c never-verified, d outdated").await?;

    let serial = f.stored_serial().await?;
    f.source.run(&["TRUNCATE shop.b"]).await?;
    f.cluster.dmctl(&["resume-task", TASK]).await?.success()?;
    f.wait_synced().await?;
    ensure!(f.stored_serial().await? > serial, "TRUNCATE has not advanced the serial");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn risks_of_binlog_operators_cover_cascades_and_unknown_tables() -> Result<()> {
    let f = Fixture::start(|_| {}).await?;
    f.target.run(&["INSERT INTO shop.a VALUES (2, 0)"]).await?;
    f.source.run(&[
        "CREATE TABLE shop.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES a (id) ON DELETE CASCADE)",
        "INSERT INTO shop.a VALUES (2, 2)",
    ]).await?;
    f.after_error(&["binlog", "skip", TASK]).await?;
    f.wait_for_states("a outdated, b never-verified, c never-verified, child outdated").await?;

    f.target.run(&["ALTER TABLE shop.b ADD w TEXT"]).await?;
    f.source.run(&["ALTER TABLE shop.b ADD w INT"]).await?;
    f.after_error(&["binlog", "replace", TASK, "ALTER TABLE shop.b ADD KEY (v)"]).await?;
    f.wait_for_states("a outdated, b outdated, c never-verified, child outdated").await?;

    f.source.run(&["SET binlog_format = STATEMENT", "UPDATE shop.a SET v = 5"]).await?;
    f.after_error(&["binlog", "skip", TASK]).await?;
    f.wait_for_states("a outdated, b outdated, c outdated, child outdated").await?;
    f.wait_synced().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_full_task_keeps_its_results_on_another_worker() -> Result<()> {
    let mut f = Fixture::start(|task| "full".clone_into(&mut task.mode)).await?;
    f.target.run(&["UPDATE shop.b SET v = 9"]).await?;
    f.diff(&["--tables", "shop.a,shop.b"], 1).await?;
    f.fail_over().await?;
    f.wait_for_states("b different, c never-verified").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_equal_diff_of_all_tables_lifts_the_record_of_damage() -> Result<()> {
    let mut f = Fixture::start(|_| {}).await?;
    f.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
    // This is the row that every release stores after a trigger may have changed rows.
    let damage = format!(
        "INSERT INTO dm_meta.{TASK}_checkpoint (source_id, stream, generation, executed, source_identity, \
         position_proof, table_schemas, windows) VALUES ('{SOURCE}', 1003, 0, '', '', '', \
         '{{\"code\": 51102, \"message\": \"a trigger\"}}', '')"
    );
    f.target.run(&[&damage, "UPDATE shop.c SET v = 9"]).await?;
    f.cluster.dmctl(&["resume-task", TASK]).await?.success()?;
    f.wait_for_states("a outdated, b outdated, c outdated").await?;
    f.diff(&[], 1).await?;
    let status = f.wait_for_states("c different").await?;
    ensure!(status["sync"]["synced"] == false, "{status}");
    f.repair_as_advised(&status, 51102).await?;
    f.wait_synced().await?;
    f.fail_over().await?;
    f.wait_synced().await?;
    f.wait_for_states("").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_a_filter_or_a_merge_keeps_are_marked_and_survive_a_repair() -> Result<()> {
    const RULES: &str = "
shard-mode: optimistic
filters: {f: {schema-pattern: shop, table-pattern: a, events: [truncate table], action: Ignore}}
routes: {r: {schema-pattern: shop, table-pattern: 'b*', target-schema: shop, target-table: b}}";
    let f = Fixture::start(|task| {
        task.instance.extend(["filter-rules: [f]", "route-rules: [r]"].map(str::to_owned));
        task.extra.push(RULES.to_owned());
    })
    .await?;
    let query = async |sql: &str| anyhow::Ok(f.target.conn().await?.query::<String, _>(sql).await?);
    let marked = format!(
        "SELECT table_name FROM dm_meta.{TASK}_verification WHERE record LIKE '%kept_rows%' ORDER BY 1"
    );
    f.source
        .run(&["CREATE TABLE shop.b2 (id INT PRIMARY KEY, v INT)", "INSERT INTO shop.b2 VALUES (2, 2)"])
        .await?;
    f.wait_synced().await?;
    f.source.run(&["TRUNCATE shop.a", "DROP TABLE shop.b2", "TRUNCATE shop.c"]).await?;
    f.wait_synced().await?;
    assert_eq!(query(&marked).await?, ["a", "b"]);
    f.diff(&["--repair", "--yes"], 2).await?;
    assert_eq!(
        query("SELECT id FROM shop.a UNION ALL SELECT id FROM shop.b ORDER BY 1").await?,
        ["1", "1", "2"]
    );
    // The DROP would be skipped while the table has the kept rows.
    f.target.run(&["DELETE FROM shop.a"]).await?;
    f.source.run(&["DROP TABLE shop.a"]).await?;
    wait_until(TIMEOUT, "the mark to be removed", async || Ok(query(&marked).await? == ["b"])).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_injected_statement_outdates_its_table() -> Result<()> {
    let f = Fixture::start(|_| {}).await?;
    f.diff(&[], 0).await?;
    f.target.run(&["ALTER TABLE shop.b ADD w TEXT"]).await?;
    f.source.run(&["ALTER TABLE shop.b ADD w INT"]).await?;
    f.after_error(&["binlog", "inject", TASK, "ALTER TABLE shop.b DROP w"]).await?;
    f.wait_synced().await?;
    f.wait_for_states("b outdated").await?;
    f.diff(&[], 0).await?;
    f.wait_for_states("").await.map(drop)
}

/// Without durable commits, a power failure can roll back a transaction that the task has already applied.
#[tokio::test(flavor = "multi_thread")]
async fn a_crash_of_the_source_outdates_all_tables_once() -> Result<()> {
    let mut f = Fixture::start(|_| {}).await?;
    f.diff(&[], 0).await?;
    f.wait_for_states("").await?;
    f.source.crash_while_logging(&["UPDATE shop.a SET v = 2"], |size| size).await?;
    let status = f.wait_for_states("a outdated, b outdated, c outdated").await?;
    f.wait_synced().await?;
    f.diff(&["--tables", "shop.a"], 1).await?;
    f.repair_as_advised(&status, 51113).await?;
    f.wait_for_states("").await?;
    f.fail_over().await?;
    f.source.run(&["UPDATE shop.a SET v = 3"]).await?;
    f.wait_synced().await?;
    f.wait_for_states("").await.map(drop)
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_advised_repair_clears_the_findings_of_a_skip() -> Result<()> {
        let mut f = Fixture::start(|_| {}).await?;
        f.diff(&[], 0).await?;
        f.wait_for_states("").await?;
        f.target.run(&["INSERT INTO shop.a VALUES (2, 0)"]).await?;
        f.source.run(&["BEGIN", "INSERT INTO shop.a VALUES (2, 2)", "DELETE FROM shop.b", "COMMIT"]).await?;
        f.after_error(&["binlog", "skip", TASK]).await?;
        f.wait_synced().await?;
        f.diff(&["--tables", "shop.a"], 1).await?;
        f.fail_over().await?;
        let status = f.wait_for_states("a different, b outdated").await?;
        f.repair_as_advised(&status, 51112).await?;
        f.wait_for_states("b outdated").await?;
        f.repair_as_advised(&status, 51113).await?;
        let status = f.wait_for_states("").await?;
        ensure!(!status["findings"].to_string().contains("5111"), "{status}");
        Ok(())
    }
}
