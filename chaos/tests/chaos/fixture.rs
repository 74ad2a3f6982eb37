//! The fixture of the fault tests: a source, a target, a cluster and continuous writers.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dm_chaos::deployment::{Deployment, SOURCE, TASK};
use dm_tests::{
    ClusterOptions, DatabaseOptions, Fixture, FixtureOptions, Flush, Network, Pair, Proxy, Scratch,
    SourceFile, TaskFile, Workload, WorkloadOptions, check_workload, free_port, pairs, wait_until,
    wait_until_value, within,
};
use mysql_async::prelude::Queryable as _;

/// The migrated schema.
pub(crate) const SCHEMA: &str = "work";
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// A test normally takes less than a minute. After this timeout, it fails with the last log lines of its
/// processes.
const TEST_TIMEOUT: Duration = Duration::from_secs(8 * 60);
/// The writers' full rate, over four connections.
const TPS: u32 = 600;
/// The number of transactions written at the full rate after each step of a test, so that the next fault
/// happens under load.
const BURST: u64 = 100;
/// Newest serial of each writer.
const SERIALS: &str = "SELECT writer, MAX(serial) FROM work.ledger GROUP BY writer ORDER BY writer";

pub(crate) fn dm_chaos() -> PathBuf {
    dm_tests::program_path!("dm-chaos")
}

/// The options of a [`ChaosFixture`].
pub(crate) struct Setup {
    pub servers: Pair,
    pub masters: usize,
    /// The masters are in a network whose links can be cut.
    pub network: bool,
    /// The durability of the target's commits.
    pub flush: Flush,
    /// Switches of every worker (`RAFT_DM_BROKEN`).
    pub broken: &'static str,
    /// The masters' `lease-ttl`.
    pub lease: &'static str,
    /// After how many log entries a master makes a snapshot.
    pub snapshot_every: u64,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            servers: pairs::MARIADB_TO_MARIADB,
            masters: 1,
            network: false,
            flush: Flush::Relaxed,
            broken: "",
            lease: "3s",
            snapshot_every: 5000,
        }
    }
}

/// Runs the body of a test, and fails if it takes longer than `timeout`.
pub(crate) async fn with_test_timeout<T>(
    timeout: Duration,
    body: impl Future<Output = Result<T>>,
) -> Result<T> {
    within(timeout, "the test", body).await
}

/// A running migration with two workers, `w1` and `w2`, of which one serves the source. Workers reach the
/// target through `proxy`, and the test connects directly.
pub(crate) struct ChaosFixture {
    pub deployment: Deployment,
    pub proxy: Proxy,
    /// The proxies from the masters to `w1` and `w2`.
    sessions: [Proxy; 2],
    pub load: Option<Workload>,
    /// Transactions of earlier writers, and how long they took.
    written: (u64, Duration),
    writing_since: Instant,
    deadline: Instant,
    failpoint_dir: Scratch,
}

impl ChaosFixture {
    /// Starts the servers, the cluster and the writers, and waits until the task replicates on all four
    /// lanes.
    pub(crate) async fn start(setup: Setup) -> Result<Self> {
        let deadline = Instant::now() + TEST_TIMEOUT;
        let failpoint_dir = Scratch::new("holds")?;
        let lease = failpoint_dir.path().join("master.toml");
        std::fs::write(&lease, format!("lease-ttl = \"{}\"\n", setup.lease))?;
        for member in ["w1", "w2", "m1", "m2", "m3", "m4"] {
            std::fs::create_dir(failpoint_dir.path().join(member))?;
        }
        let ports = [free_port(), free_port()];
        let network = if setup.network {
            let network = within(WAIT_TIMEOUT, "start a network", Network::start(setup.masters, 0)).await?;
            Some(Arc::new(network))
        } else {
            None
        };
        let host = network.as_ref().map_or(Ipv4Addr::LOCALHOST, |network| network.host());
        let sessions = [Proxy::start_on(host, ports[0]).await?, Proxy::start_on(host, ports[1]).await?];
        let cluster = ClusterOptions {
            masters: setup.masters,
            workers: 2,
            worker_ports: ports.into_iter().zip(sessions.iter().map(Proxy::port)).collect(),
            network,
            master_args: vec![format!("--config={}", lease.display())],
            env: vec![
                ("RAFT_DM_BROKEN".to_owned(), setup.broken.to_owned()),
                ("RAFT_DM_HOLD_DIR".to_owned(), failpoint_dir.path().display().to_string()),
                ("RAFT_DM_SNAPSHOT_EVERY".to_owned(), setup.snapshot_every.to_string()),
            ],
            ..ClusterOptions::default()
        };
        let options = FixtureOptions {
            source: (setup.servers.0, DatabaseOptions::default()),
            target: (setup.servers.1, DatabaseOptions { flush: setup.flush, ..DatabaseOptions::default() }),
            ..FixtureOptions::new(cluster)
        };
        let Fixture { cluster, source, target, .. } =
            within(TEST_TIMEOUT, "servers and cluster to start", Fixture::start_with(options)).await?;
        source.run(&["CREATE DATABASE work", "CREATE TABLE work.proof (a INT, b VARCHAR(32))"]).await?;
        let proxy = Proxy::start(target.port()).await?;
        let deployment = Deployment { cluster, source, target };
        let mut fixture = Self {
            deployment,
            proxy,
            sessions,
            load: None,
            written: (0, Duration::ZERO),
            writing_since: Instant::now(),
            deadline,
            failpoint_dir,
        };
        let begun = within(fixture.time_left(), "the beginning of the test", fixture.start_migration()).await;
        fixture.attach_logs(begun)?;
        Ok(fixture)
    }

