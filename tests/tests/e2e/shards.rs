//! Tests DDL on shards of several sources that are merged into one target table.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, Scratch, SourceFile, TaskFile, wait_until,
    wait_until_value,
};
use mysql_async::prelude::Queryable as _;
use serde_json::Value as Json;

pub(crate) const SOURCES: [&str; 2] = ["source-01", "source-02"];
pub(crate) const TASK: &str = "merged";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const ROUTES: &str = "routes:\n  merge:\n    schema-pattern: shop\n    table-pattern: \"t_*\"\n    target-schema: shop\n    \
                      target-table: t";

/// Two sources, a target, and a cluster whose workers can be held at failpoints.
pub(crate) struct ShardCluster {
    pub cluster: Cluster,
    pub sources: Vec<Database>,
    pub target: Database,
    failpoint_dir: Scratch,
}

impl ShardCluster {
    /// Creates `shards` tables with two rows each on both sources, and starts a task that merges them in the
    /// shard mode `mode`.
    pub(crate) async fn start(mode: &str, shards: usize, workers: usize) -> Result<Self> {
        let start = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
        let (one, two, target) = tokio::try_join!(start(), start(), start())?;
        let sources = vec![one, two];
        for (n, source) in sources.iter().enumerate() {
            source.run(&["CREATE DATABASE shop"]).await?;
            for shard in 1..=shards {
                let id = (n * shards + shard) * 1_000_000;
                source
                    .run(&[
                        &format!("CREATE TABLE shop.t_{shard} (id BIGINT PRIMARY KEY, v INT)"),
                        &format!("INSERT INTO shop.t_{shard} VALUES ({id}, 1), ({}, 2)", id + 1),
                    ])
                    .await?;
            }
        }
        Self::start_with((sources, target), workers, |task| {
            task.extra = vec![format!("shard-mode: {mode}"), ROUTES.to_owned()]
        })
        .await
    }

    /// Starts a cluster and a merge task, adjusted by `configure`, and waits until both sources are
    /// replicating.
    pub(crate) async fn start_with(
        (sources, target): (Vec<Database>, Database),
        workers: usize,
        configure: impl FnOnce(&mut TaskFile),
    ) -> Result<Self> {
        let failpoint_dir = Scratch::new("holds")?;
        let env = vec![("RAFT_DM_HOLD_DIR".to_owned(), failpoint_dir.path().display().to_string())];
        let cluster =
            Cluster::start_with(ClusterOptions { masters: 3, workers, env, ..ClusterOptions::default() })
                .await?;
        for (id, source) in SOURCES.iter().zip(&sources) {
            cluster.create_source(&SourceFile::new(id, source)).await?;
        }
        let mut task = TaskFile::new(TASK, SOURCES[0], &target, &["shop"]);
        task.sources = SOURCES.map(str::to_owned).to_vec();
        task.instance.push("route-rules: [merge]".to_owned());
        configure(&mut task);
        cluster.start_task(&task).await?;
        for source in SOURCES {
            cluster.wait_subtask(TIMEOUT, (TASK, source), ("Running", "Sync")).await?;
        }
        Ok(Self { cluster, sources, target, failpoint_dir })
    }

    /// Runs `scenario`, and attaches the cluster's logs if it fails.
    pub(crate) async fn run(mut self, scenario: impl AsyncFnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let outcome = scenario(&mut self).await;
        self.cluster.attach_logs(outcome)
    }

    /// Makes every worker block when it reaches `failpoint`.
    pub(crate) fn arm_failpoint(&self, failpoint: &str) -> Result<()> {
        for worker in self.cluster.names(false) {
            let dir = self.failpoint_dir.path().join(worker);
            std::fs::create_dir_all(&dir)?;
            std::fs::write(dir.join(failpoint), "")?;
        }
        Ok(())
    }

    /// Waits until a worker is blocked at `failpoint`, and returns its name.
    pub(crate) async fn wait_for_held_worker(&self, failpoint: &str) -> Result<String> {
        let held = |worker: &String| {
            self.failpoint_dir.path().join(worker).join(format!("{failpoint}.held")).exists()
        };
        wait_until_value(TIMEOUT, failpoint, || async {
            Ok(self.cluster.names(false).into_iter().find(held))
        })
        .await
    }

