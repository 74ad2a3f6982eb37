//! A script starts an incremental task from `metaBinlog` and `metaBinlogGTID` of a finished full load.
use anyhow::{Context, Result};
use dm_tests::{Fixture, Server, SourceFile, TaskFile, call_api, wait_until};
use serde_json::Value as Json;

use super::migration::{SOURCE, TASK, TIMEOUT, dmctl, has_code, prepare, replicate, run, wait_for_status};

fn full_task(f: &Fixture) -> TaskFile {
    TaskFile { mode: "full".to_owned(), ..f.task_file(TASK, SOURCE, &["shop"]) }
}

/// Returns the status of the finished load, after checking that a restarted worker and the HTTP API report the
/// same location.
async fn finished_status(f: &mut Fixture) -> Result<Json> {
    let first = wait_for_status(f, "the load", |status| status["stage"] == "Finished").await?;
    f.cluster.restart("w1")?;
    // Only the worker that has opened the snapshot describes it.
    let status = wait_for_status(f, "the new worker's report", |status| {
        status["stage"] == "Finished" && status["load"]["snapshot"] == ""
    })
    .await?;
    let (_, api) =
        call_api(&f.cluster.master_addrs(), "GET", &format!("/tasks/{TASK}/status"), &Json::Null).await?;
    for (field, api_field) in
        [("metaBinlog", "meta_binlog"), ("metaBinlogGTID", "meta_binlog_gtid"), ("progress", "progress")]
    {
        assert_eq!(status["load"][field], first["load"][field]);
        assert_eq!(api["data"][0]["load_status"][api_field], first["load"][field], "{api}");
    }
    Ok(status)
}

async fn follow_load(f: &Fixture, load: &Json, safe_mode: bool) -> Result<()> {
    let position = load["metaBinlog"].as_str().and_then(|text| text.strip_prefix('(')?.strip_suffix(')'));
    let (file, pos) = position.and_then(|text| text.split_once(", ")).with_context(|| load.to_string())?;
    let instance = vec![
        format!("meta: {{binlog-name: {file}, binlog-pos: {pos}, binlog-gtid: {}}}", load["metaBinlogGTID"]),
        format!("syncer: {{safe-mode: {safe_mode}}}"),
    ];
    let task =
        TaskFile { mode: "incremental".to_owned(), instance, ..f.task_file("next", SOURCE, &["shop"]) };
    f.cluster.start_task(&task).await?;
    f.wait_synced(TIMEOUT, "next", SOURCE).await?;
    f.wait_equal(TIMEOUT, &["shop"]).await
}

/// Kills the worker during a full load of the table `big`, changes the table, and lets the load finish.
async fn load_from_two_snapshots(key: &str) -> Result<(Fixture, Json)> {
    let mut f = prepare(Server::MariaDb, true).await?;
    let fill = format!(
        "DROP TABLE shop.log; CREATE TABLE shop.big (id INT {key}, v INT, pad TEXT); \
         INSERT INTO shop.big SELECT seq, 0, REPEAT('x', 500) FROM shop.seq_1_to_20000"
    );
    run(&f.source, &fill).await?;
    f.create_source(SOURCE).await?;
    let instance = vec!["loader: {max-rows-per-second: 200}".to_owned()];
    f.cluster.start_task(&TaskFile { instance, ..full_task(&f) }).await?;
    wait_until(TIMEOUT, "the first rows", async || {
        Ok(f.target.value::<String>("SELECT COUNT(*) FROM shop.big").await? != "0")
    })
    .await?;
    f.cluster.kill9("w1")?;
    assert_ne!(f.target.value::<String>("SELECT COUNT(*) FROM shop.big").await?, "20000");
    run(
        &f.source,
        "UPDATE shop.big SET v = 1 WHERE id % 1000 = 1; INSERT INTO shop.big (id, v) VALUES (0, 0), (30000, 0)",
    )
    .await?;
    f.cluster.restart("w1")?;
    dmctl(&f, &["limit-load", TASK, "--rows", "0"]).await?;
    let status = finished_status(&mut f).await?;
    assert!(!has_code(&status["findings"], 51147), "{status}");
    Ok((f, status))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_load_reports_an_exact_position() -> Result<()> {
    for key in ["PRIMARY KEY", ""] {
        let (f, status) = load_from_two_snapshots(key).await?;
        run(&f.source, "INSERT INTO shop.big (id, v) VALUES (-1, 0)").await?;
        follow_load(&f, &status["load"], false).await?;
    }
    Ok(())
}

/// Without the binlog, the load cannot tell which changes a MyISAM table contains.
#[tokio::test(flavor = "multi_thread")]
async fn an_unlocked_table_that_changes_during_the_copy_needs_safe_mode() -> Result<()> {
    let f = prepare(Server::MariaDb, true).await?;
    let fill = "DROP TABLE shop.log; REVOKE REPLICATION SLAVE ON *.* FROM dm_source; \
                CREATE TABLE shop.big (id INT PRIMARY KEY) ENGINE=MyISAM \
                SELECT seq AS id, REPEAT('x', 500) AS pad FROM shop.seq_1_to_20000";
    f.create_source(SOURCE).await?;
    run(&f.source, fill).await?;
    let instance = vec!["loader: {max-rows-per-second: 1}".to_owned()];
    f.cluster.start_task(&TaskFile { instance, ..full_task(&f) }).await?;
    f.target.wait_for_row("SELECT 1 FROM shop.big").await?;
    run(&f.source, "INSERT INTO shop.big VALUES (30000, ''); GRANT REPLICATION SLAVE ON *.* TO dm_source")
        .await?;
    dmctl(&f, &["limit-load", TASK, "--rows", "0"]).await?;
    let status = wait_for_status(&f, "the load", |status| status["stage"] == "Finished").await?;
    assert!(has_code(&status["findings"], 51147), "{status}");
    follow_load(&f, &status["load"], true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_load_without_a_key_is_followed_by_its_own_task() -> Result<()> {
    let (f, _) = load_from_two_snapshots("").await?;
    run(&f.source, "INSERT INTO shop.big (id, v) VALUES (-1, 0)").await?;
    dmctl(&f, &["stop-task", TASK]).await?;
    replicate(&f).await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_incremental_task_follows_a_finished_load() -> Result<()> {
        for (server, gtid, variable) in [
            (Server::MySql84, true, "gtid_executed"),
            (Server::MySql57, false, "gtid_executed"),
            (Server::MariaDb, false, "gtid_binlog_pos"),
        ] {
            let mut f = prepare(server, gtid).await?;
            f.cluster.create_source(&SourceFile { gtid, ..f.source_file(SOURCE) }).await?;
            f.cluster.start_task(&full_task(&f)).await?;
            let status = finished_status(&mut f).await?;
            assert_eq!(
                status["load"]["metaBinlogGTID"],
                f.source.value::<String>(&format!("SELECT @@GLOBAL.{variable}")).await?
            );
            assert!(!has_code(&status["findings"], 51147), "{status}");
            run(&f.source, "INSERT INTO shop.log VALUES (1)").await?;
            follow_load(&f, &status["load"], false).await?;
        }
        Ok(())
    }
}
