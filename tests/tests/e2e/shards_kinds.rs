//! Merged shards whose keys collide, that a tool alters, and that were never copied.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Database, DatabaseOptions, Flavor, wait_until};
use mysql_async::prelude::Queryable as _;

use crate::shards::{LONG, ROUTES, SOURCES, System, TASK, on_all, rows};

async fn servers(flavor: Flavor, tables: &[&str]) -> Result<(Vec<Database>, Database)> {
    let start = || Database::start(flavor, DatabaseOptions::default());
    let (one, two, target) =
        tokio::try_join!(start(), start(), Database::start_target(flavor, DatabaseOptions::default()))?;
    for source in [&one, &two] {
        source.run(&["CREATE DATABASE shop"]).await?;
        source.run(tables).await?;
    }
    Ok((vec![one, two], target))
}

const BY_SHARD: &str = "routes:\n  merge:\n    schema-pattern: shop\n    table-pattern: \"t_*\"\n    target-schema: shop\n    \
                        target-table: t\n    extract-table: {table-regexp: \"(t_.*)\", target-column: shard}\n    \
                        extract-source: {source-regexp: \"(.*)\", target-column: source}";

/// Every shard counts its rows from 1; two columns at the target tell them apart. gh-ost alters one after the other.
#[tokio::test]
async fn a_tool_alters_shards_with_the_same_keys() -> Result<()> {
    let tables = [
        "CREATE TABLE shop.t_1 (id BIGINT AUTO_INCREMENT PRIMARY KEY, v INT)",
        "CREATE TABLE shop.t_2 LIKE shop.t_1",
        "INSERT INTO shop.t_1 (v) VALUES (1), (2), (3)",
        "INSERT INTO shop.t_2 (v) VALUES (4), (5)",
    ];
    let (sources, target) = servers(Flavor::MySql, &tables).await?;
    target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id BIGINT NOT NULL, v INT, shard VARCHAR(20), source VARCHAR(20), PRIMARY KEY (source, shard, id))",
        ])
        .await?;
    let with = |task: &mut dm_tests::TaskFile| {
        task.extra = vec!["is-sharding: true".to_owned(), BY_SHARD.to_owned()];
    };
    System::serve((sources, target), 2, with).await?.run(altered_by_a_tool).await
}

async fn altered_by_a_tool(system: &mut System) -> Result<()> {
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
        // Rows of shards that are not altered yet.
        on_all(system, &["UPDATE shop.t_2 SET v = v + 1", "DELETE FROM shop.t_1 WHERE id = 1"]).await?;
    }
    system.equal(2, "id, v, note").await?;
    ensure!(rows(&system.target, "SELECT DISTINCT source, shard FROM shop.t").await?.len() == 4);
    Ok(())
}

/// Nothing is known of the tables but what the source says now; one was altered before the task began.
#[tokio::test]
async fn shards_that_were_never_copied_are_looked_up() -> Result<()> {
    let tables = [
        "CREATE TABLE shop.t_1 (id BIGINT PRIMARY KEY, v INT, old INT)",
        "CREATE TABLE shop.t_2 LIKE shop.t_1",
    ];
    let (sources, target) = servers(Flavor::MariaDb, &tables).await?;
    sources[1].run(&["ALTER TABLE shop.t_2 DROP COLUMN old", "RESET MASTER"]).await?;
    sources[0].run(&["RESET MASTER"]).await?;
    target
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id BIGINT PRIMARY KEY, v INT, old INT)"])
        .await?;
    let name = rows(&sources[0], "SHOW BINARY LOGS").await?.remove(0);
    let name = name.split('\'').nth(1).unwrap_or_default().to_owned();
    let with = move |task: &mut dm_tests::TaskFile| {
        task.mode = "incremental".to_owned();
        task.instance.push(format!("meta: {{binlog-name: {name}, binlog-pos: 4}}"));
        task.extra = vec!["shard-mode: optimistic".to_owned(), ROUTES.to_owned()];
    };
    System::serve((sources, target), 1, with).await?.run(looked_up).await
}

async fn looked_up(system: &mut System) -> Result<()> {
    let shards = || {
        let sources = system.sources.iter().enumerate();
        sources.flat_map(|(n, source)| [(source, n * 10 + 1, 1), (source, n * 10 + 2, 2)])
    };
    for (source, id, shard) in shards() {
        source.run(&[&format!("INSERT INTO shop.t_{shard} (id, v) VALUES ({id}, 1)")]).await?;
    }
    // Definitions have been read by then.
    wait_until(LONG, "the first rows", async || {
        Ok(rows(&system.target, "SELECT id FROM shop.t").await?.len() == 4)
    })
    .await?;
    for (source, id, shard) in shards() {
        let add = format!("ALTER TABLE shop.t_{shard} ADD COLUMN new INT DEFAULT 3");
        source.run(&[&add, &format!("UPDATE shop.t_{shard} SET new = {id}")]).await?;
    }
    system.sources[0]
        .run(&["ALTER TABLE shop.t_1 DROP COLUMN old", "ALTER TABLE shop.t_2 DROP COLUMN old"])
        .await?;
    let there = || rows(&system.target, "SHOW COLUMNS FROM shop.t LIKE 'old'");
    ensure!(!there().await?.is_empty(), "one shard still has it");
    system.sources[1].run(&["ALTER TABLE shop.t_1 DROP COLUMN old"]).await?;
    wait_until(LONG, "the column to go", async || Ok(there().await?.is_empty())).await?;
    system.equal(2, "id, v, new").await
}

