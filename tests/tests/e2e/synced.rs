//! Users cut over when a task reports `synced`, so it must refer to the source's binlog position at the time
//! of the request.
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    ClusterOptions, Database, DatabaseOptions, Fixture, FixtureOptions, Flavor, Server, ServerChoice,
    SourceFile, call_api, wait_until_value,
};
use mysql_async::prelude::Queryable as _;
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(90);

/// One name for each source server, used for its source id, its task and its schema.
const NAMES: [&str; 4] = ["maria", "maria_pos", "my", "my_pos"];

fn named_sources(fixture: &Fixture) -> impl Iterator<Item = (&'static str, &Database)> {
    NAMES.into_iter().zip(fixture.sources())
}

async fn count_target_rows(fixture: &Fixture, schema: &str) -> Result<u32> {
    let mut conn = fixture.target.conn().await?;
    let rows: Option<u32> = conn.query_first(format!("SELECT COUNT(*) FROM {schema}.t")).await?;
    Ok(rows.unwrap_or_default())
}

async fn run_for_each_task(fixture: &Fixture, command: &str) -> Result<()> {
    for name in NAMES {
        fixture.cluster.dmctl(&[command, name]).await?.success()?;
    }
    Ok(())
}

/// Fails if the task reports `synced` before or when the source's position is known to be ahead of it.
async fn assert_behind(fixture: &Fixture, name: &str) -> Result<()> {
    // On a busy machine, the source may not report its position in time for the first request.
    let sync = wait_until_value(TIMEOUT, "the source's position", async || {
        let response = fixture.cluster.dmctl(&["query-status", name]).await?.json()?;
        let row = &response["sources"][0];
        let sync = &row["subTaskStatus"][0]["sync"];
        ensure!(
            sync["synced"] == true || !row["msg"].to_string().contains("cannot be confirmed"),
            "{response}"
        );
        Ok(Some(sync.clone()))
    })
    .await?;
    ensure!(sync["synced"] == false && sync["masterBinlog"] != sync["syncerBinlog"], "{name}: {sync}");
    ensure!(sync["unsyncedReason"].to_string().contains("binlog is not applied yet"), "{name}: {sync}");
    Ok(())
}

/// Starts a task for each of `NAMES`: from MariaDB and MySQL, by GTID and by position.
async fn start_fixture() -> Result<Fixture> {
    let by_position = || DatabaseOptions { gtid: false, ..DatabaseOptions::default() };
    let mysql = Flavor::MySql.as_source();
    let extra_sources =
        vec![(Server::MariaDb, by_position()), (mysql, DatabaseOptions::default()), (mysql, by_position())];
    let cluster = ClusterOptions {
        masters: 1,
        workers: 1,
        holds: true,
        master_args: vec!["--openapi".into()],
        ..Default::default()
    };
    let fixture =
        Fixture::start_with(FixtureOptions { extra_sources, ..FixtureOptions::new(cluster) }).await?;
    for (name, source) in named_sources(&fixture) {
        let (schema, table) =
            (format!("CREATE DATABASE {name}"), format!("CREATE TABLE {name}.t (id INT PRIMARY KEY)"));
        source.run(&[&schema, &table]).await?;
        let file = SourceFile { gtid: !name.ends_with("_pos"), ..SourceFile::new(name, source) };
        fixture.cluster.create_source(&file).await?;
        fixture.start_task(name, name, &[name]).await?;
    }
    Ok(fixture)
}

#[tokio::test]
async fn synced_refers_to_the_source_position_at_the_time_of_the_request() -> Result<()> {
    let mut fixture = start_fixture().await?;
    let outcome = scenario(&mut fixture).await;
    fixture.cluster.attach_logs(outcome)
}

async fn scenario(fixture: &mut Fixture) -> Result<()> {
    for name in NAMES {
        fixture.wait_synced(TIMEOUT, name, name).await?;
        let sync = fixture.sync_status(name, name).await?;
        ensure!(sync["masterBinlog"] == sync["syncerBinlog"], "{sync}");
        ensure!(sync["synced"] == sync["unsyncedReason"].is_null(), "{sync}");
    }

    // The task is synced after a mere binlog rotation, and after a restart that finds nothing to read.
    for (name, source) in named_sources(fixture) {
        source.run(&["FLUSH BINARY LOGS"]).await?;
        fixture.wait_synced(TIMEOUT, name, name).await?;
    }
    fixture.cluster.kill9("w1")?;
    fixture.cluster.restart("w1")?;
    for name in NAMES {
        fixture.wait_synced(TIMEOUT, name, name).await.context("after a restart of the worker")?;
    }

    // A paused task reads nothing.
    run_for_each_task(fixture, "pause-task").await?;
    for (name, source) in named_sources(fixture) {
        fixture.wait_synced(TIMEOUT, name, name).await.context("nothing is missing")?;
        source.run(&[&format!("INSERT INTO {name}.t VALUES (1), (2), (3)")]).await?;
        assert_behind(fixture, name).await?;
        wait_until_value(TIMEOUT, "the reason in the table", async || {
            let table = fixture.cluster.dmctl(&["--output", "table", "query-status", name]).await?.stdout;
            ensure!(table.contains("not synced: the end of the source's binlog"), "{table}");
            Ok(Some(()))
        })
        .await?;
        let path = format!("/tasks/{name}/status");
        let (_, status) = call_api(&fixture.cluster.member("m1")?.addr(), "GET", &path, &json!(null)).await?;
        ensure!(status["data"][0]["sync_status"]["synced"] == false, "{status}");
    }
    let worker = fixture.cluster.member("w1")?;
    for name in NAMES {
        let position = async |node: &str| {
            let label = format!("node=\"{node}\",source_id=\"{name}\"");
            let file = worker.metric("dm_syncer_binlog_file", &label).await?;
            anyhow::Ok(file * 1e9 + worker.metric("dm_syncer_binlog_pos", &label).await?)
        };
        ensure!(position("master").await? > position("syncer").await?, "the metrics of {name}");
    }
    run_for_each_task(fixture, "resume-task").await?;

    // Whenever `synced` is true, the target has every row that was committed before the request.
    for (name, source) in named_sources(fixture) {
        fixture.wait_synced(TIMEOUT, name, name).await?;
        let hold = fixture.cluster.hold_at("w1", "before_send")?.only_task()?;
        source.run(&[&format!("INSERT INTO {name}.t VALUES (4)")]).await?;
        hold.wait().await?;
        assert_behind(fixture, name).await.context("a row is read but not applied")?;
        hold.release()?;
        for id in 5..15 {
            source.run(&[&format!("INSERT INTO {name}.t VALUES ({id})")]).await?;
            fixture.wait_synced(TIMEOUT, name, name).await?;
            let rows = count_target_rows(fixture, name).await?;
            ensure!(rows == id, "{name}: {rows} rows after {id}");
        }
    }

    // The response arrives while the source still hangs, and `synced` is false.
    let hung = NAMES[0];
    fixture.source.freeze()?;
    let response = fixture.cluster.dmctl(&["query-status", hung]).await?.json();
    fixture.source.thaw()?;
    let response = response?;
    let row = &response["sources"][0];
    ensure!(row["subTaskStatus"][0]["sync"]["synced"] == false, "{response}");
    ensure!(row["msg"].as_str().is_some_and(|msg| msg.contains("cannot be confirmed")), "{response}");
    fixture.wait_synced(TIMEOUT, hung, hung).await
}