    /// Waits until a worker is blocked at `failpoint`, kills it, disarms the failpoint and restarts the
    /// worker.
    pub(crate) async fn kill_held_worker(&mut self, failpoint: &str) -> Result<()> {
        let dead = self.wait_for_held_worker(failpoint).await?;
        self.cluster.kill9(&dead)?;
        self.release_failpoint(failpoint);
        self.cluster.restart(&dead)
    }

    /// Disarms `failpoint`, and releases the workers that are blocked at it.
    pub(crate) fn release_failpoint(&self, failpoint: &str) {
        for worker in self.cluster.names(false) {
            let dir = self.failpoint_dir.path().join(worker);
            let _ = std::fs::remove_file(dir.join(failpoint));
            let _ = std::fs::remove_file(dir.join(format!("{failpoint}.held")));
        }
    }

    /// Returns the message and the locks that `dmctl shard-ddl-lock` prints.
    async fn locks(&self) -> Result<(String, Vec<Json>)> {
        let response = self.cluster.dmctl(&["shard-ddl-lock", TASK]).await?.success()?;
        let locks = response["locks"].as_array().cloned().unwrap_or_default();
        Ok((response["msg"].as_str().unwrap_or_default().to_owned(), locks))
    }

    /// Waits until `predicate` accepts a shard DDL lock and the message of `dmctl shard-ddl-lock`, and
    /// returns both.
    pub(crate) async fn wait_for_lock(
        &self,
        description: &str,
        predicate: impl Fn(&Json, &str) -> bool,
    ) -> Result<(Json, String)> {
        wait_until_value(TIMEOUT, description, async || {
            let (msg, locks) = self.locks().await?;
            Ok(locks.into_iter().find(|lock| predicate(lock, &msg)).map(|lock| (lock, msg)))
        })
        .await
    }

    /// Waits until the merged table equals the union of the shards in `columns`, and no shard DDL lock is
    /// left.
    pub(crate) async fn wait_equal(&self, shards: usize, columns: &str) -> Result<()> {
        wait_until(TIMEOUT, "the merged table to equal its shards", async || {
            let mut wanted = Vec::new();
            for source in &self.sources {
                for shard in 1..=shards {
                    wanted.extend(source.rows(&format!("SELECT {columns} FROM shop.t_{shard}")).await?);
                }
            }
            wanted.sort();
            let found = self.target.rows(&format!("SELECT {columns} FROM shop.t")).await?;
            if wanted != found {
                let missing = wanted.iter().find(|row| !found.contains(row));
                let extra = found.iter().find(|row| !wanted.contains(row));
                bail!(
                    "{} rows instead of {}; missing {missing:?}, extra {extra:?}",
                    found.len(),
                    wanted.len()
                );
            }
            Ok(true)
        })
        .await?;
        wait_until(TIMEOUT, "no lock", async || {
            let (msg, locks) = self.locks().await?;
            ensure!(locks.is_empty() && msg == "no DDL lock exists", "{msg}: {locks:?}");
            Ok(true)
        })
        .await
    }
}

pub(crate) async fn run_on_all_sources(system: &ShardCluster, statements: &[&str]) -> Result<()> {
    for source in &system.sources {
        source.run(statements).await?;
    }
    Ok(())
}

