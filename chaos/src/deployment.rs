//! Two databases and a cluster between them.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Diff, Pair, Server, SourceFile, TaskFile,
    compare_databases, wait_until, wait_until_value, within,
};
use mysql_async::prelude::Queryable as _;

/// Name of the one source.
pub const SOURCE: &str = "mysql-replica-01";
/// Name of the one task.
pub const TASK: &str = "migration";

/// `syncer-thread` of [`Deployment::start_on_lanes`].
pub const LANES: u64 = 4;

const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the target may take to match the source after the last write.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);

/// A source, a target and a cluster of real processes.
pub struct Deployment {
    // Declared first, so that the cluster is dropped before the databases that it uses.
    pub cluster: Cluster,
    pub source: Database,
    pub target: Database,
}

impl Deployment {
    /// Starts an empty source, a target and a cluster.
    pub async fn start(servers: Pair, masters: usize, workers: usize) -> Result<Self> {
        Self::start_with(servers, masters, workers, DatabaseOptions::default()).await
    }

    /// Starts a source and a target with `options`, and a cluster.
    pub async fn start_with(
        (source, target): Pair,
        masters: usize,
        workers: usize,
        options: DatabaseOptions,
    ) -> Result<Self> {
        let cluster = ClusterOptions { masters, workers, ..ClusterOptions::default() };
        Self::start_cluster((source, target), cluster, options).await
    }

    /// Starts a source and a target with `options`, and a cluster with the options in `cluster`.
    pub async fn start_cluster(
        (source, target): Pair,
        cluster: ClusterOptions,
        options: DatabaseOptions,
    ) -> Result<Self> {
        let source = Database::start(source, options.clone()).await.context("cannot start the source")?;
        let target = Database::start(target, options).await.context("cannot start the target")?;
        let cluster = Cluster::start_with(cluster).await.context("cannot start the cluster")?;
        Ok(Self { cluster, source, target })
    }

    /// Creates the source and starts a task that migrates `schemas`. The files remain in the cluster's
    /// directory.
    pub async fn start_task(&self, schemas: &[&str]) -> Result<()> {
        self.run_task(&TaskFile::new(TASK, SOURCE, &self.target, schemas)).await
    }

    /// Creates the source and starts `task`.
    pub async fn run_task(&self, task: &TaskFile) -> Result<()> {
        let source = SourceFile::new(SOURCE, &self.source);
        self.cluster.create_source(&source).await.context("operate-source create")?;
        self.cluster.start_task(task).await.context("start-task")
    }

    /// Starts `task` with four concurrent lanes. The source must already exist.
    pub async fn start_on_lanes(&self, task: &TaskFile) -> Result<()> {
        let mut task = task.clone();
        task.instance.push(format!("syncer-thread: {LANES}"));
        self.cluster.start_task(&task).await
    }

    /// Waits until every lane of the task has committed something.
    pub async fn wait_lanes(&self, timeout: Duration) -> Result<()> {
        wait_until(timeout, "every lane to commit", || self.all_lanes_have_committed()).await
    }

    /// Returns whether every lane of the task has committed something.
    pub async fn all_lanes_have_committed(&self) -> Result<bool> {
        let sql = format!("SELECT COUNT(*) FROM dm_meta.{TASK}_lane WHERE stream=0 AND lane>=0 AND seq>0");
        Ok(self.query_target::<u64>(&sql).await? == Some(LANES))
    }

    /// Runs a query on the target and returns its first row.
    pub async fn query_target<T>(&self, sql: &str) -> Result<Option<T>>
    where
        T: mysql_async::prelude::FromRow + Send + 'static,
    {
        let mut conn = self.target.conn().await?;
        within(QUERY_TIMEOUT, format!("on the target: {sql}"), conn.query_first(sql)).await
    }

    /// Waits until the load has finished and the task replicates the binlog.
    pub async fn wait_syncing(&self, timeout: Duration) -> Result<()> {
        self.cluster.wait_subtask(timeout, (TASK, SOURCE), ("Running", "Sync")).await.map(drop)
    }

    /// Waits until the source is bound, and returns the name of its worker.
    pub async fn worker(&self) -> Result<String> {
        wait_until_value(Duration::from_secs(30), "the source to be bound", || {
            self.cluster.bound_worker(SOURCE)
        })
        .await
    }

    /// Waits until all tables match, and returns the last comparison, which shows differences after a
    /// timeout. The writers must be stopped.
    pub async fn wait_equal(&self, schemas: &[&str]) -> Result<Diff> {
        let compare = || compare_databases(&self.source, &self.target, schemas);
        let equal = wait_until(CATCH_UP_TIMEOUT, "every table to be equal", || async {
            Ok(compare().await?.is_equal())
        })
        .await;
        let last = within(CATCH_UP_TIMEOUT, "the last comparison", compare());
        match equal {
            Ok(()) => last.await,
            Err(e) => last.await.context(e),
        }
    }
}

/// The server versions on the command line.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Servers {
    /// The source: mariadb, mysql (8.0), mysql-5.7, mysql-8.0, mysql-8.4, mysql-9.7, mariadb-10.5 or mariadb-11.8.
    #[arg(long, default_value = "mariadb", value_parser = Server::parse_source)]
    pub source: Server,
    /// The target, with the same names; mysql means 8.4.
    #[arg(long, default_value = "mariadb", value_parser = Server::parse_target)]
    pub target: Server,
}

impl Default for Servers {
    fn default() -> Self {
        Self { source: Server::MariaDb, target: Server::MariaDb }
    }
}

impl Servers {
    pub(crate) fn pair(self) -> Pair {
        (self.source, self.target)
    }
}
