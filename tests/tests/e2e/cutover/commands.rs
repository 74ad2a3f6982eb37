//! A task that migrates the application, and the commands that a DBA runs against it.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use dm_tests::{
    ClusterOptions, DatabaseOptions, FixtureOptions, Hold, Migration, Pair, Proxy, SourceFile, wait_until,
    wait_until_value,
};
use easy_ext::ext;
use serde_json::Value as Json;

use super::application;

pub(crate) const TASK: &str = "shop";
pub(crate) const SOURCES: [&str; 2] = ["source-01", "source-02"];
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const ALL_OBJECTS: &str = "objects: [views, routines, triggers, events, accounts]";

/// Returns options for one master and two workers between servers that are configured like managed ones.
pub(crate) fn between((source, target): Pair) -> FixtureOptions {
    let options =
        DatabaseOptions::default().line("event-scheduler=ON").line("log-bin-trust-function-creators=1");
    FixtureOptions {
        source: (source, options.clone()),
        target: (target, options),
        ..FixtureOptions::new(ClusterOptions { masters: 1, workers: 2, ..ClusterOptions::default() })
    }
}

/// Runs `scenario` with the application on the first source. The task has all objects, and has not been started.
pub(crate) async fn with_migration(
    mut options: FixtureOptions,
    scenario: impl AsyncFnOnce(&mut Migration) -> Result<()>,
) -> Result<()> {
    options.cluster.holds = true;
    let mut migration = Migration::prepare(options, TASK, &SOURCES, &["shop"]).await?;
    application::install(&migration.source).await?;
    migration.task.extra.push(ALL_OBJECTS.to_owned());
    migration.run(scenario).await
}

/// The output of `dmctl cutover`.
pub(crate) struct Report {
    pub code: i32,
    pub json: Json,
    pub stderr: String,
}

impl Report {
    /// Fails unless the command has ended in `stage` with the matching exit code.
    pub(crate) fn expect(self, stage: &str, succeeded: bool) -> Result<Self> {
        ensure!(
            self.json["stage"] == stage && (self.code == 0) == succeeded,
            "exit code {}: {:#}",
            self.code,
            self.json
        );
        Ok(self)
    }

    /// Fails unless the switch was undone because of a failure that mentions `text`.
    pub(crate) fn expect_undone(self, text: &str) -> Result<Self> {
        ensure!(self.json["failure"].to_string().contains(text), "no failure with {text:?}: {:#}", self.json);
        self.expect("undone", false)
    }

    pub(crate) fn checks(&self, state: &str) -> Vec<&Json> {
        self.json["checks"].as_array().into_iter().flatten().filter(|check| check["state"] == state).collect()
    }

    /// Fails unless a line of the checklist has this name and state, and mentions `text`.
    pub(crate) fn assert_check(&self, name: &str, state: &str, text: &str) -> Result<()> {
        let found = self
            .checks(state)
            .iter()
            .any(|check| check["name"] == name && check["message"].to_string().contains(text));
        ensure!(found, "no {state} line {name:?} with {text:?}: {:#}", self.json);
        Ok(())
    }
}

pub(crate) fn strings(list: &Json) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(Json::as_str).collect()
}

#[ext(CutoverCommands)]
pub(crate) impl Migration {
    /// Runs the GRANT statements of the dry run as printed, until it has no blocker.
    async fn grant_as_advised(&self, args: &[&str]) -> Result<()> {
        let mut previous = Vec::new();
        loop {
            let report = self.dry_run(args).await?;
            let grants: Vec<String> = report
                .checks("blocker")
                .iter()
                .flat_map(|check| strings(&check["statements"]))
                .map(str::to_owned)
                .collect();
            match report.code {
                0 => return Ok(()),
                _ if grants == previous => {
                    bail!("the advice does not remove the blockers: {:#}", report.json)
                }
                _ => previous.clone_from(&grants),
            }
            for grant in &grants {
                let server = if grant.contains("dm_source") { &self.source } else { &self.target };
                server.run(&[grant]).await?;
            }
        }
    }

