//! The processes of the merge cases: two sources, a target, a master and a worker.
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use dm_tests::{DatabaseOptions, Fixture, FixtureOptions, Progress, SourceFile, poll};
use serde_json::Value as Json;

use crate::differential::{Setup, oracle::Oracle, snapshot::Observer};

pub(super) const TASK: &str = "merge";
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// A source decides again soon after another one has moved, so a wait counts as final only if it lasts. A wait that is
/// misjudged as final is ended by the advised command.
pub(super) const FINAL_WAIT: Duration = Duration::from_secs(3);

/// A cluster that many cases use in turn.
pub(super) struct MergeCluster {
    pub fixture: Fixture,
    pub sources: Vec<Observer>,
    pub target: Observer,
    pub oracle: Oracle,
}

/// A subtask as `query-status` shows it.
pub(super) struct Subtask(pub Json);

impl Subtask {
    pub(super) fn is_synced(&self) -> bool {
        self.0["sync"]["synced"] == true
    }

    pub(super) fn error(&self) -> Option<&Json> {
        self.0["result"]["errors"].get(0).filter(|_| self.0["stage"] == "Paused")
    }

    pub(super) fn findings(&self) -> String {
        self.0["findings"].to_string()
    }

    /// Returns why the subtask waits at a shard's statement, with its advice.
    pub(super) fn wait_at_statement(&self) -> Option<String> {
        self.0["sync"]["conflictMsg"].as_str().filter(|text| !text.is_empty()).map(str::to_owned)
    }

    /// Returns what the subtask waits for, with its advice.
    pub(super) fn wait(&self) -> Option<String> {
        self.wait_at_statement().or_else(|| self.findings().contains("51140").then(|| self.findings()))
    }
}

impl MergeCluster {
    /// Starts the servers. The sources `s0` and `s1` have the usual account, and `r0` and `r1` are the same servers with
    /// only the replication privileges.
    pub(super) async fn start((pair, gtid): Setup) -> Result<Self> {
        let mut options = FixtureOptions::between(pair, 1);
        options.source.1 = DatabaseOptions { gtid, ..DatabaseOptions::default() };
        options.extra_sources.push(options.source.clone());
        let fixture = Fixture::start_with(options).await?;
        let mut sources = Vec::new();
        for (number, server) in fixture.sources().enumerate() {
            sources.push(Observer::open(server, pair.0.flavor()).await?);
            server.create_user("replica", server.password(), "REPLICATION SLAVE, REPLICATION CLIENT").await?;
            let usual = SourceFile { gtid, ..SourceFile::new(&format!("s{number}"), server) };
            fixture.cluster.create_source(&usual).await?;
            let user = ("replica".to_owned(), server.password().to_owned());
            let file = fixture
                .cluster
                .write("source.yaml", &SourceFile { id: format!("r{number}"), user, ..usual }.yaml())?;
            // If the account is refused, the cases that use it fail.
            fixture.cluster.dmctl(&["operate-source", "create", &file.display().to_string()]).await?;
        }
        let mut target = Observer::open(&fixture.target, pair.0.flavor()).await?;
        let oracle = Oracle::new(pair, &mut target).await?;
        Ok(Self { fixture, sources, target, oracle })
    }

    pub(super) async fn subtasks(&self) -> Result<Vec<Subtask>> {
        let status = self.fixture.cluster.dmctl(&["query-status", TASK]).await?.json()?;
        let sources = status["sources"].as_array().with_context(|| status.to_string())?;
        Ok(sources.iter().map(|source| Subtask(source["subTaskStatus"][0].clone())).collect())
    }

    /// Waits until all subtasks are synced, or the others have named an error or a wait for `patience`.
    pub(super) async fn settle(&self, patience: Duration) -> Result<Vec<Subtask>> {
        let mut unchanged = (Vec::new(), Instant::now());
        poll(TIMEOUT, "the task to catch up or to name a reason", async || {
            let subtasks = self.subtasks().await?;
            let state =
                Vec::from_iter(subtasks.iter().map(|s| (s.is_synced(), s.error().is_some(), s.wait())));
            if state != unchanged.0 {
                unchanged = (state.clone(), Instant::now());
            }
            let is_named = state.iter().all(|(synced, failed, wait)| *synced || *failed || wait.is_some());
            if subtasks.iter().all(Subtask::is_synced) || (is_named && unchanged.1.elapsed() >= patience) {
                return Ok(Progress::Done(subtasks));
            }
            let status = Json::from_iter(subtasks.into_iter().map(|subtask| subtask.0));
            Ok(Progress::PendingBecause(anyhow!("{status}")))
        })
        .await
    }

    /// Runs a `dmctl` command line, and returns its output.
    pub(super) async fn dmctl(&self, line: &str) -> Result<String> {
        let output = self.fixture.cluster.dmctl(&shlex::split(line).context("unbalanced quotes")?).await?;
        Ok(output.stdout + &output.stderr)
    }

    /// Removes what a case has created.
    pub(super) async fn clean_up(&mut self) -> Result<()> {
        self.dmctl(&format!("stop-task {TASK}")).await?;
        for server in self.sources.iter_mut().chain([&mut self.target]) {
            server
                .run(
                    &["d1", "d2", "dm_meta"].map(|name| format!("DROP DATABASE IF EXISTS {name}")).join("; "),
                )
                .await?;
            server.clear_cache();
        }
        Ok(())
    }
}