/// Rows are the same but for a column that some shards do not have yet.
#[tokio::test]
async fn a_shard_without_a_key_takes_no_row_of_another_one() -> Result<()> {
    let tables = [
        "CREATE TABLE shop.t_1 (v INT)",
        "CREATE TABLE shop.t_2 LIKE shop.t_1",
        "INSERT INTO shop.t_1 VALUES (1), (2), (2)",
        "INSERT INTO shop.t_2 VALUES (1), (2), (2)",
    ];
    let servers = servers(Flavor::MariaDb, &tables).await?;
    let with = |task: &mut dm_tests::TaskFile| {
        task.extra = vec!["shard-mode: optimistic".to_owned(), ROUTES.to_owned()];
    };
    System::serve(servers, 2, with).await?.run(without_a_key).await
}

async fn without_a_key(system: &mut System) -> Result<()> {
    let add = "ALTER TABLE shop.t_1 ADD COLUMN b INT DEFAULT 3";
    system.sources[0].run(&[add, "UPDATE shop.t_1 SET b = 5"]).await?;
    // The other source would take its own rows for these.
    system.lock("the wait", |_, msg| msg.contains("writes to the table")).await?;
    system.sources[1].run(&[add, "UPDATE shop.t_1 SET b = 6"]).await?;
    on_all(system, &["DELETE FROM shop.t_2 WHERE v = 2 LIMIT 1", "UPDATE shop.t_2 SET v = 7 WHERE v = 1"])
        .await?;
    on_all(
        system,
        &["ALTER TABLE shop.t_2 ADD COLUMN b INT DEFAULT 3", "UPDATE shop.t_2 SET b = 4 WHERE v = 2"],
    )
    .await?;
    system.equal(2, "v, b").await
}

/// The source that has the turn is paused for long: another one need not wait for it.
#[tokio::test]
async fn the_turn_is_taken_from_a_shard_that_does_not_come_back() -> Result<()> {
    System::start("pessimistic", 1, 2).await?.run(taken_from_one_that_is_away).await
}

async fn taken_from_one_that_is_away(system: &mut System) -> Result<()> {
    let add = "ALTER TABLE shop.t_1 ADD COLUMN a INT NOT NULL DEFAULT 3";
    system.arm("before_ddl")?;
    system.sources[0].run(&[add]).await?;
    system.held("before_ddl").await?;
    system.cluster.dmctl(&["pause-task", TASK, "-s", SOURCES[0]]).await?;
    system.kill_held("before_ddl").await?;
    // Another worker has it now, and no unit of it runs there.
    wait_until(LONG, "the pause", async || {
        Ok(system.cluster.subtask(TASK, SOURCES[0]).await?.is_some_and(|status| status["stage"] == "Paused"))
    })
    .await?;
    system.sources[1].run(&[add, "UPDATE shop.t_1 SET a = 4"]).await?;
    let waits = |lock: &serde_json::Value, _: &str| lock["owner"] == SOURCES[0];
    let (lock, _) = system.lock("the lock", waits).await?;
    let id = lock["ID"].as_str().unwrap_or_default();
    let words = ["shard-ddl-lock", "unlock", id, "-s", SOURCES[0], "--force-remove"];
    system.cluster.dmctl(&words).await?.success()?;
    wait_until(LONG, "the rows of the other one", async || {
        Ok(rows(&system.target, "SELECT a FROM shop.t WHERE a = 4").await?.len() == 2)
    })
    .await?;
    system.cluster.dmctl(&["resume-task", TASK, "-s", SOURCES[0]]).await?.success()?;
    system.equal(1, "id, v, a").await
}

/// While a shard's DDL is executed, its source's stream goes on, and may come to statements that concern nobody.
#[tokio::test]
async fn a_ddl_keeps_its_turn_until_it_is_done() -> Result<()> {
    System::start("optimistic", 1, 2).await?.run(kept).await
}

