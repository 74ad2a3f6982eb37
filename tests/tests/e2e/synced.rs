//! `synced` is what people cut over on: it holds against the source's end at the moment of the question.
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    ClusterOptions, Database, DatabaseOptions, Fixture, FixtureOptions, Flavor, Server, ServerChoice,
    SourceFile, call_api,
};
use mysql_async::prelude::Queryable as _;
use serde_json::json;

const LONG: Duration = Duration::from_secs(90);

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

async fn start() -> Result<Fixture> {
    let by_position = || DatabaseOptions { gtid: false, ..DatabaseOptions::default() };
    let mysql = Flavor::MySql.as_source();
    let extra_sources =
        vec![(Server::MariaDb, by_position()), (mysql, DatabaseOptions::default()), (mysql, by_position())];
    let cluster = ClusterOptions {
        masters: 1,
        workers: 1,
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
async fn synced_holds_against_the_sources_end_at_the_moment_of_the_question() -> Result<()> {
    let mut fixture = start().await?;
    let outcome = scenario(&mut fixture).await;
    fixture.cluster.attach_logs(outcome)
}

async fn scenario(fixture: &mut Fixture) -> Result<()> {
    for name in NAMES {
        fixture.wait_synced(LONG, name, name).await?;
        let sync = fixture.sync_status(name, name).await?;
        ensure!(sync["masterBinlog"] == sync["syncerBinlog"], "{sync}");
    }

    // Nothing happens at the source but a rotation; and then a new stream finds nothing to read.
    for (name, source) in named_sources(fixture) {
        source.run(&["FLUSH BINARY LOGS"]).await?;
        fixture.wait_synced(LONG, name, name).await?;
    }
    fixture.cluster.kill9("w1")?;
    fixture.cluster.restart("w1")?;
    for name in NAMES {
        fixture.wait_synced(LONG, name, name).await.context("after a restart of the worker")?;
    }

    // A paused task reads nothing.
    run_for_each_task(fixture, "pause-task").await?;
    for (name, source) in named_sources(fixture) {
        fixture.wait_synced(LONG, name, name).await.context("nothing is missing")?;
        source.run(&[&format!("INSERT INTO {name}.t VALUES (1), (2), (3)")]).await?;
        let mut known = false;
        while !known {
            let sync = fixture.sync_status(name, name).await?;
            ensure!(sync["synced"] == false, "{sync}");
            // On a busy machine the source may not have answered in time.
            known = sync["masterBinlog"] != sync["syncerBinlog"];
        }
        let path = format!("/tasks/{name}/status");
        let (_, status) = call_api(&fixture.cluster.member("m1")?.addr(), "GET", &path, &json!(null)).await?;
        ensure!(status["data"][0]["sync_status"]["synced"] == false, "{status}");
    }
    let worker = fixture.cluster.member("w1")?;
    for name in NAMES {
        let place = async |node: &str| {
            let label = format!("node=\"{node}\",source_id=\"{name}\"");
            let file = worker.metric("dm_syncer_binlog_file", &label).await?;
            anyhow::Ok(file * 1e9 + worker.metric("dm_syncer_binlog_pos", &label).await?)
        };
        ensure!(place("master").await? > place("syncer").await?, "the metrics of {name}");
    }
    run_for_each_task(fixture, "resume-task").await?;

    // Whenever it says so, all that was there before the question is at the target.
    for (name, source) in named_sources(fixture) {
        let mut said = 0;
        for id in 10..40 {
            source.run(&[&format!("INSERT INTO {name}.t VALUES ({id})")]).await?;
            if fixture.sync_status(name, name).await?["synced"] == true {
                said += 1;
                let rows = count_target_rows(fixture, name).await?;
                ensure!(rows == id - 6, "{name}: {rows} rows after {id}");
            }
        }
        ensure!(said > 5, "{name} was synced {said} times of 30, though hardly anything was written");
    }

    // A source that hangs: the answer comes all the same, and claims nothing.
    let hung = NAMES[0];
    fixture.source.freeze()?;
    let begun = Instant::now();
    let answer = fixture.cluster.dmctl(&["query-status", hung]).await?.json();
    let took = begun.elapsed();
    fixture.source.thaw()?;
    let answer = answer?;
    let row = &answer["sources"][0];
    ensure!(row["subTaskStatus"][0]["sync"]["synced"] == false, "{answer}");
    ensure!(row["msg"].as_str().is_some_and(|msg| msg.contains("is not known")), "{answer}");
    ensure!(took < Duration::from_secs(1), "{took:?}, with the start of dmctl");
    fixture.wait_synced(LONG, hung, hung).await
}
