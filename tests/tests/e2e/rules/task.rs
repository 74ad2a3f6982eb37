//! A task on the database `shop`, and the steps that the tests share.
use std::{ops::Deref, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    ClusterOptions, Database, DatabaseOptions, Fixture, FixtureOptions, Pair, TaskFile, wait_until,
    wait_until_value,
};
use mysql_async::prelude::Queryable;
use serde_json::Value;

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Task {
    fixture: Fixture,
    pub file: TaskFile,
}

impl Deref for Task {
    type Target = Fixture;

    fn deref(&self) -> &Fixture {
        &self.fixture
    }
}

/// Runs statements, separated by semicolons, in `shop`.
pub(super) async fn run(server: &Database, sql: &str) -> Result<()> {
    server.run(&Vec::from_iter(["USE shop"].into_iter().chain(sql.split(';')))).await
}

/// Returns the values of a query's only column, separated by spaces.
pub(super) async fn column(server: &Database, sql: &str) -> Result<String> {
    Ok(server.conn().await?.query::<String, _>(sql).await?.join(" "))
}

impl Task {
    pub(super) async fn prepare((source, target): Pair) -> Result<Self> {
        let cluster = ClusterOptions { masters: 1, workers: 1, ..ClusterOptions::default() };
        let (source, target) = (
            (source, DatabaseOptions::default()),
            (target, DatabaseOptions::default().line("local-infile=1")),
        );
        let fixture =
            Fixture::start_with(FixtureOptions { source, target, ..FixtureOptions::new(cluster) }).await?;
        for server in [&fixture.source, &fixture.target] {
            server.run(&["CREATE DATABASE shop CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"]).await?;
        }
        fixture.create_source("s").await?;
        Ok(Self { file: fixture.task_file("t", "s", &["shop"]), fixture })
    }

    /// Runs a dmctl command line, in which `t.yaml` is the current task file, and returns its output.
    pub(super) async fn output(&self, command: &str) -> Result<String> {
        let path = self.cluster.write("t.yaml", &self.file.yaml())?;
        let words =
            shlex::split(&command.replace("t.yaml", &path.to_string_lossy())).context("bad quotes")?;
        let output = self.cluster.dmctl(&words).await?;
        Ok(output.stdout + &output.stderr)
    }

    /// Runs a command that must succeed.
    pub(super) async fn dmctl(&self, command: &str) -> Result<()> {
        let output = self.output(command).await?;
        ensure!(
            output.contains("\"result\": true") && !output.contains("\"result\": false"),
            "{command}: {output}"
        );
        Ok(())
    }

    /// Runs the commands of `advice` as they are printed.
    pub(super) async fn follow(&self, advice: &str) -> Result<()> {
        let commands: Vec<_> = advice.split('`').filter_map(|text| text.strip_prefix("dmctl ")).collect();
        ensure!(!commands.is_empty(), "no command in: {advice}");
        for command in commands {
            self.dmctl(command).await?;
        }
        Ok(())
    }

    pub(super) async fn synced(&self) -> Result<()> {
        self.cluster.attach_logs(self.wait_synced(TIMEOUT, "t", "s").await)
    }

    pub(super) async fn wait_error(&self) -> Result<Value> {
        wait_until_value(TIMEOUT, "an error", async || {
            let status = self.cluster.subtask("t", "s").await?.filter(|status| status["stage"] == "Paused");
            Ok(status.and_then(|status| status["result"]["errors"].get(0).cloned()))
        })
        .await
    }

    /// Waits until the output of `query-status` contains `text`.
    pub(super) async fn wait_status(&self, text: &str) -> Result<()> {
        wait_until(TIMEOUT, text, async || {
            let status = self.output("query-status t").await?;
            ensure!(status.contains(text), "{status}");
            Ok(true)
        })
        .await
    }

    pub(super) fn crash_worker(&mut self) -> Result<()> {
        self.fixture.cluster.kill9("w1")?;
        self.fixture.cluster.restart("w1")
    }
}
