//! A MariaDB source without `gtid_strict_mode` logs a sequence number that is not higher than the previous one.
use anyhow::{Context, Result, ensure};
use dm_tests::{Fixture, Proxy, Server, SourceFile, TaskFile, wait_until};
use mysql_async::prelude::Queryable;

use super::migration::{
    SOURCE, TABLES, TASK, TIMEOUT, assert_diff_repairs, assert_equal_when_synced, dmctl, has_code, pause,
    prepare, replicate, run, wait_for_status, wait_validated,
};

const LOWER_GTID: &str = "SET gtid_seq_no = 2; INSERT INTO shop.log VALUES (2)";

async fn start(relay: bool) -> Result<Fixture> {
    let f = prepare(Server::MariaDb, false).await?;
    let extra = vec![format!("enable-relay: {relay}")];
    f.cluster.create_source(&SourceFile { extra, ..f.source_file(SOURCE) }).await?;
    replicate(&f).await?;
    Ok(f)
}

async fn assert_switched(f: &Fixture) -> Result<()> {
    assert_equal_when_synced(f).await?;
    wait_for_status(f, "the warning", |status| has_code(&status["findings"], 51145)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn validation_diff_restart_and_cutover_follow_a_lower_gtid() -> Result<()> {
    let mut f = start(false).await?;
    dmctl(&f, &["validation", "start", TASK]).await?;
    wait_for_status(&f, "the validation", |status| status["validation"]["stage"] == "Running").await?;
    let mut xa = f.source.conn().await?;
    xa.query_drop("XA START 'x'; INSERT INTO shop.log VALUES (1); XA END 'x'; XA PREPARE 'x'").await?;
    run(&f.source, "INSERT INTO shop.log VALUES (3); SET server_id = 1, gtid_seq_no = 2; INSERT INTO shop.t VALUES (1, 1)").await?;
    assert_switched(&f).await?;
    xa.query_drop("XA COMMIT 'x'").await?;
    xa.disconnect().await?;
    wait_validated(&f, 1, 0).await?;

    f.cluster.kill9("w1")?;
    run(&f.source, LOWER_GTID).await?;
    f.cluster.restart("w1")?;
    assert_switched(&f).await?;
    dmctl(&f, &["validation", "stop", TASK]).await?;
    assert_diff_repairs(&f).await?;

    run(&f.source, "SET sql_log_bin = 0; GRANT ALL ON *.* TO dm_source WITH GRANT OPTION").await?;
    run(&f.target, "GRANT ALL ON *.* TO dm_target WITH GRANT OPTION").await?;
    run(&f.source, LOWER_GTID).await?;
    let output = f.cluster.dmctl(&["cutover", TASK, "--yes"]).await?;
    ensure!(output.code == 0, "{}{}", output.stdout, output.stderr);
    assert_eq!(f.target.value::<String>("SELECT COUNT(*) FROM shop.log").await?, "5");
    Ok(())
}

/// A search by GTID would start in the new file, after the transaction.
#[tokio::test(flavor = "multi_thread")]
async fn a_lower_gtid_before_a_rotation_is_applied_after_a_pause() -> Result<()> {
    for relay in [false, true] {
        let f = start(relay).await?;
        pause(&f).await?;
        run(&f.source, LOWER_GTID).await?;
        assert_eq!(f.sync_status(TASK, SOURCE).await?["synced"], false);
        run(&f.source, "FLUSH BINARY LOGS; INSERT INTO shop.log VALUES (3)").await?;
        dmctl(&f, &["resume-task", TASK]).await?;
        assert_switched(&f).await?;
        assert_eq!(f.sync_status(TASK, SOURCE).await?["binlogType"], if relay { "local" } else { "remote" });
    }
    Ok(())
}

/// The source's GTID variables no longer show the applied transactions.
#[tokio::test(flavor = "multi_thread")]
async fn a_lower_gtid_is_applied_after_a_worker_kill() -> Result<()> {
    let mut f = start(false).await?;
    run(
        &f.source,
        "INSERT INTO shop.log VALUES (1); SET gtid_domain_id = 7; INSERT INTO shop.log VALUES (7)",
    )
    .await?;
    f.wait_equal(TIMEOUT, &["shop"]).await?;
    f.cluster.kill9("w1")?;
    run(&f.source, LOWER_GTID).await?;
    f.cluster.restart("w1")?;
    assert_switched(&f).await
}

/// The GTID position of the added table's snapshot includes the later, lower sequence number.
#[tokio::test(flavor = "multi_thread")]
async fn a_lower_gtid_does_not_count_as_loaded() -> Result<()> {
    let f = start(false).await?;
    dmctl(&f, &["stop-task", TASK]).await?;
    run(&f.source, "CREATE DATABASE more; CREATE TABLE more.t (id INT PRIMARY KEY)").await?;
    f.start_task(TASK, SOURCE, &["shop", "more"]).await?;
    assert_equal_when_synced(&f).await?;
    run(&f.source, "SET gtid_seq_no = 1; ALTER TABLE more.t ADD v INT; SET gtid_seq_no = 1; INSERT INTO more.t VALUES (1, 5)").await?;
    assert_switched(&f).await?;
    assert_eq!(f.target.value::<String>("SELECT v FROM more.t").await?, "5");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lower_gtid_is_applied_after_a_reconnect_during_ddl() -> Result<()> {
    let f = prepare(Server::MariaDb, false).await?;
    let proxy = Proxy::start(f.source.port()).await?;
    f.cluster.create_source(&SourceFile { port: proxy.port(), ..f.source_file(SOURCE) }).await?;
    replicate(&f).await?;
    let mut holder = f.target.conn().await?;
    holder.query_drop("BEGIN; SELECT * FROM shop.t").await?;
    run(&f.source, "ALTER TABLE shop.t ADD w INT; INSERT INTO shop.log VALUES (1)").await?;
    wait_until(TIMEOUT, "the row after the ALTER", async || {
        Ok(f.target.value::<String>("SELECT COUNT(*) FROM shop.log").await? == "2")
    })
    .await?;
    proxy.reset_connections();
    wait_until(TIMEOUT, "the reconnect", async || {
        Ok(f.cluster.member("w1")?.log_text()?.contains("resumed the binlog stream"))
    })
    .await?;
    run(&f.source, LOWER_GTID).await?;
    holder.query_drop("COMMIT").await?;
    assert_switched(&f).await?;
    run(&f.source, "INSERT INTO shop.t VALUES (1, 2, 3)").await?;
    assert_equal_when_synced(&f).await
}

/// The start GTIDs include a transaction of another domain that follows the lower GTID in the binlog.
#[tokio::test(flavor = "multi_thread")]
async fn a_lower_gtid_before_an_applied_transaction_stops_the_task() -> Result<()> {
    let f = prepare(Server::MariaDb, false).await?;
    let start =
        f.source.value::<String>("SELECT CONCAT(@@gtid_binlog_pos, ',7-', @@server_id, '-1')").await?;
    let applied = "SET gtid_domain_id = 7; INSERT INTO shop.t VALUES (7, 7)";
    let later = "SET gtid_seq_no = 2; INSERT INTO shop.t VALUES (2, 2); INSERT INTO shop.t VALUES (3, 3)";
    run(&f.source, &format!("{later}; {applied}")).await?;
    run(&f.target, &format!("{TABLES}; {applied}")).await?;
    f.create_source(SOURCE).await?;
    let write_task = |instance| {
        let task =
            TaskFile { mode: "incremental".to_owned(), instance, ..f.task_file(TASK, SOURCE, &["shop"]) };
        f.cluster.write("task.yaml", &task.yaml()).map(|path| path.display().to_string())
    };
    f.cluster.dmctl(&["start-task", &write_task(vec![format!("meta: {{binlog-gtid: '{start}'}}")])?]).await?;
    let status =
        wait_for_status(&f, "the error", |status| has_code(&status["result"]["errors"], 51042)).await?;
    assert_eq!(status["sync"]["synced"], false);

    let advice = status["result"]["errors"][0]["Workaround"].to_string();
    let meta = advice.split('`').find(|part| part.starts_with("meta:")).context("no position")?;
    dmctl(&f, &["stop-task", TASK]).await?;
    let source =
        f.cluster.write("source.yaml", &SourceFile { gtid: false, ..f.source_file(SOURCE) }.yaml())?;
    dmctl(&f, &["operate-source", "update", &source.display().to_string()]).await?;
    let task = write_task(vec![meta.to_owned(), "syncer: {safe-mode: true}".to_owned()])?;
    dmctl(&f, &["start-task", &task, "--remove-meta"]).await?;
    assert_equal_when_synced(&f).await
}
