//! Compares sync with the target's own replica on the schemas and transactions of typical applications.
mod order_entry;
mod sql;
mod workloads;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use dm_tests::{Database, TaskFile, compare_databases, within};
use mysql_async::{Conn, prelude::Queryable};

pub use self::workloads::Application;
use super::{
    Servers,
    replica::{gtid_position, start_replica},
    setting::Setting,
    sync::{CatchUp, start_servers, time_backlog},
    table::{Goal, Table, format_seconds},
    workload::SCHEMA,
};
use crate::deployment::{Deployment, SOURCE, TASK};

const TIMEOUT: Duration = Duration::from_secs(1800);
const REPLICA_THREADS: u32 = 4;

/// The options of `dm-chaos bench-workloads`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Run only these workloads.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<Application>,
    /// Measure this many backlogs of each workload, and report the median ratio.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=9))]
    pub repeat: u32,
    /// Divide the rows and transactions by this number, for a quick trial.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub shrink: u32,
    #[command(flatten)]
    pub servers: Servers,
}

/// Measures the workloads, and prints a Markdown table.
pub async fn run(options: &Options) -> Result<()> {
    let mut table = Table::default();
    measure(options, &mut table).await?;
    table.print();
    Ok(())
}

/// Measures the workloads, and adds their results to `table`.
pub(super) async fn measure(options: &Options, table: &mut Table) -> Result<()> {
    let (deployment, replicas) = start_servers(options.servers, Setting::default(), "1G", 1).await?;
    let bench = Bench { options, deployment: &deployment, replica: &replicas[0] };
    let result = Box::pin(bench.measure_all(table)).await;
    if result.is_err() {
        deployment.cluster.keep();
    }
    result.with_context(|| deployment.cluster.log_tails())
}

struct Bench<'a> {
    options: &'a Options,
    deployment: &'a Deployment,
    replica: &'a Database,
}

impl Bench<'_> {
    async fn measure_all(&self, table: &mut Table) -> Result<()> {
        let mut source = self.start_replication().await?;
        let mut small_delete = None;
        for &application in Application::value_variants() {
            if !self.options.only.is_empty() && !self.options.only.contains(&application) {
                continue;
            }

            let median = self.measure_application(&mut source, application).await?;
            let label = format!("{}, into {}", application.description(), self.options.servers.target);
            match (median.native.first(), small_delete) {
                (Some(replica), _) => {
                    table.add_speed_ratio(&label, median.ours, ("replica", *replica), application.goal())
                }
                (None, Some(small)) => {
                    let times = [format_seconds(median.ours), format!("a tenth {}", format_seconds(small))];
                    table.add(&label, times, median.ours.div_duration_f64(small), application.goal());
                }
                (None, None) => table.add(&label, Default::default(), median.ours.as_secs_f64(), Goal::None),
            }
            if application == Application::KeylessDelete {
                small_delete = Some(median.ours);
            }
        }

        let Deployment { source, target, .. } = self.deployment;
        let diff = within(TIMEOUT, "compare", compare_databases(source, target, &[SCHEMA])).await?;
        ensure!(diff.is_equal(), "source and target differ after the benchmark: {diff}");
        Ok(())
    }

    /// Starts the task and prepares the replica. Returns a session on the source with a table of numbers.
    async fn start_replication(&self) -> Result<Conn> {
        let mut source = self.deployment.source.conn().await?;
        start_replica(&self.deployment.source, self.replica, &gtid_position(&mut source, TIMEOUT).await?)
            .await?;
        self.replica.run(&["STOP REPLICA"]).await?;

        source.query_drop(format!("CREATE DATABASE {SCHEMA} CHARACTER SET utf8mb4; USE {SCHEMA}")).await?;
        source.query_drop("CREATE TABLE settings (id INT PRIMARY KEY)").await?;
        source.query_drop("CREATE TEMPORARY TABLE numbers (i INT PRIMARY KEY)").await?;
        for first in (0..workloads::MAX_ROWS / self.options.shrink).step_by(20_000) {
            let numbers = sql::list(first..first + 20_000, |i| format!("({i})"));
            source.query_drop(format!("INSERT INTO numbers VALUES {numbers}")).await?;
        }

        let tenants = format!("{}*", workloads::TENANT_PREFIX);
        let mut task = TaskFile::new(TASK, SOURCE, &self.deployment.target, &[SCHEMA, &tenants]);
        task.instance.push(format!("syncer-thread: {REPLICA_THREADS}"));
        self.deployment.run_task(&task).await?;
        self.deployment.wait_syncing(TIMEOUT).await?;
        Ok(source)
    }

    /// Creates an application's tables, and returns the backlog with the median ratio.
    async fn measure_application(&self, source: &mut Conn, application: Application) -> Result<CatchUp> {
        let Options { shrink, repeat, .. } = *self.options;
        let replicas =
            Vec::from_iter(application.runs_on_replica().then_some((self.replica, REPLICA_THREADS)));
        let mut apply = async |statements: Vec<String>| {
            self.deployment.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
            for sql in statements {
                within(TIMEOUT, format!("write the backlog of {application:?}"), source.query_drop(sql))
                    .await?;
            }
            time_backlog(self.deployment, &replicas).await
        };

        apply(application.schema(shrink)).await?;
        let mut runs = Vec::new();
        for round in 0..repeat {
            let run = apply(application.backlog(round, shrink)).await?;
            println!(
                "{application:?}: raft-dm {:.2?}, replica {:.2?}; first rows after {:.0?}; CPU of the worker {:.2?}, the target {:.2?}, \
                 the replica {:.2?}; {} MiB",
                run.ours, run.native, run.start, run.worker_cpu, run.target_cpu, run.native_cpu, run.peak_mib
            );
            runs.push(run);
        }

        let ratio =
            |run: &CatchUp| run.native.first().map_or(1.0, Duration::as_secs_f64) / run.ours.as_secs_f64();
        runs.sort_by(|a, b| ratio(a).total_cmp(&ratio(b)));
        Ok(runs.swap_remove((runs.len() - 1) / 2))
    }
}
