//! One task with its servers and its cluster.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::{
    Cluster, Database, Fixture, FixtureOptions, Hold, SourceFile, TaskFile, compare_databases, wait_until,
    wait_until_value,
};

const TIMEOUT: Duration = Duration::from_secs(120);

/// A task with its servers and its cluster. Dropping it kills all processes.
///
/// The tests of a feature add their own commands in an extension trait. `Target` is another type than [`Database`]
/// where a test knows only the target's address.
#[derive(Debug)]
pub struct Migration<Target = Database> {
    /// The masters and workers. Declared first, so that they are killed before the servers that they use.
    pub cluster: Cluster,
    /// The first source server.
    pub source: Database,
    /// Further source servers.
    pub extra_sources: Vec<Database>,
    /// The target server.
    pub target: Target,
    /// The task's file, which a test may change before it starts the task.
    pub task: TaskFile,
}

impl Migration {
    /// Starts the servers and the cluster, and creates a source for each source server, with the next of
    /// `source_ids`. The task migrates `schemas` from all sources, and is not started.
    pub async fn prepare(
        options: FixtureOptions,
        task: &str,
        source_ids: &[&str],
        schemas: &[&str],
    ) -> Result<Self> {
        let gtid = options.source.1.gtid;
        let fixture = Fixture::start_with(options).await?;
        let mut task = TaskFile { sources: Vec::new(), ..fixture.task_file(task, "", schemas) };
        for (index, server) in fixture.sources().enumerate() {
            let id = *source_ids.get(index).context("a source server has no id")?;
            fixture.cluster.create_source(&SourceFile { gtid, ..SourceFile::new(id, server) }).await?;
            task.sources.push(id.to_owned());
        }
        let Fixture { cluster, source, extra_sources, target } = fixture;
        Ok(Self { cluster, source, extra_sources, target, task })
    }

    /// Runs `scenario`, and adds the members' last log lines to its error.
    pub async fn run(mut self, scenario: impl AsyncFnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let outcome = Box::pin(scenario(&mut self)).await;
        self.cluster.attach_logs(outcome)
    }

    /// Gives the task's accounts every privilege, as on self-managed servers.
    pub async fn grant_everything(&self) -> Result<()> {
        for source in self.sources() {
            source.run(&["GRANT ALL ON *.* TO dm_source WITH GRANT OPTION"]).await?;
        }
        self.target.run(&["GRANT ALL ON *.* TO dm_target WITH GRANT OPTION"]).await
    }

    /// Checks, independently of raft-dm, that the task's databases are equal on the first source and the target.
    pub async fn assert_same_data(&self) -> Result<()> {
        let schemas: Vec<&str> = self.task.schemas.iter().map(String::as_str).collect();
        let diff = compare_databases(&self.source, &self.target, &schemas).await?;
        ensure!(diff.is_equal(), "the independent comparison found differences: {diff}");
        Ok(())
    }

    /// Waits until [`Self::assert_same_data`] holds, for tests in which changes may still be in transit.
    pub async fn wait_same_data(&self) -> Result<()> {
        wait_until(TIMEOUT, "the same rows", async || self.assert_same_data().await.map(|()| true)).await
    }
}

impl<Target> Migration<Target> {
    /// Returns all source servers, beginning with [`Self::source`].
    pub fn sources(&self) -> impl Iterator<Item = &Database> {
        std::iter::once(&self.source).chain(&self.extra_sources)
    }

    /// Runs a `dmctl` command that must succeed.
    pub async fn command(&self, args: &[&str]) -> Result<()> {
        self.cluster.dmctl(args).await?.success().map(drop)
    }

    /// Starts the task, and waits until it is synced.
    pub async fn start_task(&self) -> Result<()> {
        self.cluster.start_task(&self.task).await?;
        self.wait_replicated().await
    }

    /// Waits until the task is running and synced. Fails at once if an error pauses the task.
    pub async fn wait_replicated(&self) -> Result<()> {
        for source in &self.task.sources {
            self.cluster.wait_subtask(TIMEOUT, (&self.task.name, source), ("Running", "Sync")).await?;
        }
        self.wait_synced().await
    }

    /// Waits until the task reports `synced` for every source, which a paused task can do too.
    pub async fn wait_synced(&self) -> Result<()> {
        wait_until(TIMEOUT, "the task to be synced", async || {
            for source in &self.task.sources {
                let status = self.cluster.subtask(&self.task.name, source).await?.unwrap_or_default();
                ensure!(status["sync"]["synced"] == true, "{status}");
            }
            Ok(true)
        })
        .await
    }

    /// Waits until the first source is bound, and returns its worker.
    pub async fn bound_worker(&self) -> Result<String> {
        wait_until_value(TIMEOUT, "a bound worker", || self.cluster.bound_worker(&self.task.sources[0])).await
    }

    /// Waits until the first source has moved away from `worker`.
    pub async fn wait_for_takeover_from(&self, worker: &str) -> Result<()> {
        wait_until(TIMEOUT, "another worker", async || Ok(self.bound_worker().await? != worker)).await
    }

    /// Kills the first source's worker, waits until another worker has the source, and restarts the killed worker.
    pub async fn kill_worker(&mut self) -> Result<()> {
        let worker = self.bound_worker().await?;
        self.cluster.kill9(&worker)?;
        self.wait_for_takeover_from(&worker).await?;
        self.cluster.restart(&worker)
    }

    /// Makes the first source's worker stop at a hold point.
    pub async fn hold_at(&self, point: &str) -> Result<Hold> {
        self.cluster.hold_at(&self.bound_worker().await?, point)
    }
}
