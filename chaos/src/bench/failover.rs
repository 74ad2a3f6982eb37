//! Measures, from outside the cluster, how soon after a fault replication resumes and the masters accept
//! changes.
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dm_tests::{
    ClusterOptions, Proxy, SourceFile, TaskFile, Workload, WorkloadOptions, free_port, wait_until, within,
};
use mysql_async::prelude::Queryable as _;

use super::{Servers, percentile, setting::ServerLink};
use crate::{
    deployment::{Deployment, LANES, SOURCE, TASK},
    probe::{self, Probe},
};

const SCHEMA: &str = "work";
const WORKERS: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The results are valid only if the writers reach this many transactions per second.
const MIN_TPS: f64 = 500.0;

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// SIGKILL of the leader.
    LeaderKilled,
    /// SIGSTOP of the leader, until a new leader has accepted a change.
    LeaderFrozen,
    /// SIGKILL of the worker that serves the source.
    WorkerKilled,
    /// SIGSTOP of that worker, until replication resumes.
    WorkerFrozen,
    /// A partition between that worker and the masters, until replication resumes. The worker still reaches
    /// the source and the target.
    WorkerApart,
}

/// One row of the table.
struct Line {
    label: &'static str,
    goal: &'static str,
    times: Vec<Duration>,
}

impl Line {
    fn new(label: &'static str, goal: &'static str) -> Self {
        Self { label, goal, times: Vec::new() }
    }

    fn print(&self) {
        let ms =
            |percent| percentile(&self.times, percent).map_or("-".to_owned(), |t| t.as_millis().to_string());
        println!("{:<62} {:>8} {:>8} {:>8} {:>8}", self.label, ms(50), ms(99), ms(100), self.goal);
    }
}

/// Injects each kind of fault `times` times under `tps` transactions per second on four lanes, and prints the
/// failover times.
pub async fn run(servers: Servers, times: u32, tps: u32, distance: Option<u64>) -> Result<()> {
    println!(
        "failover times in milliseconds under write load: {LANES} lanes, {times} faults of each kind, default timeouts"
    );
    println!("{:<62} {:>8} {:>8} {:>8} {:>8}", "", "p50", "p99", "max", "goal max");

    let direct =
        [Fault::LeaderKilled, Fault::LeaderFrozen, Fault::WorkerKilled, Fault::WorkerFrozen].as_slice();
    // A proxy accepts connections even for a dead worker, which would hide the failure until the lease
    // expires.
    for (faults, proxies) in [(direct, false), (&[Fault::WorkerApart], true)] {
        Bench::start(servers, proxies, distance).await?.run(faults, times, tps).await?;
    }
    Ok(())
}

/// Kills the worker `times` times and returns the longest delay until a new row reaches the target.
/// `distance` is the round-trip time to the target in milliseconds.
pub(super) async fn worst_worker_failover(times: u32, distance: u64) -> Result<Duration> {
    let lines = Bench::start(Servers::default(), false, Some(distance))
        .await?
        .run(&[Fault::WorkerKilled], times, 600)
        .await?;
    lines.iter().flat_map(|line| &line.times).max().copied().context("no kill")
}

struct Bench {
    deployment: Deployment,
    /// The proxies from the masters to w1, w2, and so on. Empty if the masters connect directly.
    worker_proxies: Vec<Proxy>,
    to_target: ServerLink,
}

impl Bench {
    async fn start(servers: Servers, proxies: bool, distance: Option<u64>) -> Result<Self> {
        let ports: Vec<u16> = (0..WORKERS).map(|_| free_port()).collect();
        let mut worker_proxies = Vec::new();
        if proxies {
            for port in &ports {
                worker_proxies.push(Proxy::start(*port).await?);
            }
        }

        let cluster = ClusterOptions {
            masters: 3,
            workers: WORKERS,
            worker_ports: ports.into_iter().zip(worker_proxies.iter().map(Proxy::port)).collect(),
            ..ClusterOptions::default()
        };
        let deployment = Deployment::start_cluster(servers.pair(), cluster, super::server_options()).await?;
        let to_target = ServerLink::open(&deployment.target, distance).await?;
        Ok(Self { deployment, worker_proxies, to_target })
    }

    async fn run(mut self, faults: &[Fault], times: u32, tps: u32) -> Result<Vec<Line>> {
        let result = self.measure(faults, times, tps).await;
        if result.is_err() {
            self.deployment.cluster.keep();
        }
        result.with_context(|| self.deployment.cluster.log_tails())
    }

