//! Tests special cases of shard merges, such as colliding keys, online schema changes and incremental tasks.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Database, DatabaseOptions, Flavor, wait_until};
use mysql_async::prelude::Queryable as _;

use crate::shards::{ROUTES, SOURCES, ShardCluster, TASK, TIMEOUT, run_on_all_sources};

/// Starts two sources and a target, and runs the statements `tables` on both sources.
async fn start_servers(flavor: Flavor, tables: &[&str]) -> Result<(Vec<Database>, Database)> {
    let start = || Database::start(flavor, DatabaseOptions::default());
    let (one, two, target) =
        tokio::try_join!(start(), start(), Database::start_target(flavor, DatabaseOptions::default()))?;
    for source in [&one, &two] {
        source.run(&["CREATE DATABASE shop"]).await?;
        source.run(tables).await?;
    }
    Ok((vec![one, two], target))
}

const ROUTES_WITH_EXTRACT: &str = "routes:\n  merge:\n    schema-pattern: shop\n    table-pattern: \"t_*\"\n    target-schema: shop\n    \
                        target-table: t\n    extract-table: {table-regexp: \"(t_.*)\", target-column: shard}\n    \
                        extract-source: {source-regexp: \"(.*)\", target-column: source}";

/// Every shard numbers its rows from 1, so two extra target columns identify the shard. The shards are
/// altered in turn, as gh-ost does it.
#[tokio::test]
async fn a_tool_alters_shards_with_the_same_keys() -> Result<()> {
    let tables = [
        "CREATE TABLE shop.t_1 (id BIGINT AUTO_INCREMENT PRIMARY KEY, v INT)",
        "CREATE TABLE shop.t_2 LIKE shop.t_1",
        "INSERT INTO shop.t_1 (v) VALUES (1), (2), (3)",
        "INSERT INTO shop.t_2 (v) VALUES (4), (5)",
    ];
    let (sources, target) = start_servers(Flavor::MySql, &tables).await?;
    target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id BIGINT NOT NULL, v INT, shard VARCHAR(20), source VARCHAR(20), PRIMARY KEY (source, shard, id))",
        ])
        .await?;
    let configure = |task: &mut dm_tests::TaskFile| {
        task.extra = vec!["is-sharding: true".to_owned(), ROUTES_WITH_EXTRACT.to_owned()];
    };
    ShardCluster::start_with((sources, target), 2, configure).await?.run(online_ddl_scenario).await
}

async fn online_ddl_scenario(system: &mut ShardCluster) -> Result<()> {
    for shard in ["t_1", "t_2"] {
        for source in &system.sources {
            source
                .run(&[
                    &format!("CREATE TABLE shop._{shard}_gho LIKE shop.{shard}"),
                    &format!("ALTER TABLE shop._{shard}_gho ADD COLUMN note VARCHAR(20) NOT NULL DEFAULT 'n', MODIFY v BIGINT"),
                    &format!("INSERT INTO shop._{shard}_gho (id, v) SELECT id, v FROM shop.{shard}"),
                    &format!("RENAME TABLE shop.{shard} TO shop._{shard}_del, shop._{shard}_gho TO shop.{shard}"),
                    &format!("UPDATE shop.{shard} SET note = CONCAT(note, v), v = v + 5000000000 WHERE id > 1"),
                    &format!("INSERT INTO shop.{shard} (v) VALUES (7)"),
                ])
                .await?;
        }
        // Also write to the shards that are not altered yet.
        run_on_all_sources(system, &["UPDATE shop.t_2 SET v = v + 1", "DELETE FROM shop.t_1 WHERE id = 1"])
            .await?;
    }
    system.wait_equal(2, "id, v, note").await?;
    ensure!(system.target.rows("SELECT DISTINCT source, shard FROM shop.t").await?.len() == 4);
    Ok(())
}