async fn independent_ddl_scenario(system: &mut ShardCluster) -> Result<()> {
    let [one, two] = system.sources.as_slice() else { bail!("two sources") };
    one.run(&["ALTER TABLE shop.t_1 ADD COLUMN a INT NOT NULL, ADD COLUMN b VARCHAR(9) DEFAULT 'x', ADD INDEX a (a)"])
        .await?;
    one.run(&["UPDATE shop.t_1 SET a = 5", "INSERT INTO shop.t_1 VALUES (11, 1, 2, 'y')"]).await?;
    // Shards without the new columns keep replicating.
    run_on_all_sources(
        system,
        &["UPDATE shop.t_2 SET v = v + 10", "INSERT INTO shop.t_2 VALUES (@@server_id, 4)"],
    )
    .await?;
    let (lock, _) = system
        .wait_for_lock("the lock", |lock, _| lock["synced"].as_array().is_some_and(|s| s.len() == 1))
        .await?;
    ensure!(lock["ID"] == "merged-`shop`.`t`" && lock["mode"] == "optimistic", "{lock}");
    ensure!(
        lock["owner"] == "source-01-`shop`.`t_1`" && lock["unsynced"].as_array().map(Vec::len) == Some(3),
        "{lock}"
    );
    let ddl = lock["DDLs"][0].as_str().unwrap_or_default();
    ensure!(ddl.starts_with("ALTER TABLE `shop`.`t` ADD COLUMN `a` INT"), "{lock}");
    // The other shards make the same changes in another order, and with different statements.
    for (source, shard) in [(two, 2), (two, 1), (one, 2)] {
        source.run(&[&format!("ALTER TABLE shop.t_{shard} ADD COLUMN b VARCHAR(9) DEFAULT 'x'")]).await?;
        source.run(&[&format!("UPDATE shop.t_{shard} SET b = v WHERE v > 1")]).await?;
        source
            .run(&[&format!("ALTER TABLE shop.t_{shard} ADD INDEX a (a), ADD COLUMN a INT NOT NULL FIRST")])
            .await?;
        source.run(&[&format!("UPDATE shop.t_{shard} SET a = v, v = 0")]).await?;
    }
    system.wait_equal(2, "id, v, a, b").await?;

    // Add a shard, drop a column, widen a type and truncate a shard.
    let create =
        "CREATE TABLE shop.t_3 (id BIGINT PRIMARY KEY, v INT, a INT NOT NULL, b VARCHAR(9), INDEX a (a))";
    one.run(&[create, "INSERT INTO shop.t_3 (id, a) VALUES (77, 7)"]).await?;
    one.run(&["ALTER TABLE shop.t_1 DROP COLUMN b, MODIFY v BIGINT", "UPDATE shop.t_1 SET v = 5000000000"])
        .await?;
    two.run(&["UPDATE shop.t_1 SET b = 'still'"]).await?;
    let matching_rows =
        || system.target.rows("SELECT id FROM shop.t WHERE b = 'still' OR v = 5000000000 OR id = 77");
    wait_until(TIMEOUT, "rows of both kinds", async || Ok(matching_rows().await?.len() >= 6)).await?;
    one.run(&["ALTER TABLE shop.t_3 DROP COLUMN b, MODIFY v BIGINT"]).await?;
    one.run(&["ALTER TABLE shop.t_2 DROP COLUMN b, MODIFY v BIGINT"]).await?;
    run_on_all_sources(system, &["INSERT INTO shop.t_2 (id, v, a) VALUES (@@server_id + 5000, 1, 1)"])
        .await?;
    for shard in [1, 2] {
        two.run(&[&format!("ALTER TABLE shop.t_{shard} DROP COLUMN b, MODIFY v BIGINT")]).await?;
    }
    wait_until(TIMEOUT, "the column to be dropped with the last shard", async || {
        Ok(system.target.rows("SHOW COLUMNS FROM shop.t LIKE 'b'").await?.is_empty())
    })
    .await?;
    one.run(&[
        "TRUNCATE TABLE shop.t_3",
        "DROP TABLE shop.t_3",
        "INSERT INTO shop.t_1 (id, a) VALUES (78, 8)",
    ])
    .await?;
    system.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 78").await?;
    ensure!(
        system.target.rows("SELECT a FROM shop.t WHERE id = 77").await?.len() == 1,
        "the rows of a dropped shard must be kept, as in DM"
    );
    system.target.run(&["DELETE FROM shop.t WHERE id = 77"]).await?;
    system.wait_equal(2, "id, v, a").await
}

#[tokio::test]
async fn incompatible_ddl_waits_for_all_shards_or_for_the_operator() -> Result<()> {
    ShardCluster::start("pessimistic", 1, 1).await?.run(incompatible_ddl_scenario).await
}

