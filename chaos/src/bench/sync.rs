//! Compares sync with the target's own replication: catching up on several kinds of backlog, and the lag at a steady
//! write rate.
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Cluster, Database, Flavor, Server, SourceFile, TaskFile, compare_databases, wait_until, within,
};
use mysql_async::{Conn, Row, prelude::Queryable};

use super::{
    Servers, lag, median_run, percentile,
    replica::{gtid_position, start_replica, time_catch_up, wait_for_position},
    server_usage::wait_until_idle,
    setting::{Links, Setting},
    usage::ProcessUsage,
    workload::{self, SCHEMA, Workload},
};
use crate::deployment::{Deployment, SOURCE, TASK};

const TIMEOUT: Duration = Duration::from_secs(1800);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The write rate while the lag is measured.
const TPS: u32 = 500;
const LAG_TIME: Duration = Duration::from_secs(10);
const LAG_RUNS: usize = 3;
/// The number of parallel threads of each replica.
const THREADS: [u32; 2] = [1, 4];

/// The options of `dm-chaos bench-sync`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The number of row changes in each backlog. Runs with durable flushing use a tenth of it.
    #[arg(long, default_value_t = 1_000_000)]
    pub rows: u32,
    /// Run only the backlogs whose name contains this text, or only the lag measurement with `lag`.
    #[arg(long)]
    pub only: Option<String>,
    /// Skip the replicas and, without `--only lag`, the lag measurement. Implied by `--distance` and `--bandwidth`,
    /// which would not slow the replicas down.
    #[arg(long)]
    pub no_rivals: bool,
    /// Use the compressed protocol with both servers.
    #[arg(long)]
    pub compress: bool,
    /// Measure this many backlogs of each kind, and report the one with raft-dm's median time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub repeat: u32,
    #[command(flatten)]
    pub servers: Servers,
    #[command(flatten)]
    pub setting: Setting,
}

/// The measurements for one backlog.
pub struct BacklogResults {
    pub flush: &'static str,
    pub workload: Workload,
    pub distance: Option<u64>,
    pub rows: u64,
    pub times: CatchUp,
}

/// The time and the resources that applying a backlog has taken.
pub struct CatchUp {
    /// From `resume-task` until the first rows are committed, and until all are.
    pub start: Duration,
    pub ours: Duration,
    /// The time of each replica.
    pub native: Vec<Duration>,
    pub peak_mib: u64,
    pub worker_cpu: Duration,
    pub target_cpu: Duration,
    pub native_cpu: Duration,
}

/// Prints a table of backlogs, and the lag.
pub async fn run(options: &Options) -> Result<Vec<BacklogResults>> {
    let Setting { distance, bandwidth, .. } = options.setting;
    let has_rivals = !options.no_rivals && distance.is_none() && bandwidth.is_none();
    let replicas = if has_rivals { THREADS.len() } else { 0 };
    let (deployment, replicas) = start_servers(options.servers, options.setting, "512M", replicas).await?;
    let result = measure(&deployment, &replicas, options).await;
    if result.is_err() {
        deployment.cluster.keep();
    }
    result.with_context(|| deployment.cluster.log_tails())
}

/// Starts a deployment and `count` servers for replicas, with a buffer pool and a redo log of `size`.
pub(super) async fn start_servers(
    servers: Servers,
    setting: Setting,
    size: &str,
    count: usize,
) -> Result<(Deployment, Vec<Database>)> {
    let (from, to) = servers.pair();
    ensure!(
        count == 0 || (from.flavor() == to.flavor() && to != Server::MySql57),
        "the benchmark has no replica from {from} to {to}; use `bench-sync --no-rivals`"
    );

    let mut source = setting.server(from, size);
    let target = setting.server(to, size);
    if from == Server::MySql80 {
        // By default, a replica could apply only those transactions concurrently that committed together.
        source = source.line("binlog-transaction-dependency-tracking=WRITESET");
    }

    let deployment = Deployment {
        source: Database::start(from, source).await?,
        target: Database::start(to, target.clone()).await?,
        cluster: Cluster::start(1, 1).await?,
    };

    let mut replicas = Vec::new();
    for _ in 0..count {
        // The replicas write a binlog, as raft-dm's target does.
        replicas.push(Database::start(to, target.clone().line("log-slave-updates=ON")).await?);
    }
    Ok((deployment, replicas))
}