/// Without a load, only the sources' current definitions are known. One shard was altered before the task
/// started.
#[tokio::test]
async fn an_incremental_task_reads_shard_definitions_from_the_sources() -> Result<()> {
    let tables = [
        "CREATE TABLE shop.t_1 (id BIGINT PRIMARY KEY, v INT, old INT)",
        "CREATE TABLE shop.t_2 LIKE shop.t_1",
    ];
    let (sources, target) = start_servers(Flavor::MariaDb, &tables).await?;
    sources[1].run(&["ALTER TABLE shop.t_2 DROP COLUMN old", "RESET MASTER"]).await?;
    sources[0].run(&["RESET MASTER"]).await?;
    target
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id BIGINT PRIMARY KEY, v INT, old INT)"])
        .await?;
    let name = sources[0].rows("SHOW BINARY LOGS").await?.remove(0);
    let name = name.split('\'').nth(1).unwrap_or_default().to_owned();
    let configure = move |task: &mut dm_tests::TaskFile| {
        task.mode = "incremental".to_owned();
        task.instance.push(format!("meta: {{binlog-name: {name}, binlog-pos: 4}}"));
        task.extra = vec!["shard-mode: optimistic".to_owned(), ROUTES.to_owned()];
    };
    ShardCluster::start_with((sources, target), 1, configure).await?.run(incremental_task_scenario).await
}

async fn incremental_task_scenario(system: &mut ShardCluster) -> Result<()> {
    let shards = || {
        let sources = system.sources.iter().enumerate();
        sources.flat_map(|(n, source)| [(source, n * 10 + 1, 1), (source, n * 10 + 2, 2)])
    };
    for (source, id, shard) in shards() {
        source.run(&[&format!("INSERT INTO shop.t_{shard} (id, v) VALUES ({id}, 1)")]).await?;
    }
    // Once the rows arrive, the definitions have been read.
    wait_until(TIMEOUT, "the first rows", async || {
        Ok(system.target.rows("SELECT id FROM shop.t").await?.len() == 4)
    })
    .await?;
    for (source, id, shard) in shards() {
        let add = format!("ALTER TABLE shop.t_{shard} ADD COLUMN new INT DEFAULT 3");
        source.run(&[&add, &format!("UPDATE shop.t_{shard} SET new = {id}")]).await?;
    }
    system.sources[0]
        .run(&["ALTER TABLE shop.t_1 DROP COLUMN old", "ALTER TABLE shop.t_2 DROP COLUMN old"])
        .await?;
    let old_column = || system.target.rows("SHOW COLUMNS FROM shop.t LIKE 'old'");
    ensure!(!old_column().await?.is_empty(), "the column was dropped while a shard still has it");
    system.sources[1].run(&["ALTER TABLE shop.t_1 DROP COLUMN old"]).await?;
    wait_until(TIMEOUT, "the column to be dropped", async || Ok(old_column().await?.is_empty())).await?;
    system.wait_equal(2, "id, v, new").await
}

/// The rows of the shards differ only in a column that some shards do not have yet.
#[tokio::test]
async fn a_keyless_shard_never_changes_the_rows_of_another_shard() -> Result<()> {
    let tables = [
        "CREATE TABLE shop.t_1 (v INT)",
        "CREATE TABLE shop.t_2 LIKE shop.t_1",
        "INSERT INTO shop.t_1 VALUES (1), (2), (2)",
        "INSERT INTO shop.t_2 VALUES (1), (2), (2)",
    ];
    let servers = start_servers(Flavor::MariaDb, &tables).await?;
    let configure = |task: &mut dm_tests::TaskFile| {
        task.extra = vec!["shard-mode: optimistic".to_owned(), ROUTES.to_owned()];
    };
    ShardCluster::start_with(servers, 2, configure).await?.run(keyless_shards_scenario).await
}

async fn keyless_shards_scenario(system: &mut ShardCluster) -> Result<()> {
    let add = "ALTER TABLE shop.t_1 ADD COLUMN b INT DEFAULT 3";
    system.sources[0].run(&[add, "UPDATE shop.t_1 SET b = 5"]).await?;
    // The DDL must wait, because the other source would mistake these rows for its own.
    system.wait_for_lock("the wait", |_, msg| msg.contains("writes to the table")).await?;
    system.sources[1].run(&[add, "UPDATE shop.t_1 SET b = 6"]).await?;
    run_on_all_sources(
        system,
        &["DELETE FROM shop.t_2 WHERE v = 2 LIMIT 1", "UPDATE shop.t_2 SET v = 7 WHERE v = 1"],
    )
    .await?;
    run_on_all_sources(
        system,
        &["ALTER TABLE shop.t_2 ADD COLUMN b INT DEFAULT 3", "UPDATE shop.t_2 SET b = 4 WHERE v = 2"],
    )
    .await?;
    system.wait_equal(2, "v, b").await
}

