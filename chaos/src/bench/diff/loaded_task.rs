//! A loaded task on which diffs are timed and their results checked.
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{FixtureOptions, Migration, Proxy, within};
use mysql_async::OptsBuilder;

use super::{
    options::Options,
    select::{CONNECTIONS, time_select_all},
};
use crate::{
    bench::{
        load::shape::{Shape, Table, fill, schemas},
        setting::Setting,
        usage::ProcessUsage,
    },
    deployment::{SOURCE, TASK},
    diff::{DiffCommand, DiffReport, IdleTask, TableState, wait_idle},
};

const TIMEOUT: Duration = Duration::from_secs(1800);
const WORKER: &str = "w1";

/// The numbers of missing, extra and different rows that were planted in the first table.
type Damage = [u64; 3];
pub(super) const NO_DAMAGE: Damage = [0; 3];

/// Whether the tables have their primary key and secondary index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keys {
    Kept,
    Dropped,
}

/// The measurements of one `dmctl diff` command.
#[derive(Clone, Copy)]
pub(super) struct DiffMeasurement {
    pub time: Duration,
    /// The worker's peak resident memory.
    pub peak_mib: u64,
    /// The share of the rows that were compared by server-side checksums.
    pub checksum_percent: f64,
}

/// Two servers with the same sysbench tables, and a synced task between them.
pub(super) struct LoadedTask {
    migration: Migration,
    tables: Vec<Table>,
}

impl LoadedTask {
    /// Starts the servers and a cluster, and loads `count` tables of `rows` rows each over direct connections.
    pub(super) async fn load(options: &Options, count: u32, rows: u32, keys: Keys) -> Result<Self> {
        let (from, to) = options.servers.pair();
        println!("{from} to {to}: loading {count} tables of {rows} rows");
        let setting = Setting { default_servers: options.default_servers, ..Setting::default() };
        let mut servers = FixtureOptions::between((from, to), 1);
        servers.source.1 = setting.server(from, "2G");
        servers.target.1 = setting.server(to, "2G");
        let tables = Shape::FourTables.tables(Some(count), Some(rows));
        let mut migration = Migration::prepare(servers, TASK, &[SOURCE], &schemas(&tables)).await?;

        let source = &migration.source;
        for schema in schemas(&tables) {
            // The rows bypass the binlog. This statement gives the source a GTID, as every real source has.
            source.run(&[&format!("CREATE DATABASE {schema}")]).await?;
        }
        within(TIMEOUT, "fill the source", fill(source, &tables)).await?;
        if keys == Keys::Dropped {
            for name in tables.iter().map(Table::qualified_name) {
                source
                    .run(&[&format!(
                        "ALTER TABLE {name} MODIFY id INT NOT NULL, DROP PRIMARY KEY, DROP KEY k_1"
                    )])
                    .await?;
            }
        }

        migration
            .task
            .extra
            .push(format!("diff: {{connections: {CONNECTIONS}, method: {}}}", options.method));
        migration.cluster.start_task(&migration.task).await?;
        let mut loaded = Self { migration, tables };
        loaded.wait_replicating().await?;
        loaded.restart().await?;
        rustix::fs::sync();
        Ok(loaded)
    }

    /// Waits for the end of the load, which can take far longer than in a test.
    async fn wait_replicating(&self) -> Result<()> {
        self.migration.cluster.wait_subtask(TIMEOUT, (TASK, SOURCE), ("Running", "Sync")).await.map(drop)
    }

    /// Restarts the task in a new worker process, which holds no memory from the load or from another case.
    async fn restart(&mut self) -> Result<()> {
        let cluster = &mut self.migration.cluster;
        cluster.dmctl(&["stop-task", TASK]).await?.success()?;
        cluster.stop(WORKER).await?;
        cluster.restart(WORKER)?;
        cluster.wait_ready().await?;

        self.migration.bound_worker().await?;
        self.migration.cluster.start_task(&self.migration.task).await?;
        self.wait_replicating().await?;
        let idle = wait_idle(&self.migration.cluster, TASK, &[SOURCE], TIMEOUT).await?;
        ensure!(idle == IdleTask::Synced, "the task is paused:\n{}", self.migration.cluster.log_tails());
        Ok(())
    }

    /// Makes the task and the baseline reach the target through `proxy`.
    pub(super) async fn connect_through(&mut self, proxy: &Proxy) -> Result<()> {
        self.migration.task.target_port = proxy.port();
        self.restart().await
    }