async fn measure(
    deployment: &Deployment,
    replicas: &[Database],
    options: &Options,
) -> Result<Vec<BacklogResults>> {
    let Options { rows, setting, .. } = *options;
    let mut conn = deployment.source.conn().await?;
    let at = gtid_position(&mut conn, TIMEOUT).await?;
    within(TIMEOUT, "fill the source", workload::create(&deployment.source)).await?;

    let Deployment { source, target, .. } = deployment;
    let links = Links::open(source, target, setting.distance.map(|_| 0), setting.bandwidth).await?;
    let mut source_file = SourceFile { port: links.source.port(), ..SourceFile::new(SOURCE, source) };
    let mut task =
        TaskFile { target_port: links.target.port(), ..TaskFile::new(TASK, SOURCE, target, &[SCHEMA]) };
    if options.compress {
        source_file.compress();
        task.compress();
    }
    deployment.cluster.create_source(&source_file).await?;
    deployment.start_on_lanes(&task).await?;
    deployment.wait_syncing(TIMEOUT).await?;

    let mut conns = Vec::new();
    for replica in replicas {
        within(TIMEOUT, "start a replica", start_replica(&deployment.source, replica, &at)).await?;
        conns.push(replica.conn().await?);
    }

    let end = gtid_position(&mut conn, TIMEOUT).await?;
    for conn in &mut conns {
        within(TIMEOUT, "a replica's copy", wait_for_position(conn, &end, TIMEOUT)).await?;
        conn.query_drop("STOP REPLICA").await?;
    }

    let is_lag_only = options.only.as_deref() == Some("lag");
    if !is_lag_only {
        print_backlog_header();
    }

    let flushes = match (setting.default_servers, replicas.is_empty()) {
        (true, _) => vec![("default", [1, u8::from(deployment.target.flavor() == Flavor::MySql)], rows)],
        (false, true) => vec![("relaxed", [2, 0], rows)],
        (false, false) => vec![("relaxed", [2, 0], rows), ("durable", [1, 1], rows / 10)],
    };

    let mut all = Vec::new();
    for (flush, settings, rows) in flushes {
        set_flush(deployment, replicas, settings).await?;
        let wanted = |w: &Workload| options.only.as_ref().is_none_or(|name| w.name().contains(name));
        for workload in Workload::ALL.into_iter().filter(wanted) {
            for distance in setting.distances() {
                links.target.set_distance(distance.unwrap_or_default());
                let mut runs = Vec::new();
                for _ in 0..options.repeat {
                    runs.push(
                        measure_backlog(deployment, replicas, (flush, workload, rows), distance).await?,
                    );
                }
                let figures = median_run(runs, |run| run.times.ours);
                figures.print();
                all.push(figures);
            }
        }
    }

    if is_lag_only || (options.only.is_none() && !replicas.is_empty()) {
        measure_lags(deployment, replicas, &mut conns).await?;
    }
    for target in replicas.iter().chain([&deployment.target]) {
        let diff =
            within(TIMEOUT, "compare", compare_databases(&deployment.source, target, &[SCHEMA])).await?;
        ensure!(diff.is_equal(), "source and target differ after the benchmark: {diff}");
    }
    Ok(all)
}

fn print_backlog_header() {
    println!(
        "{:<8} {:<32} {:>4} {:>9} {:>6} {:>9} {:>9} {:>9} {:>11} {:>11} {:>11} {:>8}",
        "flush",
        "transactions of",
        "RTT",
        "rows",
        "start",
        "raft-dm",
        "replica 1",
        "replica 4",
        "worker CPU",
        "target CPU",
        "replica CPU",
        "peak"
    );
    println!("{:>46} {:>16} {:>29} {:>35}", "ms", "s", "thousand rows/s", "microseconds of CPU per row");
}

/// Sets `innodb_flush_log_at_trx_commit` and `sync_binlog` on the target and on the replicas.
async fn set_flush(deployment: &Deployment, replicas: &[Database], [log, binlog]: [u8; 2]) -> Result<()> {
    let set = format!("SET GLOBAL innodb_flush_log_at_trx_commit = {log}, GLOBAL sync_binlog = {binlog}");
    for database in replicas.iter().chain([&deployment.target]) {
        database.run(&[&set]).await?;
    }
    Ok(())
}

