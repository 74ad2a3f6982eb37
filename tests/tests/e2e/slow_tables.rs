//! A lagging task names its slow tables, and the manual's remedy works.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Migration, pairs, wait_until};

const TIMEOUT: Duration = Duration::from_secs(120);
const ROWS: u64 = 40_000;
/// Each change needs the previous one, and so a search of its own.
const UPDATES: [&str; 60] = ["UPDATE shop.visits SET n = n + 1 WHERE n >= 40000"; 60];

/// Replicates [`UPDATES`], and returns the number of rows that the target has scanned meanwhile.
async fn count_scanned_rows(m: &Migration) -> Result<u64> {
    let scanned =
        async || m.target.value::<(String, u64)>("SHOW GLOBAL STATUS LIKE 'Handler_read_rnd_next'").await;
    let before = scanned().await?.1;
    m.source.run(&UPDATES).await?;
    m.wait_replicated().await?;
    Ok(scanned().await?.1 - before)
}

#[tokio::test(flavor = "multi_thread")]
async fn dmctl_names_a_table_without_a_key_and_an_index_on_the_target_helps() -> Result<()> {
    let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    options.cluster.holds = true;
    let migration = Migration::prepare(options, "shop", &["source"], &["shop"]).await?;
    let fill = format!("CREATE TABLE shop.visits SELECT seq AS n FROM shop.seq_1_to_{ROWS}");
    migration.source.run(&["CREATE DATABASE shop", &fill]).await?;
    migration
        .run(async |m| {
            m.start_task().await?;
            let without_index = count_scanned_rows(m).await?;
            let hold = m.hold_at("before_send").await?.only_task()?;
            m.source
                .run(&["SET timestamp = UNIX_TIMESTAMP() - 100", "INSERT INTO shop.visits VALUES (1)"])
                .await?;
            hold.wait().await?;
            for command in [&["query-status", "shop"][..], &["top"]] {
                wait_until(TIMEOUT, "the slow table", async || {
                    let output = m.cluster.dmctl(command).await?.stdout;
                    ensure!(
                        output.contains("`shop`.`visits` takes") && output.contains("no primary key"),
                        "{output}"
                    );
                    Ok(true)
                })
                .await?;
            }
            hold.release()?;

            m.target.run(&["CREATE INDEX n ON shop.visits (n)"]).await?;
            m.command(&["pause-task", "shop"]).await?;
            m.command(&["resume-task", "shop"]).await?;
            m.wait_replicated().await?;
            let with_index = count_scanned_rows(m).await?;
            ensure!(with_index * 10 < without_index, "{with_index} rows against {without_index}");
            m.assert_same_data().await
        })
        .await
}
