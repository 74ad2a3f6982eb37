//! `on-duplicate-logical` on each path of the load.
use anyhow::{Context, Result, ensure};
use dm_tests::{pairs, wait_until};

use super::task::{TIMEOUT, Task, column, run};

const IGNORE: &str = "loader: {on-duplicate-logical: ignore}";
const KEPT: &str = "(`on-duplicate-logical: ignore` kept";
const COLUMNS: &str =
    "(`i``d` INT AUTO_INCREMENT PRIMARY KEY, u INT UNIQUE, v VARCHAR(9), g INT AS (LENGTH(v)) STORED)";

/// Creates a table whose first row conflicts in the primary key, and whose second row conflicts in a unique key.
async fn create_conflicts(task: &Task, table: &str) -> Result<()> {
    let create = format!("CREATE TABLE {table} {COLUMNS}; INSERT INTO {table} (`i``d`, u, v) VALUES");
    run(&task.source, &format!("{create} (1, 1, 'a'), (2, 2, 'b'), (3, 3, 'c')")).await?;
    run(&task.target, &format!("{create} (1, 0, 'primary'), (9, 2, 'unique')")).await
}

async fn assert_kept(task: &Task, table: &str) -> Result<()> {
    task.synced().await?;
    assert_eq!(column(&task.target, &format!("SELECT v FROM {table} ORDER BY u")).await?, "primary unique c");
    task.wait_status(&format!("{table} {KEPT}")).await
}

#[tokio::test]
async fn the_advice_keeps_rows_and_so_do_added_and_merged_tables() -> Result<()> {
    let mut task = Task::prepare(pairs::MYSQL_57_TO_80).await?;
    create_conflicts(&task, "t").await?;
    task.file.instance = vec!["loader: {import-mode: Physical}".into()];
    ensure!(task.output("start-task t.yaml").await?.contains("code=51010"));
    task.file.instance = vec!["loader: {on-duplicate: ignore}".into()];
    task.file.extra = vec!["shadow-table-rules: ['_(.+)_new|gho']".into()];
    let started = task.output("start-task t.yaml").await?;
    for text in ["use `on-duplicate-logical`", "set `on-duplicate-logical`", "without its capture group"] {
        ensure!(started.contains(text), "{text}: {started}");
    }
    let error = task.wait_error().await?;
    let advice = error["Workaround"].as_str().and_then(|text| text.split_once("`on-duplicate-logical`"));
    task.file.instance = vec![IGNORE.into()];
    task.follow(advice.with_context(|| error.to_string())?.1).await?;
    assert_kept(&task, "`shop`.`t`").await?;

    run(&task.target, "CREATE DATABASE crm CHARSET utf8mb4").await?;
    let shards =
        "CREATE DATABASE crm; CREATE TABLE crm.m1 (id INT PRIMARY KEY); CREATE TABLE crm.m2 LIKE crm.m1;
        INSERT INTO crm.m1 VALUES (1), (2); INSERT INTO crm.m2 VALUES (2), (3)";
    run(&task.source, shards).await?;
    create_conflicts(&task, "crm.t").await?;
    task.synced().await?;
    task.dmctl("stop-task t").await?;
    task.file.schemas.push("crm".into());
    task.file.instance.push("route-rules: [m]".into());
    task.file.extra.push(
        "routes: {m: {schema-pattern: crm, table-pattern: m*, target-schema: crm, target-table: m}}".into(),
    );
    task.dmctl("start-task t.yaml").await?;
    assert_kept(&task, "`crm`.`t`").await?;
    assert_eq!(column(&task.target, "SELECT id FROM crm.m ORDER BY id").await?, "1 2 3");
    task.wait_status(&format!("`crm`.`m` {KEPT}")).await
}

#[tokio::test]
async fn a_dump_keeps_rows_but_stops_at_other_errors() -> Result<()> {
    let mut task = Task::prepare(pairs::MYSQL_80_TO_84).await?;
    create_conflicts(&task, "t").await?;
    run(&task.source, "CREATE TABLE _cache_new (id INT PRIMARY KEY); INSERT INTO _cache_new VALUES (1)")
        .await?;
    run(&task.target, "ALTER TABLE t ADD CONSTRAINT not_c CHECK (v <> 'c')").await?;
    let directory = task.cluster.dir().join("dump");
    task.file.instance =
        vec![format!("loader: {{on-duplicate-logical: ignore, dir: '{}'}}", directory.display())];
    task.file.mode = "dump".into();
    task.dmctl("start-task t.yaml").await?;
    task.wait_status("\"Finished\"").await?;
    task.dmctl("stop-task t").await?;
    task.file.mode = "load&sync".into();
    task.output("start-task t.yaml --remove-meta").await?;
    task.wait_status("'not_c' is violated").await?;
    task.dmctl("stop-task t").await?;
    run(&task.target, "ALTER TABLE t DROP CHECK not_c").await?;
    run(&task.source, "INSERT INTO _cache_new VALUES (2)").await?;
    task.dmctl("start-task t.yaml").await?;
    assert_kept(&task, "`shop`.`t`").await?;
    assert_eq!(column(&task.target, "SELECT id FROM shop._cache_new").await?, "1 2");
    Ok(())
}

#[tokio::test]
async fn an_interrupted_load_keeps_rows_and_does_not_truncate() -> Result<()> {
    let mut task = Task::prepare(pairs::MARIADB_TO_MARIADB).await?;
    let rows = "CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(300));
        INSERT INTO t SELECT seq, REPEAT('x', 200 + (seq = 9000)) FROM seq_1_to_9000;
        CREATE TABLE _t2_old (id INT PRIMARY KEY) SELECT 1 AS id";
    run(&task.source, rows).await?;
    let kept = "CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(200)); INSERT INTO t VALUES (1, 'kept'), (8999, 'kept')";
    run(&task.target, kept).await?;
    task.file.instance = vec!["loader: {on-duplicate-logical: ignore, max-rows-per-second: 10}".into()];
    task.dmctl("start-task t.yaml").await?;
    let count = "SELECT COUNT(*) FROM shop.t";
    wait_until(TIMEOUT, "the first batch", async || Ok(column(&task.target, count).await? != "2")).await?;
    let changes = "UPDATE t SET v = 'new' WHERE id IN (2, 8000); DELETE FROM t WHERE id IN (3, 8001);
        INSERT INTO t VALUES (0, 'new'); CREATE TABLE t2 (id INT PRIMARY KEY); INSERT INTO _t2_old VALUES (2)";
    run(&task.source, changes).await?;
    task.crash_worker()?;
    task.output("stop-task t").await?;
    task.file.instance = vec![IGNORE.into()];
    wait_until(TIMEOUT, "the restart", async || {
        task.output("start-task t.yaml").await?;
        Ok(task.cluster.subtask("t", "s").await?.is_some())
    })
    .await?;
    let error = task.wait_error().await?;
    ensure!(error.to_string().contains("id = 9000"), "{error}");
    run(&task.target, "ALTER TABLE t MODIFY v VARCHAR(300)").await?;
    task.dmctl("resume-task t").await?;
    task.synced().await?;
    task.wait_status(KEPT).await?;
    assert_eq!(column(&task.target, "SELECT id FROM shop.t WHERE v = 'kept'").await?, "1 8999");
    run(&task.target, "UPDATE t SET v = REPEAT('x', 200) WHERE v = 'kept'").await?;
    task.wait_equal(TIMEOUT, &["shop"]).await
}