/// The source that owns the lock stays paused. The operator can let the other source continue without it.
#[tokio::test]
async fn force_remove_takes_the_lock_from_a_paused_owner() -> Result<()> {
    ShardCluster::start("pessimistic", 1, 2).await?.run(paused_owner_scenario).await
}

async fn paused_owner_scenario(system: &mut ShardCluster) -> Result<()> {
    let add = "ALTER TABLE shop.t_1 ADD COLUMN a INT NOT NULL DEFAULT 3";
    system.arm_failpoint("before_ddl")?;
    system.sources[0].run(&[add]).await?;
    system.wait_for_held_worker("before_ddl").await?;
    system.cluster.dmctl(&["pause-task", TASK, "-s", SOURCES[0]]).await?;
    system.kill_held_worker("before_ddl").await?;
    // The source moves to another worker, where its subtask stays paused.
    wait_until(TIMEOUT, "the pause", async || {
        Ok(system.cluster.subtask(TASK, SOURCES[0]).await?.is_some_and(|status| status["stage"] == "Paused"))
    })
    .await?;
    system.sources[1].run(&[add, "UPDATE shop.t_1 SET a = 4"]).await?;
    let waits = |lock: &serde_json::Value, _: &str| lock["owner"] == SOURCES[0];
    let (lock, _) = system.wait_for_lock("the lock", waits).await?;
    let id = lock["ID"].as_str().unwrap_or_default();
    let args = ["shard-ddl-lock", "unlock", id, "-s", SOURCES[0], "--force-remove"];
    system.cluster.dmctl(&args).await?.success()?;
    wait_until(TIMEOUT, "the rows of the other shard", async || {
        Ok(system.target.rows("SELECT a FROM shop.t WHERE a = 4").await?.len() == 2)
    })
    .await?;
    system.cluster.dmctl(&["resume-task", TASK, "-s", SOURCES[0]]).await?.success()?;
    system.wait_equal(1, "id, v, a").await
}

/// While a shard's DDL is executing, its source keeps replicating and may reach unrelated statements.
#[tokio::test]
async fn a_shard_owns_the_lock_until_its_ddl_finishes() -> Result<()> {
    ShardCluster::start("optimistic", 1, 2).await?.run(blocked_ddl_scenario).await
}

async fn blocked_ddl_scenario(system: &mut ShardCluster) -> Result<()> {
    let add = "ALTER TABLE shop.t_1 ADD COLUMN a INT DEFAULT 3";
    system.sources[0]
        .run(&[
            "CREATE TABLE IF NOT EXISTS shop.t_new (id BIGINT PRIMARY KEY, v INT)",
            "CREATE TABLE shop.other (id INT PRIMARY KEY)",
        ])
        .await?;
    wait_until(TIMEOUT, "the table that is not merged", async || {
        Ok(!system.target.rows("SHOW TABLES FROM shop LIKE 'other'").await?.is_empty())
    })
    .await?;
    // An open transaction holds a metadata lock, which blocks the ALTER TABLE.
    let mut reader = system.target.conn().await?;
    reader.query_drop("BEGIN").await?;
    reader.query_drop("SELECT * FROM shop.t").await?;
    system.sources[0].run(&[add]).await?;
    wait_until(TIMEOUT, "the ALTER to wait", async || {
        let waiting = "SELECT ID FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table metadata lock%'";
        Ok(!system.target.rows( waiting).await?.is_empty())
    })
    .await?;
    system.sources[0].run(&["CREATE DATABASE elsewhere", "INSERT INTO shop.other VALUES (1)"]).await?;
    wait_until(TIMEOUT, "a row written after the DDL", async || {
        Ok(system.target.rows("SELECT id FROM shop.other").await?.len() == 1)
    })
    .await?;
    system.sources[1].run(&[add]).await?;
    let second = "source-02-`shop`.`t_1`";
    let has_reached = |lock: &serde_json::Value, _: &str| {
        lock["synced"].as_array().is_some_and(|shards| shards.iter().any(|shard| shard == second))
    };
    let (lock, _) = system.wait_for_lock("the second shard", has_reached).await?;
    ensure!(lock["owner"] == "source-01-`shop`.`t_1`", "{lock}");
    // The new shard is listed, although it has had neither a row change nor an ALTER TABLE.
    ensure!(lock["unsynced"] == serde_json::json!(["source-01-`shop`.`t_new`"]), "{lock}");
    reader.query_drop("COMMIT").await?;
    reader.disconnect().await?;
    system.sources[0].run(&["ALTER TABLE shop.t_new ADD COLUMN a INT DEFAULT 3"]).await?;
    system.wait_equal(1, "id, v, a").await
}