    async fn start_migration(&mut self) -> Result<()> {
        for member in ["w1", "w2", "m1"] {
            let log = self.deployment.cluster.member(member)?.log_text()?;
            ensure!(
                log.contains("this build has test switches"),
                "{member} is built without its test switches: \
                 cargo build --bins --workspace --features dm-worker/test-switches,dm-master/test-switches"
            );
        }
        self.start_writers().await?;
        let cluster = &self.deployment.cluster;
        cluster.create_source(&SourceFile::new(SOURCE, &self.deployment.source)).await?;
        let mut task = TaskFile::new(TASK, SOURCE, &self.deployment.target, &[SCHEMA]);
        task.target_port = self.proxy.port();
        self.deployment.start_on_lanes(&task).await?;
        self.deployment.wait_syncing(WAIT_TIMEOUT).await?;
        // Several lanes work only while transactions arrive faster than one lane applies them.
        wait_until(WAIT_TIMEOUT, "every lane to commit", async || {
            self.write_and_catch_up(300).await?;
            self.deployment.all_lanes_have_committed().await
        })
        .await
    }

    /// Returns the time until the test's deadline.
    pub(crate) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Returns the proxy through which the masters reach `worker`.
    pub(crate) fn session(&self, worker: &str) -> &Proxy {
        &self.sessions[usize::from(worker == "w2")]
    }

    pub(crate) async fn start_writers(&mut self) -> Result<()> {
        let options = WorkloadOptions {
            schema: SCHEMA.to_owned(),
            tps: TPS,
            connections: 4,
            seed: self.written.0,
            // Keep changes to the table without a key rare enough that all lanes stay busy.
            heap_one_in: 20,
            ..WorkloadOptions::default()
        };
        let load = Workload::start(self.deployment.source.opts(), options).await?;
        load.slow_down_after(BURST);
        self.load = Some(load);
        self.writing_since = Instant::now();
        Ok(())
    }

    pub(crate) async fn stop_writers(&mut self) -> Result<()> {
        let load = self.load.take().context("the writers are not running")?;
        let counts = load.stop().await?;
        self.written.0 += counts.transactions;
        self.written.1 += self.writing_since.elapsed();
        Ok(())
    }

    /// Waits until the writers have committed `transactions` more transactions and the target has caught up
    /// with them.
    pub(crate) async fn write_and_catch_up(&self, transactions: u64) -> Result<()> {
        if let Some(load) = &self.load {
            let until = load.committed() + transactions;
            load.slow_down_after(transactions);
            wait_until(WAIT_TIMEOUT, "the writers to commit", async || Ok(load.committed() >= until)).await?;
        }
        let mut source = self.deployment.source.conn().await?;
        let on_source: Vec<(u32, u64)> =
            within(WAIT_TIMEOUT, "the source's serials", source.query(SERIALS)).await?;
        let target = tokio::sync::Mutex::new(self.deployment.target.conn().await?);
        wait_until(WAIT_TIMEOUT, "the target to catch up", async || {
            let on_target: Vec<(u32, u64)> = target.lock().await.query(SERIALS).await?;
            ensure!(
                on_target.len() == on_source.len()
                    && on_target.iter().zip(&on_source).all(|(t, n)| t.1 >= n.1),
                "serials on the source {on_source:?}, on the target {on_target:?}"
            );
            Ok(true)
        })
        .await?;
        self.load.iter().for_each(|load| load.slow_down_after(BURST));
        Ok(())
    }

