//! The control plane with many workers, sources and tasks; the workers are simulated, the masters are real.
mod growth;
mod worker;

use std::{
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, ClusterOptions, wait_until, wait_until_value};

use self::worker::{Traffic, Worker};
use super::{clients, percentile, usage::ProcessUsage};

const SOURCES: usize = 1000;
const TASKS_PER_SOURCE: usize = 3;
/// Sources of one task.
const TASK_SOURCES: usize = 50;
const WORKERS: usize = 50;
/// The number of workers that are killed at once.
const KILLED_WORKERS: usize = 10;
const IDLE_PERIOD: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(300);

/// The options of `dm-chaos bench-scale`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The number of state changes to commit. The default is one per second for a day.
    #[arg(long, default_value_t = 86_400)]
    changes: u64,
    /// How many times to kill the leader.
    #[arg(long, default_value_t = 100)]
    kills: u32,
    /// Measure only how the cost of requests grows from 100 to 1,000 sources.
    #[arg(long)]
    growth: bool,
    /// With --growth, also measure the programs in this directory, such as those of an earlier release.
    #[arg(long, value_name = "DIR", requires = "growth")]
    compare_with: Vec<PathBuf>,
}

struct Bench {
    sources: usize,
    cluster: Cluster,
    workers: Vec<Worker>,
    traffic: Arc<Traffic>,
    started: u64,
}

/// Starts the cluster, runs all measurements and prints a Markdown table.
pub async fn run(options: Options) -> Result<()> {
    if options.growth {
        return Box::pin(growth::run(&options.compare_with)).await;
    }
    let mut bench = Bench::start(None, SOURCES).await?;
    let result = bench.measure(options).await;
    if result.is_err() {
        bench.cluster.keep();
    }
    result.with_context(|| bench.cluster.log_tails())
}

fn print_row(what: &str, value: impl std::fmt::Display) {
    println!("| {what} | {value} |");
}

fn source_id(n: usize) -> String {
    format!("mysql-replica-{n:04}")
}

fn source_file(n: usize) -> String {
    let id = source_id(n);
    format!(
        "source-id: {id}\nenable-gtid: true\nfrom:\n  host: 127.0.0.1\n  port: 3306\n  user: dm\n  password: secret\n"
    )
}

fn task_name(n: usize) -> String {
    format!("migration-{n:02}")
}

/// Returns the configuration of task `n`, which has consecutive sources. Every source is in
/// [`TASKS_PER_SOURCE`] tasks.
fn task_file(n: usize, sources: usize) -> String {
    let first = n * TASK_SOURCES % sources;
    let instances: String = (first..first + TASK_SOURCES)
        .map(|s| format!("  - source-id: {}\n    block-allow-list: all\n", source_id(s)))
        .collect();
    format!(
        "name: {}\ntask-mode: all\ntarget-database:\n  host: 127.0.0.1\n  port: 4000\n  user: root\n  password: \"\"\n\
         mysql-instances:\n{instances}block-allow-list:\n  all:\n    do-dbs: [\"*\"]\n",
        task_name(n)
    )
}

/// Returns the total size in bytes of the files below a directory.
fn directory_size(dir: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let entry = entry?;
        // The master may delete a file during the scan.
        let Ok(meta) = entry.metadata() else { continue };
        bytes += if meta.is_dir() { directory_size(&entry.path())? } else { meta.len() };
    }
    Ok(bytes)
}

impl Bench {
    /// Starts the masters and the workers of a cluster that is to have this many sources.
    async fn start(programs: Option<PathBuf>, sources: usize) -> Result<Self> {
        let cluster =
            Cluster::start_with(ClusterOptions { masters: 3, programs, ..ClusterOptions::default() }).await?;
        let mut bench = Self { sources, cluster, workers: Vec::new(), traffic: Arc::default(), started: 0 };
        let names: Vec<String> = (0..WORKERS).map(|n| format!("worker-{n:02}")).collect();
        bench.start_workers(&names).await?;
        Ok(bench)
    }

    fn tasks(&self) -> usize {
        self.sources * TASKS_PER_SOURCE / TASK_SOURCES
    }