#[tokio::test]
async fn strict_mode_fails_on_a_conflict_instead_of_waiting() -> Result<()> {
    ShardCluster::start("optimistic\nstrict-optimistic-shard-mode: true", 1, 1)
        .await?
        .run(strict_mode_scenario)
        .await
}

async fn strict_mode_scenario(system: &mut ShardCluster) -> Result<()> {
    system.sources[0].run(&["ALTER TABLE shop.t_1 ADD COLUMN d INT DEFAULT 1"]).await?;
    wait_until(TIMEOUT, "the column", async || {
        Ok(!system.target.rows("SHOW COLUMNS FROM shop.t LIKE 'd'").await?.is_empty())
    })
    .await?;
    system.sources[1]
        .run(&["ALTER TABLE shop.t_1 ADD COLUMN d INT DEFAULT 2", "UPDATE shop.t_1 SET v = v + 1"])
        .await?;
    system.cluster.wait_subtask(TIMEOUT, (TASK, SOURCES[1]), ("Paused", "Sync")).await?;
    let status = system.cluster.subtask(TASK, SOURCES[1]).await?.unwrap_or_default();
    ensure!(status.to_string().contains("has a different default"), "{status}");
    let (lock, _) =
        system.wait_for_lock("the conflict", |_, msg| msg.contains("has a different default")).await?;
    let id = lock["ID"].as_str().unwrap_or_default();
    system.cluster.dmctl(&["unlock-ddl-lock", id, "-s", SOURCES[1], "--action", "skip"]).await?.success()?;
    system.cluster.dmctl(&["resume-task", TASK, "-s", SOURCES[1]]).await?.success()?;
    system.wait_equal(1, "id, v, d").await
}

/// The shards of one server share its binlog, so a shard cannot wait for a later one.
#[tokio::test]
async fn shards_of_one_server_are_altered_one_after_the_other() -> Result<()> {
    ShardCluster::start("pessimistic", 3, 2).await?.run(sequential_ddl_scenario).await
}

async fn sequential_ddl_scenario(system: &mut ShardCluster) -> Result<()> {
    let rounds = [
        ("CHANGE v w BIGINT", "w"),
        ("RENAME COLUMN w TO x", "x"),
        ("CHANGE x v INT NOT NULL DEFAULT 7, ADD COLUMN s VARCHAR(9) CHARACTER SET latin1", "v"),
        ("DROP PRIMARY KEY, ADD PRIMARY KEY (id, v)", "v"),
        ("DROP PRIMARY KEY, ADD PRIMARY KEY (id)", "v"),
        ("CONVERT TO CHARACTER SET utf8mb4", "v"),
        ("MODIFY v VARCHAR(20)", "v"),
        ("MODIFY v INT", "v"),
    ];
    let mut column = "v";
    for (round, (change, next)) in rounds.into_iter().enumerate() {
        if round == 1 {
            system.arm_failpoint("after_statement")?;
        }
        for shard in 1..=3 {
            run_on_all_sources(system, &[&format!("ALTER TABLE shop.t_{shard} {change}")]).await?;
            for other in 1..=3 {
                // The later shards still have the previous column.
                let name = if other <= shard { next } else { column };
                let id = 100 * round + 10 * shard + other;
                let insert = format!(
                    "INSERT INTO shop.t_{other} (id, {name}) VALUES (@@server_id * 1000 + {id}, {id})"
                );
                let update = format!("UPDATE shop.t_{other} SET {name} = {name} + 1 WHERE id % 2 = 0");
                run_on_all_sources(system, &[&insert, &update]).await?;
            }
        }
        if round == 1 {
            system.kill_held_worker("after_statement").await?;
        }
        column = next;
        system.wait_equal(3, &format!("id, {column}")).await.with_context(|| change.to_owned())?;
    }
    Ok(())
}