    /// Starts a proxy to the target.
    pub(super) async fn start_proxy(&self) -> Result<Proxy> {
        let proxy = Proxy::start(self.migration.target.port()).await?;
        // Only connections that are opened after this call get the large window that a distant link needs.
        proxy.set_round_trip(Duration::ZERO);
        Ok(proxy)
    }

    /// Changes the first table's rows that match `condition` on the target. A second call restores them.
    pub(super) async fn toggle_rows(&self, condition: &str) -> Result<()> {
        let name = self.tables.first().context("no table")?.qualified_name();
        let update = format!("UPDATE {name} SET pad = REVERSE(pad) WHERE {condition}");
        self.migration.target.run(&["SET sql_log_bin = 0", &update]).await
    }

    /// Warms both servers' caches with a diff that must find one changed row, so that a diff that compares
    /// nothing cannot pass.
    pub(super) async fn warm_up(&self) -> Result<()> {
        self.toggle_rows("id = 1").await?;
        self.measure_diff("warm-up with one changed row", [0, 0, 1]).await?;
        self.toggle_rows("id = 1").await
    }

    /// Times the whole `dmctl diff` command. Fails unless it finds exactly `damage`.
    pub(super) async fn measure_diff(&self, label: &str, damage: Damage) -> Result<DiffMeasurement> {
        let cluster = &self.migration.cluster;
        let command = DiffCommand::new(cluster, TIMEOUT)?;
        let pid = cluster.member(WORKER)?.pid()?;
        let worker = ProcessUsage::for_pid(pid);
        worker.reset_peak_memory()?;

        let cpu = self.cpu_times(pid)?;
        let began = Instant::now();
        let report = cluster.attach_logs(command.run(TASK).await)?;
        let time = began.elapsed();
        let peak_mib = worker.peak_mib()?;
        cluster.attach_logs(self.check_report(&report, damage))?;

        let checksum_percent = 100.0 * report.checksum_rows as f64 / report.rows as f64;
        let cpu = self.describe_cpu(pid, cpu)?;
        println!("  {label}: diff {time:.2?}; {cpu}; {peak_mib} MiB, {checksum_percent:.0}% by checksum");
        Ok(DiffMeasurement { time, peak_mib, checksum_percent })
    }

    /// Times the baseline over the task's link to the target.
    pub(super) async fn measure_select(&self, label: &str) -> Result<Duration> {
        let target =
            OptsBuilder::from_opts(self.migration.target.opts()).tcp_port(self.migration.task.target_port);
        let servers = [self.migration.source.opts(), target.into()];
        let pid = std::process::id();
        let cpu = self.cpu_times(pid)?;
        let time = within(TIMEOUT, "read all tables", time_select_all(servers, &self.tables)).await?;
        println!("  {label}: SELECT * {time:.2?}; {}", self.describe_cpu(pid, cpu)?);
        Ok(time)
    }

    fn check_report(&self, report: &DiffReport, damage: Damage) -> Result<()> {
        let listed = report.tables.len();
        let count = self.tables.len();
        ensure!(listed == count, "the diff lists {listed} of {count} tables");

        for (n, table) in self.tables.iter().enumerate() {
            let name = table.qualified_name();
            let rows = u64::from(table.rows);
            let found = report.tables.iter().find(|found| found.table == name);
            let found = found.with_context(|| format!("the diff does not list {name}"))?;
            let planted = if n == 0 { damage } else { NO_DAMAGE };
            let state = if planted == NO_DAMAGE { TableState::Equal } else { TableState::Different };
            ensure!(
                found.is_fully_compared()
                    && (found.state, found.rows, found.counts()) == (state, rows, planted),
                "the diff reports {found}; expected {rows} rows, and {planted:?} missing, extra and different"
            );
        }
        Ok(())
    }

    /// Returns the CPU times of the process `reader`, the source and the target.
    fn cpu_times(&self, reader: u32) -> Result<[Duration; 3]> {
        let cpu = |pid| ProcessUsage::for_pid(pid).cpu();
        Ok([cpu(reader)?, cpu(self.migration.source.pid()?)?, cpu(self.migration.target.pid()?)?])
    }

    fn describe_cpu(&self, reader: u32, before: [Duration; 3]) -> Result<String> {
        let now = self.cpu_times(reader)?;
        let [reader, source, target] =
            std::array::from_fn(|n| now[n].saturating_sub(before[n]).as_secs_f64());
        Ok(format!(
            "CPU of the reader {reader:.1} s, of the source {source:.1} s, of the target {target:.1} s"
        ))
    }
}