    /// Waits until `task`, which may be the reverse task, is running and synced.
    async fn wait_task_synced(&self, task: &str) -> Result<()> {
        wait_until(TIMEOUT, &format!("task {task} to be synced"), async || {
            let status = self.cluster.dmctl(&["query-status", task]).await?.success()?;
            let is_synced =
                |subtask: &Json| subtask["stage"] == "Running" && subtask["sync"]["synced"] == true;
            ensure!(
                status["sources"]
                    .as_array()
                    .context("no sources")?
                    .iter()
                    .all(|source| is_synced(&source["subTaskStatus"][0])),
                "{status}"
            );
            Ok(true)
        })
        .await
    }

    /// Waits until the status of `task` contains `text`.
    async fn wait_for_status_with(&self, task: &str, text: &str) -> Result<()> {
        wait_until(TIMEOUT, text, async || {
            let status = self.cluster.dmctl(&["query-status", task]).await?.json()?.to_string();
            ensure!(status.contains(text), "{status}");
            Ok(true)
        })
        .await
    }

    /// Gives the first source an address that can move. The task must not have started.
    async fn put_source_behind_proxy(&self) -> Result<Proxy> {
        let address = Proxy::start(self.source.port()).await?;
        self.command(&["operate-source", "stop", SOURCES[0]]).await?;
        self.cluster
            .create_source(&SourceFile {
                port: address.port(),
                gtid: true,
                ..SourceFile::new(SOURCES[0], &self.source)
            })
            .await?;
        Ok(address)
    }

    async fn cutover(&self, args: &[&str]) -> Result<Report> {
        let output = self.cluster.dmctl(&[&["cutover", TASK, "--output", "json"], args].concat()).await?;
        Ok(Report { code: output.code, json: output.json()?, stderr: output.stderr })
    }

    async fn dry_run(&self, args: &[&str]) -> Result<Report> {
        self.cutover(&[&["--dry-run", "--admin", "root"], args].concat()).await
    }

    async fn try_switch(&self, args: &[&str]) -> Result<Report> {
        self.cutover(&[&["--yes", "--admin", "root"], args].concat()).await
    }

    async fn switch(&self, args: &[&str]) -> Result<Report> {
        self.try_switch(args).await?.expect("switched", true)
    }

    async fn wait_status(&self, description: &str, reached: impl Fn(&Json) -> bool) -> Result<Report> {
        wait_until_value(TIMEOUT, description, async || {
            let report = self.cutover(&["--status"]).await?;
            ensure!(reached(&report.json), "{:#}", report.json);
            Ok(Some(report))
        })
        .await
    }

    /// Runs a switch, and `action` while the coordinator is held at `point`.
    async fn switch_held_at(
        &self,
        point: &str,
        args: &[&str],
        action: impl AsyncFnOnce() -> Result<()>,
    ) -> Result<Report> {
        let hold = self.hold_at(&format!("cutover_{point}")).await?;
        let interfere = async {
            hold.wait().await?;
            action().await?;
            hold.release()
        };
        Ok(tokio::try_join!(Box::pin(self.try_switch(args)), Box::pin(interfere))?.0)
    }

    /// Starts a switch, and kills `dmctl` when the coordinator has reached `point`.
    async fn switch_up_to(&self, point: &str, args: &[&str]) -> Result<Hold> {
        let hold = self.hold_at(&format!("cutover_{point}")).await?;
        tokio::select! {
            report = self.try_switch(args) => bail!("the switch ended before {point}: {:#}", report?.json),
            held = hold.wait() => held?,
        }
        Ok(hold)
    }

    /// Fails unless a command is rejected with the error `code`.
    async fn assert_rejected(&self, args: &[&str], code: u32) -> Result<()> {
        let output = self.cluster.dmctl(args).await?;
        let text = format!("{}{}", output.stdout, output.stderr);
        ensure!(output.success().is_err() && text.contains(&code.to_string()), "{args:?}: {text}");
        Ok(())
    }
}