    async fn measure(&mut self, options: Options) -> Result<()> {
        println!("{SOURCES} sources, {} subtasks, {WORKERS} workers, 3 masters", SOURCES * TASKS_PER_SOURCE);
        println!("| | |\n|---|---|");
        let [bound, started] = self.measure_setup().await?;
        print_row("all sources created and bound", format!("{:.1} s", bound.as_secs_f64()));
        print_row("all tasks started and running", format!("{:.1} s", started.as_secs_f64()));
        self.measure_idle().await?;
        self.measure_worker_failover().await?;
        self.measure_query_status().await?;
        self.measure_request_rates().await?;
        self.measure_storage_growth(options.changes).await?;
        self.measure_leader_failover(options.kills).await
    }

    async fn start_workers(&mut self, names: &[String]) -> Result<()> {
        let mut master = clients::connect(&self.masters()[0]).await?;
        for name in names {
            self.started += 1;
            let worker = Worker::start(name, self.started, self.traffic.clone())?;
            worker.register(&mut master).await?;
            self.workers.push(worker);
        }
        Ok(())
    }

    fn masters(&self) -> Vec<String> {
        self.cluster.master_addrs().split(',').map(str::to_owned).collect()
    }

    async fn leader(&self) -> Result<(String, ProcessUsage)> {
        let name = self.cluster.leader().await?;
        let usage = ProcessUsage::for_pid(self.cluster.member(&name)?.pid()?);
        Ok((name, usage))
    }

    /// Waits until every source is bound to a live worker.
    async fn wait_all_bound(&self) -> Result<()> {
        wait_until(TIMEOUT, "every source to be bound to a live worker", || async {
            Ok(self.workers.iter().map(Worker::source_count).sum::<usize>() == self.sources)
        })
        .await
    }

    /// Creates the sources and starts the tasks, and returns the time of each step.
    async fn measure_setup(&self) -> Result<[Duration; 2]> {
        let begun = Instant::now();
        let masters = self.masters();
        let files = |n: u64| (0..10).map(|i| source_file(n as usize * 10 + i)).collect();
        clients::measure_throughput(&masters, 16, self.sources as u64 / 10, async |c, n| {
            clients::create_sources(c, files(n)).await
        })
        .await?;
        self.wait_all_bound().await?;
        let bound = begun.elapsed();

        let begun = Instant::now();
        let tasks = self.tasks();
        clients::measure_throughput(&masters, 16, tasks as u64, async |c, n| {
            clients::start_task(c, task_file(n as usize, self.sources)).await
        })
        .await?;
        Ok([bound, begun.elapsed()])
    }

    /// Prints the leader's CPU usage, traffic and memory while no client sends requests.
    async fn measure_idle(&self) -> Result<()> {
        let (_, usage) = self.leader().await?;
        let read = |n: &std::sync::atomic::AtomicU64| n.load(Ordering::Relaxed);
        let cpu = usage.cpu()?;
        let bytes = read(&self.traffic.bytes);
        let messages = read(&self.traffic.messages);

        let begun = Instant::now();
        tokio::time::sleep(IDLE_PERIOD).await;
        let seconds = begun.elapsed().as_secs_f64();

        let share = (usage.cpu()? - cpu).as_secs_f64() / seconds * 100.0;
        print_row("leader's CPU when idle", format!("{share:.1} % of a core"));
        let kib = (read(&self.traffic.bytes) - bytes) as f64 / 1024.0 / seconds;
        let rate = (read(&self.traffic.messages) - messages) as f64 / seconds;
        print_row("sessions with all workers", format!("{kib:.0} KiB/s in {rate:.0} messages/s"));
        print_row("leader's resident memory", format!("{} MiB", usage.peak_mib()?));
        Ok(())
    }

    async fn measure_worker_failover(&mut self) -> Result<()> {
        let mut times = Vec::new();
        for _ in 0..5 {
            // Kill the workers that have the most sources.
            self.workers.sort_by_key(|worker| std::cmp::Reverse(worker.source_count()));
            let names: Vec<String> =
                (0..KILLED_WORKERS).map(|n| format!("worker-again-{}-{n}", self.started)).collect();
            let begun = Instant::now();
            self.workers.drain(..KILLED_WORKERS);
            self.wait_all_bound().await?;
            times.push(begun.elapsed());
            self.start_workers(&names).await?;
        }

        let worst = percentile(&times, 100).unwrap_or_default().as_millis();
        let median = percentile(&times, 50).unwrap_or_default().as_millis();
        print_row(
            &format!("{KILLED_WORKERS} workers killed at once: every source reassigned"),
            format!("{median} ms, the worst of 5 {worst} ms"),
        );
        Ok(())
    }

