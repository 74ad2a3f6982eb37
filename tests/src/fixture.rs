//! The common set-up of cluster-level tests: source and target servers with a cluster between them.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use serde_json::Value as Json;

use crate::{
    cluster::{Cluster, ClusterOptions, SourceFile, TaskFile},
    compare::compare_databases,
    database::{Database, DatabaseOptions, Server},
    pairs::Pair,
    wait::wait_until,
};

/// The version and the settings of a database server.
pub type ServerSpec = (Server, DatabaseOptions);

/// Starts a source and a target concurrently, and returns them in that order.
pub async fn start_source_and_target(source: ServerSpec, target: ServerSpec) -> Result<(Database, Database)> {
    tokio::try_join!(Database::start(source.0, source.1), Database::start(target.0, target.1))
}

/// The servers and the cluster that a [`Fixture`] starts.
#[derive(Debug, Clone)]
pub struct FixtureOptions {
    /// The masters and workers.
    pub cluster: ClusterOptions,
    /// The first source server.
    pub source: ServerSpec,
    /// Further source servers.
    pub extra_sources: Vec<ServerSpec>,
    /// The target server.
    pub target: ServerSpec,
}

impl FixtureOptions {
    /// Returns options for `cluster` between two MariaDB servers with default settings.
    pub fn new(cluster: ClusterOptions) -> Self {
        let mariadb = (Server::MariaDb, DatabaseOptions::default());
        Self { cluster, source: mariadb.clone(), extra_sources: Vec::new(), target: mariadb }
    }

    /// Returns options for one master and `workers` workers between two servers with default settings.
    pub fn between((source, target): Pair, workers: usize) -> Self {
        Self {
            source: (source, DatabaseOptions::default()),
            target: (target, DatabaseOptions::default()),
            ..Self::new(ClusterOptions { masters: 1, workers, ..ClusterOptions::default() })
        }
    }
}

/// Running source and target servers and a cluster. Dropping the fixture kills all of them.
#[derive(Debug)]
pub struct Fixture {
    /// The masters and workers. Declared first, so that they are killed before the servers that they use.
    pub cluster: Cluster,
    /// The first source server.
    pub source: Database,
    /// Further source servers, in the order of [`FixtureOptions::extra_sources`].
    pub extra_sources: Vec<Database>,
    /// The target server.
    pub target: Database,
}

impl Fixture {
    /// Starts a cluster of the given size between two empty MariaDB servers.
    pub async fn start(masters: usize, workers: usize) -> Result<Self> {
        Self::start_with(FixtureOptions::new(ClusterOptions {
            masters,
            workers,
            ..ClusterOptions::default()
        }))
        .await
    }

    /// Starts the servers and the cluster concurrently. The cluster has no sources or tasks yet.
    pub async fn start_with(options: FixtureOptions) -> Result<Self> {
        let FixtureOptions { cluster, source, extra_sources, target } = options;
        let ((source, target), extra_sources, cluster) = tokio::try_join!(
            Box::pin(start_source_and_target(source, target)),
            try_join_all(extra_sources.into_iter().map(|(server, options)| Database::start(server, options))),
            Box::pin(Cluster::start_with(cluster)),
        )?;
        Ok(Self { cluster, source, extra_sources, target })
    }

    /// Starts a cluster between two servers that are already running.
    pub async fn start_between(source: Database, target: Database, cluster: ClusterOptions) -> Result<Self> {
        Ok(Self { cluster: Cluster::start_with(cluster).await?, source, extra_sources: Vec::new(), target })
    }

    /// Kills the cluster, then starts an empty one, which may use the same ports. The servers keep running.
    pub async fn replace_cluster(mut self, options: ClusterOptions) -> Result<Self> {
        drop(self.cluster);
        self.cluster = Cluster::start_with(options).await?;
        Ok(self)
    }

    /// Returns all source servers, beginning with [`Self::source`].
    pub fn sources(&self) -> impl Iterator<Item = &Database> {
        std::iter::once(&self.source).chain(&self.extra_sources)
    }

    /// Returns the default source file for the first source server.
    pub fn source_file(&self, source_id: &str) -> SourceFile {
        SourceFile::new(source_id, &self.source)
    }

    /// Returns the default file of a task that migrates `schemas` from a source to the target.
    pub fn task_file(&self, task: &str, source_id: &str, schemas: &[&str]) -> TaskFile {
        TaskFile::new(task, source_id, &self.target, schemas)
    }

    /// Adds the first source server to the cluster as `source_id`.
    pub async fn create_source(&self, source_id: &str) -> Result<()> {
        self.cluster.create_source(&self.source_file(source_id)).await
    }

    /// Starts a task with default settings that migrates `schemas` from a source to the target.
    pub async fn start_task(&self, task: &str, source_id: &str, schemas: &[&str]) -> Result<()> {
        self.cluster.start_task(&self.task_file(task, source_id, schemas)).await
    }

    /// Returns the `sync` section that `query-status` prints for a subtask. Fails if the subtask is not listed.
    pub async fn sync_status(&self, task: &str, source_id: &str) -> Result<Json> {
        let status = self.cluster.subtask(task, source_id).await?;
        Ok(status.with_context(|| format!("task {task} has no subtask on source {source_id}"))?["sync"]
            .clone())
    }

    /// Waits until a subtask has finished its load and is replicating the binlog.
    pub async fn wait_replicating(&self, timeout: Duration, task: &str, source_id: &str) -> Result<()> {
        self.cluster.wait_subtask(timeout, (task, source_id), ("Running", "Sync")).await.map(drop)
    }

    /// Waits until `query-status` reports `"synced": true` for a subtask.
    pub async fn wait_synced(&self, timeout: Duration, task: &str, source_id: &str) -> Result<()> {
        wait_until(timeout, &format!("task {task} to be synced"), async || {
            let sync = self.sync_status(task, source_id).await?;
            ensure!(sync["synced"] == true, "{sync}");
            Ok(true)
        })
        .await
    }

    /// Waits until `schemas` have the same tables and rows on the first source and on the target.
    pub async fn wait_equal(&self, timeout: Duration, schemas: &[&str]) -> Result<()> {
        wait_until(timeout, "the target to equal the source", async || {
            let diff = compare_databases(&self.source, &self.target, schemas).await?;
            ensure!(diff.is_equal(), "{diff}");
            Ok(true)
        })
        .await
    }
}