    /// Runs a query on the target and returns its first row.
    pub(crate) async fn query_target<T>(&self, sql: &str) -> Result<Option<T>>
    where
        T: mysql_async::prelude::FromRow + Send + 'static,
    {
        self.deployment.query_target(sql).await
    }

    /// Returns the (epoch, attempt) that owns the target, from the row of lane -1.
    pub(crate) async fn owner(&self) -> Result<(u64, u64)> {
        let sql = format!("SELECT epoch, attempt FROM dm_meta.{TASK}_lane WHERE stream=0 AND lane=-1");
        self.query_target(&sql).await?.context("no row of lane -1")
    }

    /// Waits until the target's owner differs from `previous`, and returns the new (epoch, attempt).
    pub(crate) async fn wait_takeover(&self, previous: (u64, u64)) -> Result<(u64, u64)> {
        wait_until_value(WAIT_TIMEOUT, "a takeover", async || {
            Ok(Some(self.owner().await?).filter(|o| *o != previous))
        })
        .await
    }

    /// Waits until the source is bound to a worker other than `previous`, and returns its name.
    pub(crate) async fn wait_reassigned(&self, previous: &str) -> Result<String> {
        wait_until_value(WAIT_TIMEOUT, "the source to be bound elsewhere", async || {
            Ok(self.deployment.cluster.bound_worker(SOURCE).await?.filter(|w| w != previous))
        })
        .await
    }

    /// Waits for a line that contains all `texts` after byte offset `from` of a worker's log, and returns it.
    pub(crate) async fn wait_log_line(&self, worker: &str, from: usize, texts: &[&str]) -> Result<String> {
        wait_until_value(WAIT_TIMEOUT, format!("{texts:?} in the log of {worker}"), async || {
            let log = self.deployment.cluster.member(worker)?.log_text()?;
            let new = log.get(from..).unwrap_or_default();
            let found = new.lines().find(|line| texts.iter().all(|t| line.contains(t)));
            Ok(found.map(str::to_owned))
        })
        .await
    }

    /// Returns the length of a worker's log in bytes.
    pub(crate) fn log_length(&self, worker: &str) -> Result<usize> {
        Ok(self.deployment.cluster.member(worker)?.log_text()?.len())
    }

    /// Returns the paths of the file that arms a member's failpoint, and of the file that shows that the
    /// member is blocked there.
    pub(crate) fn hold_files(&self, member: &str, failpoint: &str) -> (PathBuf, PathBuf) {
        let dir = self.failpoint_dir.path().join(member);
        (dir.join(failpoint), dir.join(format!("{failpoint}.held")))
    }

    /// Stops the writers, waits until all tables match, and checks the workload's invariants on the target.
    pub(crate) async fn finish(mut self, label: &str) -> Result<()> {
        let checked = within(self.time_left(), "the end of the test", self.check(label)).await;
        self.attach_logs(checked)
    }

    async fn check(&mut self, label: &str) -> Result<()> {
        self.stop_writers().await?;
        let began = Instant::now();
        self.write_and_catch_up(0).await?;
        let diff = self.deployment.wait_equal(&[SCHEMA]).await?;
        ensure!(diff.is_equal(), "{diff}");
        let caught_up = began.elapsed();
        let wrong = check_workload(self.deployment.target.opts(), SCHEMA).await?;
        ensure!(wrong.is_empty(), "{wrong:?}");
        let heap: Option<u64> = self.query_target("SELECT COUNT(*) FROM work.heap").await?;
        let (transactions, time) = self.written;
        let rate = transactions as f64 / time.as_secs_f64();
        println!(
            "{label}: {transactions} transactions, {rate:.0}/s; equal {} ms after the last one: {} rows, {heap:?} without a key",
            caught_up.as_millis(),
            diff.rows_compared,
        );
        Ok(())
    }

    /// On an error, keeps the cluster's directories and adds the last log lines to the error.
    pub(crate) fn attach_logs<T>(&self, outcome: Result<T>) -> Result<T> {
        self.deployment.cluster.attach_logs(outcome)
    }
}
