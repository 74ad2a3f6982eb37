//! A validator that starts with its task covers the changes that were applied during the load.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, pairs, wait_until};

use super::{TASK, TIMEOUT, prepare};

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_were_changed_during_the_load_are_compared() -> Result<()> {
    let (migration, _address) = prepare(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1), &[]).await?;
    migration
        .run(async |m| {
            let large = "CREATE TABLE shop.large (id INT PRIMARY KEY, v INT) SELECT seq id, 0 v FROM shop.seq_1_to_100000";
            m.source.run(&[large]).await?;
            let validators = "validators: {quick: {mode: full, validate-interval: 200ms, row-error-delay: 1s}}";
            m.task.extra.push(validators.to_owned());
            m.task.instance.extend(["validator-config-name: quick", "loader: {max-rows-per-second: 100}"].map(str::to_owned));
            m.cluster.start_task(&m.task).await?;

            // The readers compete for the rate limit, so the first batch can belong to any chunk.
            m.target.wait_for_row("SELECT 1 FROM shop.large LIMIT 1").await?;
            let first: u32 = m.target.value("SELECT MIN(id) FROM shop.large").await?;
            let copied = format!("id BETWEEN {first} AND {first} + 19");
            m.target.wait_for_row(&format!("SELECT COUNT(*) n FROM shop.large WHERE {copied} HAVING n = 20")).await?;

            m.source.run(&[&format!("UPDATE shop.large SET v = 1 WHERE {copied}")]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.large HAVING SUM(v) = 20").await?;
            m.target.run(&[&format!("UPDATE shop.large SET v = 2 WHERE {copied}")]).await?;
            // The checkpoint must have passed the changes, or a restarted stream would read them again.
            let position = m.source.value::<String>("SELECT @@gtid_binlog_pos").await?;
            let has_passed = format!("SELECT 1 FROM dm_meta.shop_checkpoint WHERE position_proof LIKE '%{position}%'");
            m.target.wait_for_row(&has_passed).await?;
            // The start must survive the attempt that has recorded it.
            m.cluster.kill9("w1")?;
            m.cluster.restart("w1")?;
            m.command(&["limit-load", TASK, "--rows", "0"]).await?;

            wait_until(TIMEOUT, "20 row errors", async || {
                let status = m.cluster.dmctl(&["validation", "status", TASK]).await?.json()?;
                ensure!(status["validators"][0]["errorRowsStatus"] == "new/ignored/resolved: 20/0/0", "{status}");
                Ok(true)
            })
            .await
        })
        .await
}
