//! A relay log that is behind its source, in files with a previous name.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, pairs};

use super::{SOURCE, TASK, assert_rows_up_to, insert, prepare, wait_for_relay_log};

/// The new files are numbered from 1, so the source's end seems to be before the relay log's position.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_binlog_name_is_not_taken_for_a_reset() -> Result<()> {
    let (migration, address) = prepare(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1), &[]).await?;
    migration
        .run(async |m| {
            m.source.run(&["FLUSH BINARY LOGS"; 3]).await?;
            m.start_task().await?;
            m.command(&["pause-task", TASK]).await?;
            let backlog = "CREATE TABLE other.t SELECT REPEAT('x', 1000) AS v FROM other.seq_1_to_4000";
            m.source.run(&["CREATE DATABASE other", backlog]).await?;
            m.source.restart_with_binlog_name("renamed").await?;
            insert(&m.source, 1).await?;

            // The worker must poll the source's end while it still copies the backlog.
            address.limit_each_connection(8);
            m.command(&["start-relay", "-s", SOURCE]).await?;
            wait_for_relay_log(m, &m.source).await?;

            let log = m.cluster.member("w1")?.log_text()?;
            ensure!(!log.contains("relay log interrupted"), "{log}");
            m.command(&["resume-task", TASK]).await?;
            assert_rows_up_to(m, 1).await
        })
        .await
}
