//! Ordinary tables that are named like the tables of gh-ost and pt-online-schema-change.
use anyhow::{Result, ensure};
use dm_tests::pairs;

use super::task::{TIMEOUT, Task, column, run};

const LOADED: &str = "CREATE TABLE _cache_new (id INT PRIMARY KEY); INSERT INTO _cache_new VALUES (1)";

/// Runs statements on the source, and waits until the target has the same tables and rows.
async fn replicate(task: &Task, sql: &str) -> Result<()> {
    run(&task.source, sql).await?;
    task.synced().await?;
    task.wait_equal(TIMEOUT, &Vec::from_iter(task.file.schemas.iter().map(String::as_str))).await
}

#[tokio::test]
async fn a_lookalike_is_replicated_until_it_is_dropped_or_renamed() -> Result<()> {
    let mut task = Task::prepare(pairs::MYSQL_80_TO_84).await?;
    run(&task.source, LOADED).await?;
    task.dmctl("start-task t.yaml").await?;
    task.synced().await?;
    let created = "CREATE TABLE `_ö x_gho` LIKE _cache_new; CREATE TABLE IF NOT EXISTS _a_ghc (id INT PRIMARY KEY);
        CREATE TABLE _a_del (id INT PRIMARY KEY) SELECT 1 AS id; CREATE TABLE x LIKE _a_del; RENAME TABLE x TO _a_old;
        CREATE TABLE cache LIKE _cache_new; CREATE TABLE a LIKE cache; INSERT INTO _cache_new VALUES (2)";
    replicate(&task, created).await?;
    task.crash_worker()?;
    let inserts = ["_cache_new", "`_ö x_gho`", "_a_ghc", "_a_del", "_a_old"]
        .map(|t| format!("INSERT INTO {t} VALUES (3)"));
    replicate(&task, &inserts.join(";")).await?;
    run(&task.target, "DELETE FROM _cache_new").await?;
    task.dmctl("diff t --repair --yes").await?;

    // pt-online-schema-change chooses another name if its first choice exists.
    let beside = "CREATE TABLE __cache_new LIKE cache; ALTER TABLE __cache_new ADD b INT;
        RENAME TABLE cache TO _cache_old, __cache_new TO cache; DROP TABLE _cache_old; INSERT INTO cache VALUES (1, 1)";
    replicate(&task, beside).await?;
    replicate(&task, "RENAME TABLE cache TO _cache_old, _cache_new TO cache; DROP TABLE _cache_old, _a_ghc")
        .await?;

    let tool = "CREATE TABLE _cache_new LIKE cache; ALTER TABLE _cache_new ADD c INT;
        INSERT INTO _cache_new (id) SELECT id FROM cache; CREATE TABLE _cache_20260102030405_del (id INT)";
    run(&task.source, tool).await?;
    task.synced().await?;
    assert_eq!(column(&task.target, "SHOW TABLES FROM shop LIKE '%cache%'").await?, "cache");
    let swap = "DROP TABLE _cache_20260102030405_del; RENAME TABLE cache TO _cache_old, _cache_new TO cache;
        DROP TABLE _cache_old; INSERT INTO cache VALUES (9, 9)";
    replicate(&task, swap).await
}

#[tokio::test]
async fn lookalikes_of_incremental_tasks_added_databases_and_reverse_tasks() -> Result<()> {
    let mut task = Task::prepare(pairs::MARIADB_TO_MARIADB).await?;
    run(&task.source, &format!("{LOADED}; CREATE DATABASE crm; USE crm; {LOADED}")).await?;
    run(&task.target, LOADED).await?;
    task.file.mode = "incremental".into();
    task.dmctl("start-task t.yaml").await?;
    task.synced().await?;
    replicate(&task, "CREATE TABLE cache LIKE _cache_new; INSERT INTO _cache_new VALUES (2)").await?;

    task.dmctl("stop-task t").await?;
    let unread =
        "USE crm; INSERT INTO _cache_new VALUES (2); CREATE TABLE _b_old (id INT PRIMARY KEY) SELECT 1 AS id";
    run(&task.source, unread).await?;
    task.file.mode = "all".into();
    task.file.schemas.push("crm".into());
    task.dmctl("start-task t.yaml").await?;
    task.synced().await?;
    let insert = |id| {
        ["_cache_new", "crm._cache_new", "crm._b_old"]
            .map(|t| format!("INSERT INTO {t} VALUES ({id})"))
            .join(";")
    };
    replicate(&task, &insert(3)).await?;

    for (server, user) in [(&task.source, dm_tests::SOURCE_USER), (&task.target, dm_tests::TARGET_USER)] {
        let host =
            column(server, &format!("SELECT host FROM mysql.user WHERE user = '{user}' LIMIT 1")).await?;
        run(server, &format!("GRANT ALL ON *.* TO '{user}'@'{host}'")).await?;
    }
    task.dmctl("diff t").await?;
    let report = task.output("cutover t --reverse --stop-writes manual --yes").await?;
    ensure!(report.contains("\"switched\""), "{report}");
    run(&task.target, &insert(4)).await?;
    task.wait_equal(TIMEOUT, &["shop", "crm"]).await
}