async fn kept(system: &mut System) -> Result<()> {
    let add = "ALTER TABLE shop.t_1 ADD COLUMN a INT DEFAULT 3";
    system.sources[0]
        .run(&[
            "CREATE TABLE IF NOT EXISTS shop.t_new (id BIGINT PRIMARY KEY, v INT)",
            "CREATE TABLE shop.other (id INT PRIMARY KEY)",
        ])
        .await?;
    wait_until(LONG, "a table of its own", async || {
        Ok(!rows(&system.target, "SHOW TABLES FROM shop LIKE 'other'").await?.is_empty())
    })
    .await?;
    // Whoever reads the table holds the ALTER up.
    let mut reader = system.target.conn().await?;
    reader.query_drop("BEGIN").await?;
    reader.query_drop("SELECT * FROM shop.t").await?;
    system.sources[0].run(&[add]).await?;
    wait_until(LONG, "the ALTER to wait", async || {
        let waiting = "SELECT ID FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table metadata lock%'";
        Ok(!rows(&system.target, waiting).await?.is_empty())
    })
    .await?;
    system.sources[0].run(&["CREATE DATABASE elsewhere", "INSERT INTO shop.other VALUES (1)"]).await?;
    wait_until(LONG, "a row behind the statement", async || {
        Ok(rows(&system.target, "SELECT id FROM shop.other").await?.len() == 1)
    })
    .await?;
    system.sources[1].run(&[add]).await?;
    let second = "source-02-`shop`.`t_1`";
    let stands = |lock: &serde_json::Value, _: &str| {
        lock["synced"].as_array().is_some_and(|shards| shards.iter().any(|shard| shard == second))
    };
    let (lock, _) = system.lock("the second shard", stands).await?;
    ensure!(lock["owner"] == "source-01-`shop`.`t_1`", "{lock}");
    // It has had neither a row nor a DDL.
    ensure!(lock["unsynced"] == serde_json::json!(["source-01-`shop`.`t_new`"]), "{lock}");
    reader.query_drop("COMMIT").await?;
    reader.disconnect().await?;
    system.sources[0].run(&["ALTER TABLE shop.t_new ADD COLUMN a INT DEFAULT 3"]).await?;
    system.equal(1, "id, v, a").await
}

#[tokio::test]
async fn strict_mode_stops_where_others_would_have_to_wait() -> Result<()> {
    System::start("optimistic\nstrict-optimistic-shard-mode: true", 1, 1).await?.run(strict).await
}

async fn strict(system: &mut System) -> Result<()> {
    system.sources[0].run(&["ALTER TABLE shop.t_1 ADD COLUMN d INT DEFAULT 1"]).await?;
    wait_until(LONG, "the column", async || {
        Ok(!rows(&system.target, "SHOW COLUMNS FROM shop.t LIKE 'd'").await?.is_empty())
    })
    .await?;
    system.sources[1]
        .run(&["ALTER TABLE shop.t_1 ADD COLUMN d INT DEFAULT 2", "UPDATE shop.t_1 SET v = v + 1"])
        .await?;
    system.cluster.wait_subtask(LONG, (TASK, SOURCES[1]), ("Paused", "Sync")).await?;
    let status = system.cluster.subtask(TASK, SOURCES[1]).await?.unwrap_or_default();
    ensure!(status.to_string().contains("begins with another value"), "{status}");
    let (lock, _) = system.lock("the conflict", |_, msg| msg.contains("begins with another value")).await?;
    let id = lock["ID"].as_str().unwrap_or_default();
    system.cluster.dmctl(&["unlock-ddl-lock", id, "-s", SOURCES[1], "--action", "skip"]).await?.success()?;
    system.cluster.dmctl(&["resume-task", TASK, "-s", SOURCES[1]]).await?.success()?;
    system.equal(1, "id, v, d").await
}

/// Shards of one server stand behind one another in its binlog: none can wait for the next one.
#[tokio::test]
async fn shards_of_one_server_are_altered_one_after_the_other() -> Result<()> {
    System::start("pessimistic", 3, 2).await?.run(one_after_the_other).await
}

async fn one_after_the_other(system: &mut System) -> Result<()> {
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
            system.arm("after_statement")?;
        }
        for shard in 1..=3 {
            on_all(system, &[&format!("ALTER TABLE shop.t_{shard} {change}")]).await?;
            for other in 1..=3 {
                // Those behind it have the former column still.
                let name = if other <= shard { next } else { column };
                let id = 100 * round + 10 * shard + other;
                let insert = format!(
                    "INSERT INTO shop.t_{other} (id, {name}) VALUES (@@server_id * 1000 + {id}, {id})"
                );
                let update = format!("UPDATE shop.t_{other} SET {name} = {name} + 1 WHERE id % 2 = 0");
                on_all(system, &[&insert, &update]).await?;
            }
        }
        if round == 1 {
            system.kill_held("after_statement").await?;
        }
        column = next;
        system.equal(3, &format!("id, {column}")).await.with_context(|| change.to_owned())?;
    }
    Ok(())
}
