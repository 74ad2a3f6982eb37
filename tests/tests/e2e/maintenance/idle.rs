//! A task whose checkpoints return in its own binlog becomes idle with its source.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Migration, TaskFile, pairs, wait_until};

use super::{TASK, TIMEOUT, insert, prepare, purge_binlog};

/// The sync unit considers a checkpoint each second, and counts each time in this histogram.
const CHECKPOINT_TIMES: &str = "dm_syncer_flush_checkpoints_time_interval_count";

async fn checkpoint_times(m: &Migration) -> Result<f64> {
    m.cluster.member("w1")?.metric(CHECKPOINT_TIMES, TASK).await
}

/// Waits until the source logs nothing while the task has three opportunities for a checkpoint.
async fn wait_until_idle(m: &Migration) -> Result<()> {
    wait_until(TIMEOUT, "an idle binlog", async || {
        let end = m.source.rows("SHOW MASTER STATUS").await?;
        let times = checkpoint_times(m).await?;
        wait_until(TIMEOUT, "checkpoint times", async || Ok(checkpoint_times(m).await? >= times + 3.0))
            .await?;
        ensure!(m.source.rows("SHOW MASTER STATUS").await? == end, "the binlog has grown");
        Ok(true)
    })
    .await
}

async fn assert_copy_becomes_idle(gtid: bool) -> Result<()> {
    let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    options.source.1.gtid = gtid;
    let (migration, _address) = prepare(options, &[]).await?;
    migration
        .run(async |m| {
            m.task = TaskFile::new(TASK, super::SOURCE, &m.source, &["shop"]);
            m.task.instance.extend(["route-rules: [copy]", "validator-config-name: full"].map(str::to_owned));
            m.task.extra.push("routes: {copy: {schema-pattern: shop, target-schema: copy}}".to_owned());
            m.task.extra.push("validators: {full: {mode: full}}".to_owned());
            m.start_task().await?;
            insert(&m.source, 1).await?;
            m.source.wait_for_row("SELECT 1 FROM copy.t").await?;
            wait_until_idle(m).await?;
            m.wait_synced().await?;

            // The idle checkpoint still follows a rotation.
            purge_binlog(&m.source).await?;
            wait_until_idle(m).await?;
            m.cluster.kill9("w1")?;
            m.cluster.restart("w1")?;
            insert(&m.source, 2).await?;
            m.source.wait_for_row("SELECT 1 FROM copy.t WHERE id = 2").await?;
            assert_eq!(m.source.rows("SELECT id FROM copy.t").await?, ["'1'", "'2'"]);
            Ok(())
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_within_one_server_becomes_idle() -> Result<()> {
    assert_copy_becomes_idle(true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_within_one_server_without_gtids_becomes_idle() -> Result<()> {
    assert_copy_becomes_idle(false).await
}
