//! `synced` is what people cut over on: it holds against the source's end at the moment of the question.
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, SourceFile, TaskFile, call_api, wait_until,
};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable as _;
use serde_json::{Value, json};

const LONG: Duration = Duration::from_secs(90);

/// A source with a task of its own; the schema, the task and the source have one name.
struct Side {
    name: String,
    source: Database,
}

struct Scene {
    cluster: Cluster,
    target: Database,
    sides: Vec<Side>,
}

impl Scene {
    /// The sync unit's status of one task.
    async fn sync(&self, name: &str) -> Result<Value> {
        let status = self.cluster.subtask(name, name).await?;
        Ok(status.with_context(|| format!("no subtask {name}"))?["sync"].clone())
    }

    async fn wait_synced(&self, name: &str) -> Result<()> {
        let what = format!("task {name} to be synced");
        wait_until(LONG, &what, async || {
            let sync = self.sync(name).await?;
            ensure!(sync["synced"] == true, "{sync}");
            Ok(true)
        })
        .await
    }

    async fn rows(&self, name: &str) -> Result<u32> {
        let mut conn = self.target.conn().await?;
        let rows: Option<u32> = conn.query_first(format!("SELECT COUNT(*) FROM {name}.t")).await?;
        Ok(rows.unwrap_or_default())
    }

    async fn task(&self, command: &str) -> Result<()> {
        for side in &self.sides {
            self.cluster.dmctl(&[command, &side.name]).await?.success()?;
        }
        Ok(())
    }
}

async fn start() -> Result<Scene> {
    let by_position = || DatabaseOptions { gtid: false, ..DatabaseOptions::default() };
    let kinds = [
        ("maria", Flavor::MariaDb, DatabaseOptions::default()),
        ("maria_pos", Flavor::MariaDb, by_position()),
        ("my", Flavor::MySql, DatabaseOptions::default()),
        ("my_pos", Flavor::MySql, by_position()),
    ];
    let target = Database::start(Flavor::MariaDb, DatabaseOptions::default()).await?;
    let sides = try_join_all(kinds.into_iter().map(async |(name, flavor, options)| {
        let source = Database::start(flavor, options).await?;
        let (schema, table) =
            (format!("CREATE DATABASE {name}"), format!("CREATE TABLE {name}.t (id INT PRIMARY KEY)"));
        source.run(&[&schema, &table]).await?;
        anyhow::Ok(Side { name: name.to_owned(), source })
    }))
    .await?;
    let options = ClusterOptions {
        masters: 1,
        workers: 1,
        master_args: vec!["--openapi".into()],
        ..Default::default()
    };
    let cluster = Cluster::start_with(options).await?;
    for Side { name, source } in &sides {
        let file = SourceFile { gtid: !name.ends_with("_pos"), ..SourceFile::new(name, source) };
        cluster.create_source(&file).await?;
        cluster.start_task(&TaskFile::new(name, name, &target, &[name])).await?;
    }
    Ok(Scene { cluster, target, sides })
}

#[tokio::test]
async fn synced_holds_against_the_sources_end_at_the_moment_of_the_question() -> Result<()> {
    let mut scene = start().await?;
    let outcome = scenario(&mut scene).await;
    if outcome.is_err() {
        scene.cluster.keep();
    }
    outcome.with_context(|| scene.cluster.last_words())
}

async fn scenario(scene: &mut Scene) -> Result<()> {
    for side in &scene.sides {
        scene.wait_synced(&side.name).await?;
        let sync = scene.sync(&side.name).await?;
        ensure!(sync["masterBinlog"] == sync["syncerBinlog"], "{sync}");
    }

    // Nothing happens at the source but a rotation; and then a new stream finds nothing to read.
    for side in &scene.sides {
        side.source.run(&["FLUSH BINARY LOGS"]).await?;
        scene.wait_synced(&side.name).await?;
    }
    scene.cluster.kill9("w1")?;
    scene.cluster.restart("w1")?;
    for side in &scene.sides {
        scene.wait_synced(&side.name).await.context("after a restart of the worker")?;
    }

    // A paused task reads nothing.
    scene.task("pause-task").await?;
    for Side { name, source } in &scene.sides {
        scene.wait_synced(name).await.context("nothing is missing")?;
        source.run(&[&format!("INSERT INTO {name}.t VALUES (1), (2), (3)")]).await?;
        let mut known = false;
        while !known {
            let sync = scene.sync(name).await?;
            ensure!(sync["synced"] == false, "{sync}");
            // On a busy machine the source may not have answered in time.
            known = sync["masterBinlog"] != sync["syncerBinlog"];
        }
        let path = format!("/tasks/{name}/status");
        let (_, status) = call_api(&scene.cluster.member("m1")?.addr(), "GET", &path, &json!(null)).await?;
        ensure!(status["data"][0]["sync_status"]["synced"] == false, "{status}");
    }
    let worker = scene.cluster.member("w1")?;
    for Side { name, .. } in &scene.sides {
        let place = async |node: &str| {
            let label = format!("node=\"{node}\",source_id=\"{name}\"");
            let file = worker.metric("dm_syncer_binlog_file", &label).await?;
            anyhow::Ok(file * 1e9 + worker.metric("dm_syncer_binlog_pos", &label).await?)
        };
        ensure!(place("master").await? > place("syncer").await?, "the metrics of {name}");
    }
    scene.task("resume-task").await?;

    // Whenever it says so, all that was there before the question is at the target.
    for Side { name, source } in &scene.sides {
        let mut said = 0;
        for id in 10..40 {
            source.run(&[&format!("INSERT INTO {name}.t VALUES ({id})")]).await?;
            if scene.sync(name).await?["synced"] == true {
                said += 1;
                let rows = scene.rows(name).await?;
                ensure!(rows == id - 6, "{name}: {rows} rows after {id}");
            }
        }
        ensure!(said > 5, "{name} was synced {said} times of 30, though hardly anything was written");
    }

    // A source that hangs: the answer comes all the same, and claims nothing.
    let hung = scene.sides.first().context("a source")?;
    hung.source.freeze()?;
    let begun = Instant::now();
    let answer = scene.cluster.dmctl(&["query-status", &hung.name]).await?.json();
    let took = begun.elapsed();
    hung.source.thaw()?;
    let answer = answer?;
    let row = &answer["sources"][0];
    ensure!(row["subTaskStatus"][0]["sync"]["synced"] == false, "{answer}");
    ensure!(row["msg"].as_str().is_some_and(|msg| msg.contains("is not known")), "{answer}");
    ensure!(took < Duration::from_secs(1), "{took:?}, with the start of dmctl");
    scene.wait_synced(&hung.name).await
}