async fn incompatible_ddl_scenario(system: &mut ShardCluster) -> Result<()> {
    let [one, _] = system.sources.as_slice() else { bail!("two sources") };
    let rename = "ALTER TABLE shop.t_1 CHANGE v w INT";
    one.run(&[rename, "UPDATE shop.t_1 SET w = w + 1"]).await?;
    let (lock, msg) = system.wait_for_lock("the wait", |_, msg| msg.contains("is waiting")).await?;
    ensure!(lock["owner"] == SOURCES[0] && lock["unsynced"] == serde_json::json!([SOURCES[1]]), "{lock}");
    ensure!(msg.contains("`shop`.`t_1` of source source-02 has not reached this change yet"), "{msg}");
    ensure!(msg.contains("dmctl shard-ddl-lock unlock 'merged-`shop`.`t`'"), "{msg}");
    let status = system.cluster.subtask(TASK, SOURCES[0]).await?.context("no subtask")?;
    ensure!(status["unresolvedDDLLockID"] == lock["ID"] && status["stage"] == "Running", "{status}");
    ensure!(status["sync"]["blockingDDLs"] == lock["DDLs"], "{status}");
    let leader = system.cluster.leader().await?;
    let metrics = async |of: &str, wanted: &[(&str, &str, f64)]| -> Result<()> {
        for (name, label, value) in wanted {
            let found = system.cluster.member(of)?.metric(name, label).await?;
            ensure!(found == *value, "{name}{{{label}}} is {found}");
        }
        Ok(())
    };
    metrics(&leader, &[("dm_master_ddl_state_number", "type=\"Un-synced\"", 1.0)]).await?;
    let rows_of_one = ("dumpling_dump_finished_rows", "source-01", 2.0);
    let waits = |source, waits| ("dm_syncer_shard_lock_resolving", source, waits);
    metrics("w1", &[waits(SOURCES[0], 1.0), waits(SOURCES[1], 0.0), rows_of_one]).await?;
    // The lock survives the loss of the leader and of the worker.
    system.cluster.kill9(&leader)?;
    system.wait_for_lock("the lock at the next leader", |lock, _| lock["owner"] == SOURCES[0]).await?;
    system.cluster.restart(&leader)?;
    system.cluster.kill9("w1")?;
    system.cluster.restart("w1")?;
    let [one, two] = system.sources.as_slice() else { bail!("two sources") };
    two.run(&["UPDATE shop.t_1 SET v = v + 5"]).await?;
    wait_until(TIMEOUT, "rows of the other shard", async || {
        Ok(system.target.rows("SELECT v FROM shop.t WHERE v > 5").await?.len() == 2)
    })
    .await?;
    two.run(&[rename, "UPDATE shop.t_1 SET w = w + 1"]).await?;
    system.wait_equal(1, "id, w").await?;
    for name in ["dm_syncer_txn_duration_time_count", "dm_syncer_query_duration_time_count"] {
        wait_until(TIMEOUT, name, async || Ok(system.cluster.member("w1")?.metric(name, TASK).await? > 0.0))
            .await?;
    }
    let leader = system.cluster.leader().await?;
    ensure!(system.cluster.member(&leader)?.metric("dm_master_ddl_state_number", TASK).await? == 0.0);

    // Equal defaults that are spelled differently do not conflict.
    let mut defaults =
        [("+02:00", "2020-01-01 02:00:00", "0"), ("-01:00", "2019-12-31 23:00:00", "b'0'")].iter();
    for source in [one, two] {
        let (zone, time, bit) = defaults.next().context("one for each")?;
        let add = format!(
            "ALTER TABLE shop.t_1 ADD COLUMN s TIMESTAMP NOT NULL DEFAULT '{time}', ADD COLUMN f BIT(1) NOT NULL DEFAULT {bit}"
        );
        source.run(&[&format!("SET time_zone = '{zone}'"), &add]).await?;
    }
    system.wait_equal(1, "id, w, s, f").await?;

    // Different defaults conflict, and only the operator can resolve that.
    one.run(&["ALTER TABLE shop.t_1 ADD COLUMN d INT DEFAULT 1"]).await?;
    wait_until(TIMEOUT, "the column", async || {
        Ok(!system.target.rows("SHOW COLUMNS FROM shop.t LIKE 'd'").await?.is_empty())
    })
    .await?;
    two.run(&["ALTER TABLE shop.t_1 ADD COLUMN d INT DEFAULT 2", "UPDATE shop.t_1 SET w = w + 1"]).await?;
    let (lock, _) =
        system.wait_for_lock("the conflict", |_, msg| msg.contains("has a different default")).await?;
    let id = lock["ID"].as_str().context("the lock has no ID")?;
    ensure!(system.cluster.dmctl(&["shard-ddl-lock", "-s", "other"]).await?.json()?["locks"][0].is_null());
    let nobody = system.cluster.dmctl(&["shard-ddl-lock", "unlock", id, "-s", SOURCES[0]]).await?.json()?;
    ensure!(
        nobody["result"] == false && nobody["msg"].as_str().is_some_and(|m| m.contains("code=51072")),
        "{nobody}"
    );
    system.cluster.dmctl(&["unlock-ddl-lock", id, "-s", SOURCES[1], "--action", "skip"]).await?.success()?;
    // The shard's rows are matched by the other columns, and get the source's value when they are updated.
    system.wait_equal(1, "id, w, d").await?;
    wait_until(TIMEOUT, "the merged table to need a diff", async || {
        let status = system.cluster.subtask(TASK, SOURCES[1]).await?.unwrap_or_default();
        let table = &status["verification"]["tables"][0];
        ensure!(table["table"] == "shop.t" && table["state"] == "outdated", "{status}");
        Ok(table["reason"].to_string().contains("was skipped"))
    })
    .await?;

    // An operator who knows that the other shards will follow can execute the DDL early.
    let [one, two] = system.sources.as_slice() else { bail!("two sources") };
    let rename = "ALTER TABLE shop.t_1 CHANGE w x INT COMMENT 'mysql://u:hunter2@h'";
    one.run(&[rename, "UPDATE shop.t_1 SET x = x + 1"]).await?;
    let (lock, msg) = system
        .wait_for_lock("the next wait", |_, msg| msg.contains("has not reached this change yet"))
        .await?;
    // A viewer can list the locks, so the password in the statement is masked.
    let output = format!("{msg} {lock}");
    ensure!(output.contains("mysql://u:******@h") && !output.contains("hunter2"), "{output}");
    let id = lock["ID"].as_str().context("the lock has no ID")?;
    let args = ["shard-ddl-lock", "unlock", id, "-s", SOURCES[0], "--action", "exec"];
    system.cluster.dmctl(&args).await?.success()?;
    // The lock is resolved, although the other shard has not reached the DDL.
    let (msg, locks) = system.locks().await?;
    ensure!(locks.is_empty(), "{msg}: {locks:?}");
    wait_until(TIMEOUT, "the new name", async || {
        Ok(!system.target.rows("SHOW COLUMNS FROM shop.t LIKE 'x'").await?.is_empty())
    })
    .await?;
    two.run(&[rename, "UPDATE shop.t_1 SET x = x + 1"]).await?;
    system.wait_equal(1, "id, x, d").await
}

