//! The pre-check compares the shards of all sources.

use anyhow::{Result, ensure};
use dm_tests::Server::{MariaDb, MySql57, MySql80};

use super::merge::{Merge, rows};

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
