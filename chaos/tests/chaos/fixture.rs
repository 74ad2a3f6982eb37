//! One source, one target, a cluster between them, and writers that never pause.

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
pub const SCHEMA: &str = "work";
/// Bound on everything that is waited for.
pub const LONG: Duration = Duration::from_secs(90);
/// Bound on a whole test, which takes less than a minute: a test that hangs says what its processes said last.
const TEST_TIMEOUT: Duration = Duration::from_secs(8 * 60);
/// The writers' full rate, over four connections.
const TPS: u32 = 600;
/// The transactions that are written at the full rate when a step of a test ends, so that the next fault meets them.
const BURST: u64 = 100;
/// Newest serial of each writer.
const SERIALS: &str = "SELECT writer, MAX(serial) FROM work.ledger GROUP BY writer ORDER BY writer";

pub fn dm_chaos() -> PathBuf {
    dm_tests::program_path!("dm-chaos")
}

/// What a test consists of.
pub struct Setup {
    pub servers: Pair,
    pub masters: usize,
    /// The masters are in a network whose links can be cut.
    pub network: bool,
    /// What the target's commits survive.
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

/// What happens in a test, for no longer than it may still take ([`ChaosFixture::left`]).
pub async fn bounded<T>(left: Duration, happens: impl Future<Output = Result<T>>) -> Result<T> {
    within(left, "the test", happens).await
}

/// Everything that runs. Two workers, `w1` and `w2`; one of them serves the source. The worker talks to the target
/// through a proxy, everybody else directly.
pub struct ChaosFixture {
    pub deployment: Deployment,
    pub proxy: Proxy,
    /// The way from the masters to `w1` and to `w2`.
    sessions: [Proxy; 2],
    pub load: Option<Workload>,
    /// Transactions of earlier writers, and how long they took.
    written: (u64, Duration),
    writing_since: Instant,
    /// When it has to be over.
    end: Instant,
    holds: Scratch,
}

impl ChaosFixture {
    /// Starts everything, and returns when the load is done, the binlog is followed and all four lanes are at work.
    pub async fn start(setup: Setup) -> Result<Self> {
        let end = Instant::now() + TEST_TIMEOUT;
        let holds = Scratch::new("holds")?;
        let lease = holds.path().join("master.toml");
        std::fs::write(&lease, format!("lease-ttl = \"{}\"\n", setup.lease))?;
        for member in ["w1", "w2", "m1", "m2", "m3", "m4"] {
            std::fs::create_dir(holds.path().join(member))?;
        }
        let ports = [free_port(), free_port()];
        let network = if setup.network {
            let network = within(LONG, "start a network", Network::start(setup.masters, 0)).await?;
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
                ("RAFT_DM_HOLD_DIR".to_owned(), holds.path().display().to_string()),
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
            end,
            holds,
        };
        let begun = within(fixture.left(), "the beginning of the test", fixture.begin()).await;
        fixture.explained(begun)?;
        Ok(fixture)
    }

    async fn begin(&mut self) -> Result<()> {
        for member in ["w1", "w2", "m1"] {
            let log = self.deployment.cluster.member(member)?.log_text()?;
            ensure!(
                log.contains("this build has test switches"),
                "{member} is built without its test switches: \
                 cargo build --bins --workspace --features dm-worker/test-switches,dm-master/test-switches"
            );
        }
        self.write().await?;
        let cluster = &self.deployment.cluster;
        cluster.create_source(&SourceFile::new(SOURCE, &self.deployment.source)).await?;
        let mut task = TaskFile::new(TASK, SOURCE, &self.deployment.target, &[SCHEMA]);
        task.target_port = self.proxy.port();
        self.deployment.start_on_lanes(&task).await?;
        self.deployment.wait_syncing(LONG).await?;
        // Several lanes work only while transactions arrive faster than one lane applies them.
        wait_until(LONG, "every lane to commit", async || {
            self.flow(300).await?;
            self.deployment.all_lanes_have_committed().await
        })
        .await
    }

    /// How long the test may still take.
    pub fn left(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }

    /// The way from the masters to a worker.
    pub fn session(&self, worker: &str) -> &Proxy {
        &self.sessions[usize::from(worker == "w2")]
    }

    /// Starts the writers.
    pub async fn write(&mut self) -> Result<()> {
        let options = WorkloadOptions {
            schema: SCHEMA.to_owned(),
            tps: TPS,
            connections: 4,
            seed: self.written.0,
            // Rare enough that the other transactions keep all lanes busy side by side.
            heap_in: 20,
            ..WorkloadOptions::default()
        };
        let load = Workload::start(self.deployment.source.opts(), options).await?;
        load.slow_down_after(BURST);
        self.load = Some(load);
        self.writing_since = Instant::now();
        Ok(())
    }