#[tokio::test]
async fn a_worker_killed_at_any_step_of_a_shards_ddl_neither_loses_nor_repeats_it() -> Result<()> {
    ShardCluster::start("pessimistic", 2, 2).await?.run(kill_at_each_step_scenario).await
}

async fn kill_at_each_step_scenario(system: &mut ShardCluster) -> Result<()> {
    let steps = [
        "before_intent",
        "after_intent",
        "before_ddl",
        "after_statement",
        "after_done",
        "before_skip",
        "after_skip",
    ];
    for (n, step) in steps.iter().enumerate() {
        system.arm_failpoint(step)?;
        for shard in [1, 2] {
            let add = format!("ALTER TABLE shop.t_{shard} ADD COLUMN c{n} INT NOT NULL DEFAULT {n}");
            let set = format!("UPDATE shop.t_{shard} SET c{n} = c{n} + v, v = v + 1");
            run_on_all_sources(system, &[&add, &set]).await?;
        }
        system.kill_held_worker(step).await.with_context(|| (*step).to_owned())?;
        system
            .wait_equal(2, &(0..=n).fold("id, v".to_owned(), |columns, n| format!("{columns}, c{n}")))
            .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_skip_that_is_set_while_a_shard_waits_is_applied() -> Result<()> {
    let scenario = async |system: &mut ShardCluster| {
        let [one, two] = system.sources.as_slice() else { bail!("two sources") };
        let rename = "ALTER TABLE shop.t_1 CHANGE v w INT";
        one.run(&[rename]).await?;
        let end: Option<(String, u64, String, String)> =
            one.conn().await?.query_first("SHOW MASTER STATUS").await?;
        let position = end.map(|(file, pos, ..)| format!("{file}:{pos}")).context("no binlog")?;
        one.run(&["INSERT INTO shop.t_1 VALUES (1, 1)", "INSERT INTO shop.t_1 VALUES (2, 2)"]).await?;
        system.wait_for_lock("the wait", |_, msg| msg.contains("is waiting")).await?;
        system
            .cluster
            .dmctl(&["binlog", "skip", TASK, "-s", SOURCES[0], "-b", &position])
            .await?
            .success()?;
        two.run(&[rename]).await?;
        // The tables become equal only if the target has skipped the first INSERT.
        one.run(&["SET sql_log_bin = 0", "DELETE FROM shop.t_1 WHERE id = 1"]).await?;
        system.wait_equal(1, "id, w").await
    };
    ShardCluster::start("pessimistic", 1, 1).await?.run(scenario).await
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn optimistic_shards_apply_their_ddl_independently() -> Result<()> {
        ShardCluster::start("optimistic", 2, 2).await?.run(independent_ddl_scenario).await
    }
}
