//! "Verified" ends with the conditions under which it was found, and restarted servers are checked again.

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Flush, Pair, pairs};
use mysql_async::prelude::Queryable as _;

use super::{TASK, prepare, start_verified, verify, wait_for_status, wait_for_tables, wait_for_text};
use crate::migrate::user::User;

async fn assert_only_a_crash_outdates(pair: Pair) -> Result<()> {
    let mut options = FixtureOptions::between(pair, 1);
    options.source.1.flush = Flush::Durable;
    let migration = prepare(options).await?;
    migration
        .run(async |m| {
            start_verified(m).await?;

            m.source.stop().await?;
            m.source.restart().await?;
            m.source.run(&["INSERT INTO shop.t VALUES (2, 2)"]).await?;
            m.target.wait_for_row("SELECT 1 FROM shop.t WHERE id = 2").await?;
            m.wait_replicated().await?;
            wait_for_tables(m, "verified", 1).await?;

            // After the crash, the server has its durable settings again.
            m.source.run(&["SET GLOBAL innodb_flush_log_at_trx_commit = 0"]).await?;
            m.source.restart().await?;
            let status = wait_for_tables(m, "outdated", 1).await?;
            ensure!(status["findings"].to_string().contains("51113"), "{status}");

            m.wait_replicated().await?;
            verify(m).await?;
            m.target.stop().await?;
            m.target.restart().await?;
            m.source.run(&["INSERT INTO shop.t VALUES (3, 3)"]).await?;
            wait_for_tables(m, "outdated", 1).await.map(drop)
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_of_mysql_outdates_all_tables_whatever_its_settings_are_afterwards() -> Result<()> {
    assert_only_a_crash_outdates(pairs::MYSQL_80_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_of_mariadb_outdates_all_tables() -> Result<()> {
    assert_only_a_crash_outdates(pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_source_stops_the_task_only_for_a_setting_that_loses_changes() -> Result<()> {
    let migration = prepare(FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1)).await?;
    migration
        .run(async |m| {
            m.start_task().await?;

            m.source.restart_with("binlog-format=MIXED").await?;
            wait_for_status(m, |status| status["findings"].to_string().contains("binlog_format")).await?;
            m.source.run(&["SET GLOBAL binlog_format = ROW"]).await?;
            wait_for_status(m, |status| !status["findings"].to_string().contains("binlog_format")).await?;

            m.source.restart_with("binlog-ignore-db=shop").await?;
            wait_for_text(m, "binlog-ignore-db").await?;
            wait_for_status(m, |status| status["stage"] == "Paused" && status["sync"]["synced"] != true)
                .await?;

            m.command(&["stop-task", TASK]).await?;
            m.task.extra.push("ignore-checking-items: [binlog_db, binlog_format]".to_owned());
            m.start_task().await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn migrate_accepts_no_verification_from_before_a_crash_in_a_myisam_update() -> Result<()> {
    const FLAGS: [&str; 4] = ["--once", "--no-auto-repair", "--max-verification-age", "1h"];
    let mut user = User::new().await?;
    let table = "CREATE TABLE shop.plain (id INT PRIMARY KEY, v INT) ENGINE=MyISAM";
    user.source.run(&[table, "INSERT INTO shop.plain VALUES (1, 0), (2, 0)", "FLUSH TABLES"]).await?;
    user.migrate(&FLAGS)?.expect(0, &[]).await?;
    user.migrate(&FLAGS)?.expect(0, &["from an earlier run"]).await?;

    // The crash comes after the first row has changed, and before the statement is logged.
    let mut writer = user.source.conn().await?;
    let update =
        writer.query_drop("UPDATE shop.plain SET v = 1 + SLEEP((id - 1) * 600) WHERE id > 0 ORDER BY id");
    let sleeping = "SELECT 1 FROM information_schema.processlist WHERE state = 'User sleep'";
    tokio::select! {
        outcome = update => anyhow::bail!("the UPDATE has ended before the crash: {outcome:?}"),
        found = user.source.wait_for_row(sleeping) => found?,
    }
    user.source.restart().await?;
    assert_eq!(user.source.rows("SELECT v FROM shop.plain").await?, ["'0'", "'1'"]);

    let output = user.migrate(&FLAGS)?.expect(1, &["shop.plain"]).await?;
    ensure!(!output.contains("from an earlier run"), "{output}");
    Ok(())
}
