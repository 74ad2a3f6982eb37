//! The pre-check compares the shards of all sources.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Server::{MariaDb, MySql57, MySql80},
    wait_until,
};

use super::merge::{Merge, TASK, TIMEOUT, Table, rows};

async fn submit(merge: &Merge, command: &str, yaml: &str) -> Result<String> {
    let file = merge.f.cluster.write("task.yaml", yaml)?;
    Ok(merge.f.cluster.dmctl(&[command, &file.display().to_string()]).await?.stdout)
}

#[tokio::test]
async fn shards_whose_columns_cannot_be_merged_fail_the_pre_check() -> Result<()> {
    let merge = Merge::prepare([MySql57, MySql80, MariaDb], "pessimistic", &[("t", &[1, 2, 11])]).await?;
    let yaml = merge.task.yaml();
    for (shard, change, undo, expected) in [
        (&[2], "ADD c INT", "DROP c", "no column c"),
        (&[11], "ADD c INT", "DROP c", "no column c"),
        (&[1], "ADD c INT NOT NULL", "DROP c", "no default for column c"),
        (&[11], "DROP v, ADD v DATE", "DROP v, ADD v INT", "column v has an incompatible type"),
        (&[2], "MODIFY v BIGINT", "MODIFY v INT", "column v has an incompatible type"),
    ] {
        merge.run(("t", shard), &[&format!("ALTER TABLE $t {change}")]).await?;
        for mode in ["pessimistic", "optimistic"] {
            let output = submit(&merge, "start-task", &yaml.replace("pessimistic", mode)).await?;
            let name = format!("`shop`.`t_{}` of source", shard[0]);
            ensure!(
                ["code=51141", expected, &name].iter().all(|part| output.contains(part)),
                "{change}: {output}"
            );
        }
        merge.run(("t", shard), &[&format!("ALTER TABLE $t {undo}")]).await?;
    }
    ensure!(rows(&merge.f.target, "SHOW DATABASES LIKE 'shop'").await?.is_empty());
    // The shards now differ only in the order of their columns and in how their servers print them.
    let output = submit(&merge, "check-task", &yaml).await?;
    ensure!(output.contains("pre-check is passed") && !output.contains("different columns"), "{output}");

    merge.run(("t", &[11]), &["ALTER TABLE $t ADD c INT"]).await?;
    let output =
        submit(&merge, "check-task", &format!("{yaml}\nignore-checking-items: [schema_of_shard_tables]"))
            .await?;
    ensure!(output.contains("pre-check is passed") && output.contains("no column c"), "{output}");
    let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT, x VARCHAR(9), c INT) CHARSET utf8mb4";
    merge.f.target.run(&["CREATE DATABASE shop", create]).await?;
    merge.f.cluster.start_task(&merge.task).await?;
    merge.wait_synced().await?;
    ensure!(rows(&merge.f.target, "SELECT id FROM shop.t").await?.len() == 6);
    Ok(())
}

#[tokio::test]
async fn colliding_counters_and_different_expressions_get_a_warning() -> Result<()> {
    const COLLISION: &str = "may generate the same value";
    let table: Table = ("t", &[1, 11]);
    let merge = Merge::prepare([MariaDb; 3], "optimistic", &[table]).await?;
    let yaml = merge.task.yaml();
    let warns = async |yaml: &str, text: &str| {
        let output = submit(&merge, "check-task", yaml).await?;
        ensure!(output.contains("pre-check is passed"), "{output}");
        Ok(output.contains(text))
    };
    ensure!(!warns(&yaml, COLLISION).await?);
    merge.run(table, &["ALTER TABLE $t ADD calc INT AS (v * $n)"]).await?;
    ensure!(warns(&yaml, "the target can compute only one").await?);
    merge
        .run(
            table,
            &["ALTER TABLE $t DROP calc, MODIFY id INT AUTO_INCREMENT", "INSERT INTO $t (id) VALUES (1)"],
        )
        .await?;
    ensure!(warns(&yaml, COLLISION).await? && warns(&yaml, "extract-table").await?);
    ensure!(!warns(&format!("{yaml}\nignore-checking-items: [auto_increment_ID]"), COLLISION).await?);
    merge
        .run(table, &["SET GLOBAL auto_increment_increment = 20, GLOBAL auto_increment_offset = $n"])
        .await?;
    ensure!(!warns(&yaml, COLLISION).await?);
    merge.run(table, &["SET GLOBAL auto_increment_offset = 1"]).await?;
    ensure!(warns(&yaml, COLLISION).await?);

    // The advice of the stopped load keeps every row.
    submit(&merge, "start-task", &yaml).await?;
    wait_until(TIMEOUT, "the duplicate key", async || {
        let status = merge.f.cluster.dmctl(&["query-status", TASK]).await?.stdout;
        ensure!(status.contains("extract-table") && !status.contains("on-duplicate"), "{status}");
        Ok(true)
    })
    .await?;
    merge.f.cluster.dmctl(&["stop-task", TASK]).await?.success()?;
    let create = "CREATE TABLE shop.t (id INT, v INT, x VARCHAR(9), shard INT, PRIMARY KEY (shard, id))";
    merge.f.target.run(&["DROP TABLE shop.t", create]).await?;
    let yaml = yaml.replace(
        "target-table: t",
        "target-table: t, extract-table: {table-regexp: 't_(.*)', target-column: shard}",
    );
    ensure!(!warns(&yaml, COLLISION).await?);
    let file = merge.f.cluster.write("task.yaml", &yaml)?.display().to_string();
    merge.f.cluster.dmctl(&["start-task", &file, "--remove-meta"]).await?.success()?;
    merge.wait_synced().await?;
    ensure!(rows(&merge.f.target, "SELECT shard FROM shop.t WHERE id = 1").await?.len() == 2);
    Ok(())
}

#[tokio::test]
async fn the_advised_statement_adds_the_column_of_a_route() -> Result<()> {
    let merge = Merge::prepare([MariaDb; 3], "optimistic", &[("t", &[1, 11])]).await?;
    let route = "target-table: t, extract-table: {table-regexp: 't_(.*)', target-column: shard}";
    let yaml = merge.task.yaml().replace("target-table: t", route);
    let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT, x VARCHAR(9)) CHARSET utf8mb4";
    merge.f.target.run(&["CREATE DATABASE shop", create]).await?;

    let output = submit(&merge, "check-task", &yaml).await?;
    let start = output.find("ALTER TABLE").with_context(|| output.clone())?;
    let (statement, _) = output[start..].split_once(';').with_context(|| output.clone())?;
    merge.f.target.run(&[statement]).await?;

    submit(&merge, "start-task", &yaml).await?;
    merge.wait_synced().await?;
    ensure!(rows(&merge.f.target, "SELECT DISTINCT shard FROM shop.t").await? == ["shard='1'", "shard='11'"]);
    Ok(())
}