    /// Stops the writers.
    pub async fn rest(&mut self) -> Result<()> {
        let load = self.load.take().context("nobody writes")?;
        let counts = load.stop().await?;
        self.written.0 += counts.transactions;
        self.written.1 += self.writing_since.elapsed();
        Ok(())
    }

    /// Lets the writers commit so many transactions more, and waits until the target has everything that was
    /// committed by then.
    pub async fn flow(&self, transactions: u64) -> Result<()> {
        if let Some(load) = &self.load {
            let until = load.committed() + transactions;
            load.slow_down_after(transactions);
            wait_until(LONG, "the writers to go on", async || Ok(load.committed() >= until)).await?;
        }
        let mut source = self.deployment.source.conn().await?;
        let now: Vec<(u32, u64)> = within(LONG, "the source's serials", source.query(SERIALS)).await?;
        let target = tokio::sync::Mutex::new(self.deployment.target.conn().await?);
        wait_until(LONG, "the target to follow", async || {
            let there: Vec<(u32, u64)> = target.lock().await.query(SERIALS).await?;
            ensure!(
                there.len() == now.len() && there.iter().zip(&now).all(|(t, n)| t.1 >= n.1),
                "serials at the source {now:?}, at the target {there:?}"
            );
            Ok(true)
        })
        .await?;
        self.load.iter().for_each(|load| load.slow_down_after(BURST));
        Ok(())
    }

    /// Runs one query with one value at the target.
    pub async fn at_target<T>(&self, sql: &str) -> Result<Option<T>>
    where
        T: mysql_async::prelude::FromRow + Send + 'static,
    {
        self.deployment.at_target(sql).await
    }

    /// (epoch, attempt) of lane -1 at the target: who owns it.
    pub async fn owner(&self) -> Result<(u64, u64)> {
        let sql = format!("SELECT epoch, attempt FROM dm_meta.{TASK}_lane WHERE stream=0 AND lane=-1");
        self.at_target(&sql).await?.context("no row of lane -1")
    }

    /// Waits until the target is owned by another attempt than this one.
    pub async fn taken_over(&self, from: (u64, u64)) -> Result<(u64, u64)> {
        wait_until_value(LONG, "a take-over", async || Ok(Some(self.owner().await?).filter(|o| *o != from)))
            .await
    }

    /// Waits until the source is bound to another worker than this one.
    pub async fn bound_elsewhere(&self, from: &str) -> Result<String> {
        wait_until_value(LONG, "the source to be bound elsewhere", async || {
            Ok(self.deployment.cluster.bound_worker(SOURCE).await?.filter(|w| w != from))
        })
        .await
    }

    /// Waits for a text in a worker's log, behind byte `from`.
    pub async fn logged(&self, worker: &str, from: usize, texts: &[&str]) -> Result<String> {
        wait_until_value(LONG, format!("{texts:?} in the log of {worker}"), async || {
            let log = self.deployment.cluster.member(worker)?.log_text()?;
            let new = log.get(from..).unwrap_or_default();
            let found = new.lines().find(|line| texts.iter().all(|t| line.contains(t)));
            Ok(found.map(str::to_owned))
        })
        .await
    }

    /// Length of a worker's log.
    pub fn log_length(&self, worker: &str) -> Result<usize> {
        Ok(self.deployment.cluster.member(worker)?.log_text()?.len())
    }

    /// Files that arm a failpoint of a worker or a master and tell that it holds.
    pub fn hold_files(&self, member: &str, failpoint: &str) -> (PathBuf, PathBuf) {
        let dir = self.holds.path().join(member);
        (dir.join(failpoint), dir.join(format!("{failpoint}.held")))
    }

    /// Stops the writers, waits until every table is equal and checks what the writers promise.
    pub async fn finish(mut self, what: &str) -> Result<()> {
        let checked = within(self.left(), "the end of the test", self.check(what)).await;
        self.explained(checked)
    }

    async fn check(&mut self, what: &str) -> Result<()> {
        self.rest().await?;
        let began = Instant::now();
        self.flow(0).await?;
        let diff = self.deployment.wait_equal(&[SCHEMA]).await?;
        ensure!(diff.is_equal(), "{diff}");
        let caught_up = began.elapsed();
        let wrong = check_workload(self.deployment.target.opts(), SCHEMA).await?;
        ensure!(wrong.is_empty(), "{wrong:?}");
        let heap: Option<u64> = self.at_target("SELECT COUNT(*) FROM work.heap").await?;
        let (transactions, time) = self.written;
        let rate = transactions as f64 / time.as_secs_f64();
        println!(
            "{what}: {transactions} transactions, {rate:.0}/s; equal {} ms after the last one: {} rows, {heap:?} without a key",
            caught_up.as_millis(),
            diff.rows_compared,
        );
        Ok(())
    }

    /// Keeps the folders and adds the last log lines to an error.
    pub fn explained<T>(&self, outcome: Result<T>) -> Result<T> {
        self.deployment.cluster.attach_logs(outcome)
    }
}