/// Writes a backlog while the task is paused, then measures how long raft-dm and each replica take to apply
/// it.
async fn measure_backlog(
    deployment: &Deployment,
    replicas: &[Database],
    (flush, workload, rows): (&'static str, Workload, u32),
    distance: Option<u64>,
) -> Result<BacklogResults> {
    // Progress goes to stderr, so that stdout contains only the results.
    let progress = |what: &str| eprintln!("{flush}, {}: {what}", workload.name());
    deployment.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
    progress("writing the backlog");
    let rows =
        within(TIMEOUT, "write the backlog", workload::write(&deployment.source, workload, rows)).await?;
    progress("applying the backlog");
    let times = time_backlog(deployment, &Vec::from_iter(replicas.iter().zip(THREADS))).await?;
    Ok(BacklogResults { flush, workload, distance, rows, times })
}

/// Resumes the paused task, then each stopped replica with its number of threads, and measures how they catch up.
pub(super) async fn time_backlog(deployment: &Deployment, replicas: &[(&Database, u32)]) -> Result<CatchUp> {
    let mut conn = deployment.source.conn().await?;
    let end = gtid_position(&mut conn, TIMEOUT).await?;
    let binlog_end = binlog_end(&mut conn).await?;
    conn.disconnect().await?;

    let servers: Vec<&Database> = replicas
        .iter()
        .map(|(replica, _)| *replica)
        .chain([&deployment.source, &deployment.target])
        .collect();
    wait_until_idle(&servers).await?;

    let worker = ProcessUsage::for_pid(deployment.cluster.member(&deployment.worker().await?)?.pid()?);
    let target = ProcessUsage::for_pid(deployment.target.pid()?);
    let mut commits = CommitWatch::start(&deployment.target).await?;
    worker.reset_peak_memory()?;
    let worker_before = worker.cpu()?;
    let target_before = target.cpu()?;

    let began = Instant::now();
    let is_applied = AtomicBool::new(false);
    let applying = async {
        deployment.cluster.dmctl(&["resume-task", TASK]).await?.success()?;
        wait_applied(deployment, binlog_end).await?;
        is_applied.store(true, Ordering::Relaxed);
        Ok(())
    };
    let ((), [first, last]) = tokio::try_join!(applying, commits.first_and_last(&is_applied))?;
    let start = first - began;
    let ours = last - began;
    let worker_cpu = worker.cpu()? - worker_before;
    let target_cpu = target.cpu()? - target_before;
    let peak_mib = worker.peak_mib()?;

    let mut native = Vec::new();
    let mut native_cpu = Duration::ZERO;
    for (replica, threads) in replicas {
        let mut conn = replica.conn().await?;
        wait_until_idle(&servers).await?;
        let usage = ProcessUsage::for_pid(replica.pid()?);
        let before = usage.cpu()?;

        native.push(
            within(2 * TIMEOUT, "the replica", time_catch_up(&mut conn, *threads, &end, TIMEOUT)).await?,
        );
        native_cpu = usage.cpu()? - before;
        conn.query_drop("STOP REPLICA").await?;
    }
    Ok(CatchUp { start, ours, native, peak_mib, worker_cpu, target_cpu, native_cpu })
}

/// Watches the lane rows on the target. The worker's metrics can show a commit a tenth of a second late.
struct CommitWatch {
    conn: Conn,
    commits: Option<u64>,
}

impl CommitWatch {
    async fn start(target: &Database) -> Result<Self> {
        let mut watch = Self { conn: target.conn().await?, commits: None };
        watch.has_advanced().await?;
        Ok(watch)
    }

    async fn has_advanced(&mut self) -> Result<bool> {
        let sql = format!("SELECT SUM(seq) FROM dm_meta.{TASK}_lane WHERE stream = 0 AND lane >= 0");
        let commits = within(TIMEOUT, "read the lane rows", self.conn.query_first(sql)).await?;
        let has_advanced = commits > self.commits;
        self.commits = commits;
        Ok(has_advanced)
    }

    /// Returns when the first and the last batch of rows were seen, once `is_applied` is set.
    async fn first_and_last(&mut self, is_applied: &AtomicBool) -> Result<[Instant; 2]> {
        let mut seen: Option<[Instant; 2]> = None;
        loop {
            let is_last_poll = is_applied.load(Ordering::Relaxed);
            if self.has_advanced().await? {
                let now = Instant::now();
                let first = seen.map_or(now, |[first, _]| first);
                seen = Some([first, now]);
            }
            if is_last_poll {
                return seen.context("the backlog has no rows");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl BacklogResults {
    fn print(&self) {
        let speed = |time: &Duration| format!("{:.1}", self.rows as f64 / 1000.0 / time.as_secs_f64());
        let cpu = |time: Duration| format!("{:.1}", time.as_secs_f64() * 1e6 / self.rows as f64);
        println!(
            "{:<8} {:<32} {:>4} {:>9} {:>6.2} {:>9} {:>9} {:>9} {:>11} {:>11} {:>11} {:>4} MiB",
            self.flush,
            self.workload.name(),
            self.distance.unwrap_or_default(),
            self.rows,
            self.times.start.as_secs_f64(),
            speed(&self.times.ours),
            self.times.native.first().map(speed).unwrap_or_default(),
            self.times.native.last().map(speed).unwrap_or_default(),
            cpu(self.times.worker_cpu),
            cpu(self.times.target_cpu),
            self.times.native.last().map(|_| cpu(self.times.native_cpu)).unwrap_or_default(),
            self.times.peak_mib
        );
    }
}

/// Prints the lag of raft-dm with the replicas stopped, then the lag of each replica with the task paused.
async fn measure_lags(deployment: &Deployment, replicas: &[Database], conns: &mut [Conn]) -> Result<()> {
    println!("\nlag at {TPS} transactions/s in milliseconds, median of {LAG_RUNS} runs of {LAG_TIME:?}");
    println!("{:<36} {:>8} {:>8}", "", "p50", "p99");
    for (flush, settings) in [("durable", [1, 1]), ("relaxed", [2, 0])] {
        set_flush(deployment, replicas, settings).await?;
        print_lag(&format!("{flush}: raft-dm, 4 lanes"), &deployment.source, &deployment.target).await?;

        deployment.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
        for (n, conn) in conns.iter_mut().enumerate() {
            let end = source_position(deployment).await?;
            within(2 * TIMEOUT, "the replica", time_catch_up(conn, THREADS[n], &end, TIMEOUT)).await?;
            let label = format!("{flush}: replica, threads: {}", THREADS[n]);
            print_lag(&label, &deployment.source, &replicas[n]).await?;
        }

        for conn in conns.iter_mut() {
            let end = source_position(deployment).await?;
            within(TIMEOUT, "the replica", wait_for_position(conn, &end, TIMEOUT)).await?;
            conn.query_drop("STOP REPLICA").await?;
        }

        deployment.cluster.dmctl(&["resume-task", TASK]).await?.success()?;
        let mut source = deployment.source.conn().await?;
        wait_applied(deployment, binlog_end(&mut source).await?).await?;
        source.disconnect().await?;
    }

    // Let every replica catch up before the final comparison.
    let end = source_position(deployment).await?;
    for (n, conn) in conns.iter_mut().enumerate() {
        within(TIMEOUT, "the replica", time_catch_up(conn, THREADS[n], &end, TIMEOUT)).await?;
    }
    Ok(())
}

/// Returns the GTID position at the end of the source's binlog.
async fn source_position(deployment: &Deployment) -> Result<String> {
    let mut source = deployment.source.conn().await?;
    let end = gtid_position(&mut source, TIMEOUT).await?;
    source.disconnect().await?;
    Ok(end)
}

/// Measures the lag of `target` several times, and prints the median of each percentile.
async fn print_lag(label: &str, source: &Database, target: &Database) -> Result<()> {
    let mut runs = Vec::new();
    for _ in 0..LAG_RUNS {
        runs.push(within(TIMEOUT, label.to_owned(), lag::measure(source, target, TPS, LAG_TIME)).await?);
    }

    let [p50, p99] = [50, 99].map(|percent| {
        let lags = Vec::from_iter(runs.iter().map(|lags| lags.percentile(percent)));
        percentile(&lags, 50).unwrap_or_default().as_secs_f64() * 1000.0
    });
    println!("{label:<36} {p50:>8.2} {p99:>8.2}");
    Ok(())
}

/// Returns the sequence number and the end offset of the source's last binlog file.
pub(super) async fn binlog_end(conn: &mut Conn) -> Result<(f64, f64)> {
    #[expect(clippy::disallowed_methods, reason = "no proxy is in front of the benchmark's servers")]
    let is_renamed = ((8, 2, 0)..(10, 0, 0)).contains(&conn.server_version());
    let query = conn.query_first(if is_renamed { "SHOW BINARY LOG STATUS" } else { "SHOW MASTER STATUS" });
    let row: Option<Row> = within(TIMEOUT, "read the binlog's end", query).await?;
    let row = row.context("the binlog is off")?;
    let file: Option<String> = row.get(0);
    let pos: Option<u64> = row.get(1);
    let (file, pos) = file.zip(pos).context("the source returned no binlog position")?;

    let number = file
        .rsplit('.')
        .next()
        .and_then(|n| n.parse().ok())
        .context("the binlog file name has no sequence number")?;
    Ok((number, pos as f64))
}

/// Waits until the worker has applied the binlog up to `end` (file number, offset). Polls its metrics,
/// because starting `dmctl` repeatedly would distort the measurement.
pub(super) async fn wait_applied(deployment: &Deployment, end: (f64, f64)) -> Result<()> {
    let name = deployment.worker().await?;
    let worker = deployment.cluster.member(&name)?;
    let label = "node=\"syncer\"";
    wait_until(TIMEOUT, "the backlog to be applied", || async {
        let file = worker.metric("dm_syncer_binlog_file", label).await?;
        Ok((file, worker.metric("dm_syncer_binlog_pos", label).await?) == end)
    })
    .await
}
