//! A task that migrates the database `shop`, and the commands that a DBA runs against it.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{FixtureOptions, Migration, Pair, TARGET_USER, pairs, wait_until, wait_until_value, within};
use easy_ext::ext;

use super::report::{Counts, Report};

pub(super) const TASK: &str = "verified";
pub(super) const SOURCES: [&str; 2] = ["source-01", "source-02"];
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const METHODS: [&str; 2] = ["rows", "checksum"];

/// Returns options for one master and two workers between the servers.
pub(super) fn between(pair: Pair) -> FixtureOptions {
    FixtureOptions::between(pair, 2)
}

/// Returns options for behaviour that does not depend on the servers' versions.
pub(super) fn any_servers() -> FixtureOptions {
    between(pairs::MARIADB_TO_MARIADB)
}

/// Runs `scenario` with an empty database `shop` on every server. The task has not been started.
pub(super) async fn with_migration(
    options: FixtureOptions,
    scenario: impl AsyncFnOnce(&mut Migration) -> Result<()>,
) -> Result<()> {
    let migration = Migration::prepare(options, TASK, &SOURCES, &["shop"]).await?;
    for server in migration.sources().chain([&migration.target]) {
        server.run(&["CREATE DATABASE shop CHARACTER SET utf8mb4"]).await?;
    }
    migration.run(scenario).await
}

#[ext(DiffCommands)]
pub(super) impl Migration {
    /// Starts the task with `settings` in its `diff` block. A further call restarts the task from its checkpoint.
    async fn start_task_with(&mut self, settings: &str) -> Result<()> {
        if self.task.extra.pop_if(|line| line.starts_with("diff:")).is_some() {
            self.command(&["stop-task", TASK]).await?;
        }
        self.task.extra.push(format!("diff: {{{settings}}}"));
        self.start_task().await
    }

    async fn wait_task_stage(&self, stage: &str) -> Result<()> {
        wait_until(TIMEOUT, &format!("the task to be {stage}"), async || {
            let status = self.cluster.subtask(TASK, SOURCES[0]).await?.unwrap_or_default();
            ensure!(status["stage"] == stage, "{status}");
            Ok(true)
        })
        .await
    }

    /// Sets the rows per second of the load and the diff; 0 removes the limit.
    async fn throttle(&self, rows: u64) -> Result<()> {
        self.command(&["limit-load", TASK, "--rows", &rows.to_string()]).await
    }

    async fn run_diff(&self, args: &[&str]) -> Result<Report> {
        let output = self.cluster.dmctl(&[&["diff", TASK, "--output", "json"], args].concat()).await?;
        Ok(Report { code: output.code, json: output.json()? })
    }

    /// Runs `dmctl diff`. If the command hangs, the error shows how far the diff has come.
    async fn diff(&self, args: &[&str]) -> Result<Report> {
        let error = match self.run_diff(args).await {
            Ok(report) => return Ok(report),
            Err(error) => error,
        };
        let status = self.run_diff(&["--status"]).await;
        let status = status.map_or_else(|error| format!("{error:#}"), |report| report.to_string());
        Err(error.context(format!("the diff with {args:?} printed no result; its status is: {status}")))
    }

    async fn detach(&self, args: &[&str]) -> Result<Report> {
        let report = self.diff(&[&["--detach"], args].concat()).await?;
        report.assert_code(0)?;
        Ok(report)
    }

    async fn status(&self) -> Result<Report> {
        self.run_diff(&["--status"]).await
    }

    async fn repair(&self) -> Result<Report> {
        self.diff(&["--repair", "--yes"]).await
    }

    async fn wait_status(&self, description: &str, reached: impl Fn(&Report) -> bool) -> Result<Report> {
        wait_until_value(TIMEOUT, description, async || {
            let report = self.status().await?;
            ensure!(reached(&report), "{report}");
            Ok(Some(report))
        })
        .await
    }

    /// Waits for the result of the current diff. Attaching instead would start another diff if this one has ended.
    async fn wait_result(&self) -> Result<Report> {
        self.wait_status("the diff to end", |report| {
            matches!(report.json["stage"].as_str(), Some("finished" | "failed"))
        })
        .await
    }

    /// Checks that a diff finds exactly `damage`, and that a repair changes as many rows.
    async fn find_and_repair(&self, damage: &[(&str, Counts)]) -> Result<()> {
        self.diff(&[]).await?.assert_damage(damage)?;
        self.repair().await?.assert_repaired(damage)
    }

    /// Writes the `--fix-sql` script for exactly `damage`, and returns its path.
    async fn write_script(&self, name: &str, damage: &[(&str, Counts)]) -> Result<PathBuf> {
        let path = self.cluster.dir().join(format!("{name}.sql"));
        self.diff(&["--fix-sql", &path.display().to_string()]).await?.assert_damage(damage)?;
        Ok(path)
    }

    /// Pipes a script into the command-line client, with the task's account. The session has a character set and a
    /// time zone that would corrupt values unless the script sets its own.
    async fn run_script(&self, script: &Path) -> Result<Output> {
        let mut client = tokio::process::Command::new("mariadb");
        client
            .args([
                "--no-defaults",
                "--default-character-set=latin1",
                "--init-command=SET time_zone = '+03:00'",
            ])
            .arg(format!("--socket={}", self.target.socket().display()))
            .arg(format!("--user={TARGET_USER}"))
            .env("MYSQL_PWD", self.target.password())
            .stdin(std::fs::File::open(script)?)
            .kill_on_drop(true);
        within(TIMEOUT, "the mariadb client", client.output()).await
    }

    /// Runs a script that must succeed.
    async fn apply_script(&self, script: &Path) -> Result<()> {
        let output = self.run_script(script).await?;
        ensure!(output.status.success(), "{}: {}", script.display(), String::from_utf8_lossy(&output.stderr));
        Ok(())
    }
}