    async fn measure(&mut self, faults: &[Fault], times: u32, tps: u32) -> Result<Vec<Line>> {
        let deployment = &self.deployment;
        let mut conn = deployment.source.conn().await?;
        let create = conn.query_drop(format!("CREATE DATABASE {SCHEMA}"));
        within(TIMEOUT, "create the schema", create).await?;
        probe::create_table(&mut conn, SCHEMA).await?;
        within(TIMEOUT, "close the connection", conn.disconnect()).await?;

        // Keep changes to the table without a key rare enough that all lanes stay busy.
        let options =
            WorkloadOptions { schema: SCHEMA.to_owned(), tps, heap_one_in: 20, ..WorkloadOptions::default() };
        let workload = Workload::start(deployment.source.opts(), options).await?;

        let task = TaskFile::new(TASK, SOURCE, &deployment.target, &[SCHEMA]);
        deployment.cluster.create_source(&SourceFile::new(SOURCE, &deployment.source)).await?;
        deployment.start_on_lanes(&TaskFile { target_port: self.to_target.port(), ..task }).await?;
        deployment.wait_syncing(TIMEOUT).await?;
        deployment.wait_lanes(TIMEOUT).await?;

        let probe = Probe::start(deployment.source.opts(), deployment.target.opts(), SCHEMA).await?;
        probe.measure_failover(Instant::now(), TIMEOUT).await.context("before any fault")?;
        let began = Instant::now();
        let committed_before = workload.committed();

        let mut lines = Vec::new();
        for fault in faults {
            match fault {
                Fault::LeaderKilled | Fault::LeaderFrozen => {
                    lines.extend(self.measure_leader_failover(*fault, times, &probe).await?);
                }
                _ => lines.push(self.measure_worker_failover(*fault, times, &probe).await?),
            }
        }

        let rate = (workload.committed() - committed_before) as f64 / began.elapsed().as_secs_f64();
        probe.stop().await?;
        workload.stop().await?;
        let diff = self.deployment.wait_equal(&[SCHEMA]).await?;

        for line in &lines {
            line.print();
        }
        print!("{rate:.0} transactions/s; after all faults: {diff}");
        ensure!(diff.is_equal(), "source and target differ");
        ensure!(
            rate >= MIN_TPS,
            "the writers reached only {rate:.0} transactions/s; the benchmark needs {MIN_TPS:.0}/s"
        );
        Ok(lines)
    }

    async fn measure_leader_failover(
        &mut self,
        fault: Fault,
        times: u32,
        probe: &Probe,
    ) -> Result<[Line; 3]> {
        let [mut first_row, mut first_change, mut longest_gap] = match fault {
            Fault::LeaderKilled => [
                Line::new("leader killed: first new row on the target", "2000"),
                Line::new("leader killed: first change accepted by another master", "500"),
                Line::new("leader killed: longest gap between commits on the target", "200"),
            ],
            _ => [
                Line::new("leader frozen: first new row on the target", "4000"),
                Line::new("leader frozen: first change accepted by another master", "4000"),
                Line::new("leader frozen: longest gap between commits on the target", "200"),
            ],
        };
        let cluster = &mut self.deployment.cluster;
        for n in 0..times {
            let leader = cluster.leader().await?;

            let begun = Instant::now();
            match fault {
                Fault::LeaderKilled => cluster.kill9(&leader)?,
                _ => cluster.freeze(&leader)?,
            }
            // Creating a source needs both a leader to commit it and a worker to check it.
            let file = SourceFile::new(&format!("after-{n}"), &self.deployment.source);
            wait_until(TIMEOUT, "a change to be accepted", || async {
                Ok(cluster.create_source(&file).await.is_ok())
            })
            .await?;

            let accepted = Instant::now();
            first_row.times.push(probe.measure_failover(begun, TIMEOUT).await?);
            first_change.times.push(accepted - begun);
            longest_gap.times.push(probe.longest_gap(begun, accepted));

            match fault {
                Fault::LeaderKilled => cluster.restart(&leader)?,
                _ => cluster.thaw(&leader)?,
            }
            within(TIMEOUT, "every member to be ready", cluster.wait_ready()).await?;
            cluster.dmctl(&["operate-source", "stop", &file.id]).await?.success()?;
        }
        Ok([first_row, first_change, longest_gap])
    }

    async fn measure_worker_failover(&mut self, fault: Fault, times: u32, probe: &Probe) -> Result<Line> {
        let mut line = match fault {
            Fault::WorkerKilled => Line::new("worker killed: first new row on the target", "800"),
            Fault::WorkerFrozen => Line::new("worker frozen: first new row on the target", "2000"),
            _ => Line::new("worker partitioned: first row of the next worker", "2000"),
        };
        for _ in 0..times {
            let worker = self.deployment.worker().await?;
            let names = self.deployment.cluster.names(false);
            let proxy =
                names.iter().position(|name| *name == worker).and_then(|n| self.worker_proxies.get(n));
            let proxy = || proxy.with_context(|| format!("worker {worker} has no proxy"));
            let before = target_epoch(&self.deployment).await?;
            let cluster = &mut self.deployment.cluster;

            let begun = Instant::now();
            match fault {
                Fault::WorkerKilled => cluster.kill9(&worker)?,
                Fault::WorkerFrozen => cluster.freeze(&worker)?,
                Fault::WorkerApart => proxy()?.black_hole(),
                _ => bail!("{fault:?} is not a worker fault"),
            }

            if matches!(fault, Fault::WorkerApart) {
                // The partitioned worker keeps writing until its lease expires, so count only rows written
                // after the takeover.
                wait_until(TIMEOUT, "another worker to take the target over", || async {
                    Ok(target_epoch(&self.deployment).await? != before)
                })
                .await?;
                let taken = Instant::now();
                line.times.push(taken - begun + probe.measure_failover(taken, TIMEOUT).await?);
            } else {
                line.times.push(probe.measure_failover(begun, TIMEOUT).await?);
            }

            let cluster = &mut self.deployment.cluster;
            match fault {
                Fault::WorkerKilled => cluster.restart(&worker)?,
                Fault::WorkerFrozen => cluster.thaw(&worker)?,
                _ => proxy()?.heal(),
            }
            within(TIMEOUT, "every member to be ready", cluster.wait_ready()).await?;
        }
        Ok(line)
    }
}

/// Returns the epoch of the worker that owns the target.
async fn target_epoch(deployment: &Deployment) -> Result<Option<u64>> {
    deployment
        .query_target(&format!("SELECT epoch FROM dm_meta.{TASK}_lane WHERE stream=0 AND lane=-1"))
        .await
}