    /// Times `query-status` of 500 subtasks on every master while a worker is frozen.
    async fn measure_query_status(&self) -> Result<()> {
        let sources: Vec<String> = (0..500_usize.div_ceil(TASKS_PER_SOURCE)).map(source_id).collect();
        let frozen = self.workers.first().context("no worker")?;
        let mut times = Vec::new();

        frozen.freeze(true);
        for address in self.masters() {
            let mut master = clients::connect(&address).await?;
            for _ in 0..20 {
                let begun = Instant::now();
                let shown = clients::count_subtasks(&mut master, &sources).await?;
                times.push(begun.elapsed());
                ensure!(shown >= 500, "query-status returned only {shown} subtasks");
            }
        }
        frozen.freeze(false);

        let ms = |percent| percentile(&times, percent).unwrap_or_default().as_secs_f64() * 1000.0;
        print_row(
            "query-status of 500 subtasks, a worker frozen, any master (goal 300 ms)",
            format!("{:.1} ms, the worst of {} {:.1} ms", ms(50), times.len(), ms(100)),
        );
        self.wait_all_bound().await
    }

    async fn measure_request_rates(&self) -> Result<()> {
        let masters = self.masters();
        for (clients, calls) in [(1, 500), (16, 8000), (64, 16000)] {
            let rate = clients::measure_throughput(&masters, clients, calls, async |c, n| {
                clients::commit_change(c, &task_name(n as usize % 60), n).await
            });
            print_row(&format!("changes committed, {clients} clients"), format!("{:.0}/s", rate.await?));
        }

        for (clients, calls) in [(1, 1000), (16, 16000), (64, 32000)] {
            let rate = clients::measure_throughput(&masters, clients, calls, async |c, n| {
                clients::count_subtasks(c, &[source_id(n as usize % SOURCES)]).await.map(drop)
            });
            print_row(
                &format!("linearizable reads (query-status of a source), {clients} clients"),
                format!("{:.0}/s", rate.await?),
            );
        }
        Ok(())
    }

    /// Commits `changes` state changes, and prints the leader's disk and memory usage after each quarter.
    async fn measure_storage_growth(&self, changes: u64) -> Result<()> {
        let masters = self.masters();
        let (name, usage) = self.leader().await?;
        let dir = self.cluster.dir().join(&name);
        for quarter in 0..=4 {
            if quarter > 0 {
                clients::measure_throughput(&masters, 64, changes / 4, async |c, n| {
                    clients::commit_change(c, &task_name(n as usize % 60), n + quarter).await
                })
                .await?;
            }
            usage.reset_peak_memory()?;
            let mib = |part: &str| anyhow::Ok(directory_size(&dir.join(part))? as f64 / f64::from(1 << 20));
            print_row(
                &format!("after {} changes: log, snapshots, resident memory", changes / 4 * quarter),
                format!("{:.1} MiB, {:.1} MiB, {} MiB", mib("log")?, mib("snapshots")?, usage.peak_mib()?),
            );
        }
        Ok(())
    }

    async fn measure_leader_failover(&mut self, kills: u32) -> Result<()> {
        let mut times = Vec::new();
        for n in 0..kills {
            let leader = self.cluster.leader().await?;
            let others: Vec<String> =
                self.cluster.names(true).into_iter().filter(|name| *name != leader).collect();
            let other = self.cluster.member(&others[n as usize % others.len()])?.addr();
            let mut master = clients::connect(&other).await?;

            let begun = Instant::now();
            self.cluster.kill9(&leader)?;
            wait_until_value(TIMEOUT, "a change to be accepted", || {
                let mut master = master.clone();
                async move {
                    clients::commit_change(&mut master, &task_name(0), u64::from(n) + (1 << 40)).await?;
                    Ok(Some(()))
                }
            })
            .await?;
            times.push(begun.elapsed());

            clients::count_subtasks(&mut master, &[source_id(0)]).await?;
            self.cluster.restart(&leader)?;
            self.cluster.wait_ready().await?;
        }

        let ms = |percent| percentile(&times, percent).unwrap_or_default().as_millis();
        print_row(
            &format!("leader killed {kills} times: first change accepted by another master"),
            format!("{} ms, p99 {} ms, the worst {} ms", ms(50), ms(99), ms(100)),
        );
        self.wait_all_bound().await
    }
}
