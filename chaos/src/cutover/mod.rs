//! `dm-chaos cutover`: switches an application forward and back, with a fault at one step of each switch.
mod application;
mod checks;
mod holds;
mod inject;
mod operator;
mod replicas;
pub mod schedule;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_proto::{
    cutover::DEFAULT_TIMEOUT,
    pb::{Cutover, CutoverStage},
};
use dm_tests::{ClusterOptions, DatabaseOptions, DmctlOutput};
use rand::{SeedableRng, rngs::StdRng};

pub use self::checks::{Findings, Violation};
pub(crate) use self::operator::{Operator, STEP_TIMEOUT, Side};
use self::{
    application::Application,
    holds::{Holds, WORKERS},
    replicas::ReplicaSet,
    schedule::{Failover, Fault},
};
use crate::deployment::{Deployment, Servers};

/// The first `--timeout` of a switch. It is short, because a frozen database stays frozen for longer.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(4);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The slow checks of the idle side run after this many switches.
const IDLE_CHECK_INTERVAL: usize = 10;

/// The options of `dm-chaos cutover`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The number of switches with a fault, whether they complete or are undone. The default covers every
    /// combination of step, victim and fault once.
    #[arg(long, default_value_t = 112)]
    pub switches: usize,
    /// The seed that selects the order and the durations of the faults. By default, a random seed is used and printed.
    #[arg(long)]
    pub seed: Option<u64>,
    /// Inject only the faults whose description contains this text, such as "freeze worker" or "at sealed".
    #[arg(long, default_value = "")]
    pub only: String,
    /// Run without the XA writers. A server that has not used XA is closed by other statements.
    #[arg(long)]
    pub no_xa: bool,
    /// Give each side a replica, a moving address and a second application, and fail the databases over during the load,
    /// the stream and the switches. This implies --no-xa.
    #[arg(long)]
    pub replicas: bool,
    #[command(flatten)]
    pub servers: Servers,
}

/// Runs the command. It stops at the first violation, and then keeps the logs.
pub async fn run(options: &Options) -> Result<()> {
    let seed = options.seed.unwrap_or_else(rand::random);
    println!("seed {seed}, between {} and {}", options.servers.source, options.servers.target);

    let mut random = StdRng::seed_from_u64(seed);
    let mut faults = Vec::new();
    while faults.len() < options.switches {
        let pass = schedule::plan_pass(&mut random, faults.is_empty(), options.replicas);
        faults.extend(pass.into_iter().filter(|fault| fault.to_string().contains(&options.only)));
        ensure!(!faults.is_empty(), "no fault matches --only {:?}", options.only);
    }
    faults.truncate(options.switches);

    let mut run = if options.replicas {
        Box::pin(Run::start_with_replicas(options.servers, "")).await?
    } else {
        Box::pin(Run::start(options.servers, !options.no_xa)).await?
    };
    let last_fault = schedule::plan_finish(&mut random, options.replicas);
    let outcome = Box::pin(run.switch_and_finish(&faults, last_fault)).await;

    let Totals { faults, switched, undone, refused, late_thaws, failovers } = run.totals;
    println!(
        "{faults} switches with a fault; all attempts: {switched} completed, {undone} undone, {refused} refused; \
         {late_thaws} workers thawed after a later switch; {failovers} failovers; {} acknowledged writes",
        run.application.writes().len()
    );

    let cluster = &run.deployment.cluster;
    if outcome.is_err() {
        cluster.keep();
    }
    outcome.with_context(|| format!("seed {seed}, logs in {}", cluster.dir().display()))
}

/// What a run has done so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct Totals {
    pub faults: usize,
    pub switched: usize,
    pub undone: usize,
    /// Commands that started no switch, because the task had not yet recovered from the previous fault.
    pub refused: usize,
    pub late_thaws: usize,
    pub failovers: usize,
}

/// A cluster that migrates a running application.
pub struct Run {
    application: Application,
    pub deployment: Deployment,
    /// How long the cluster may take to recover from a fault.
    pub recovery_timeout: Duration,
    pub totals: Totals,
    operator: Operator,
    holds: Holds,
    /// Empty between standalone servers.
    replicas: BTreeMap<Side, ReplicaSet>,
    /// The cutover after the last command.
    settled: Cutover,
    writable: WritableSide,
    stale_worker: Option<StaleWorker>,
}

/// The side that the application has last moved to.
#[derive(Clone, Copy)]
struct WritableSide {
    side: Side,
    /// When that side acknowledged its first write.
    since: Instant,
}

/// A worker that stays frozen until a later switch has completed.
struct StaleWorker {
    name: String,
    /// The switch that the worker was coordinating.
    switch_id: u64,
}

impl Run {
    /// Starts the servers, the cluster, the task and the application.
    pub async fn start(servers: Servers, uses_xa: bool) -> Result<Self> {
        let (holds, deployment) = Self::deploy(servers, "").await?;
        application::install(&deployment.source).await?;
        let operator =
            deployment.cluster.attach_logs(Operator::start_task(&deployment, application::SCHEMA).await)?;
        let application =
            Application::start(&deployment, Side::BOTH.map(|side| side.server(&deployment).port()), uses_xa);
        Ok(Self::new(holds, deployment, operator, application))
    }

    /// Starts a run with `--replicas`. `broken` is the workers' `RAFT_DM_BROKEN`.
    pub async fn start_with_replicas(servers: Servers, broken: &str) -> Result<Self> {
        let (holds, mut deployment) = Self::deploy(servers, broken).await?;
        let mut replicas = BTreeMap::new();
        for side in Side::BOTH {
            let mut set = Box::pin(ReplicaSet::start(side.server_mut(&mut deployment))).await?;
            set.prepare_failover(side.server(&deployment)).await?;
            replicas.insert(side, set);
        }

        application::install(&deployment.source).await?;
        application::adapt_to_replicas(&deployment.source).await?;
        replicas[&Side::Target].address.limit_bandwidth(2);
        let ports = Side::BOTH.map(|side| replicas[&side].address.port());
        let application = Application::start(&deployment, ports, false);
        let operator = Operator::start_load(&deployment, application::SCHEMA, ports).await?;

        let mut run = Self { replicas, ..Self::new(holds, deployment, operator, application) };
        let loaded = Box::pin(run.fail_over_during_load()).await;
        run.deployment.cluster.attach_logs(loaded)?;
        Ok(run)
    }

    async fn deploy(servers: Servers, broken: &str) -> Result<(Holds, Deployment)> {
        let holds = Holds::new()?;
        let env = vec![
            ("RAFT_DM_HOLD_DIR".to_owned(), holds.dir().display().to_string()),
            ("RAFT_DM_BROKEN".to_owned(), broken.to_owned()),
        ];
        let cluster = ClusterOptions { masters: 3, workers: WORKERS.len(), env, ..ClusterOptions::default() };
        let options =
            DatabaseOptions::default().surviving_kills().line("event-scheduler=ON").line("log-slave-updates");
        Ok((holds, Deployment::start_cluster(servers.pair(), cluster, options).await?))
    }

    fn new(holds: Holds, deployment: Deployment, operator: Operator, application: Application) -> Self {
        Self {
            operator,
            application,
            replicas: BTreeMap::new(),
            writable: WritableSide { side: Side::Source, since: Instant::now() },
            deployment,
            recovery_timeout: RECOVERY_TIMEOUT,
            totals: Totals::default(),
            holds,
            settled: Cutover::default(),
            stale_worker: None,
        }
    }

    /// Runs one switch for each of `faults`, one without a fault, and then `--finish` with `last_fault`.
    pub async fn switch_and_finish(&mut self, faults: &[Fault], last_fault: Fault) -> Result<()> {
        for (number, fault) in (1..).zip(faults) {
            println!("{number}. {fault}");
            self.switch(Some(*fault)).await.with_context(|| format!("switch {number} ({fault})"))?;
            if number % IDLE_CHECK_INTERVAL == 0 || number == faults.len() {
                self.check_idle_side().await?;
            }
        }

        println!("without a fault");
        self.switch(None).await?;
        self.compare_sides().await?;

        println!("--finish: {last_fault}");
        self.finish(last_fault).await.context("--finish")
    }

    /// Attempts a switch until it has met `fault`, or without a fault until it completes. Checks every attempt.
    pub async fn switch(&mut self, fault: Option<Fault>) -> Result<()> {
        if let Some(side) = fault.and_then(|fault| self.side_of(fault.victim))
            && let Some(replicas) = self.replicas.get_mut(&side)
        {
            replicas.prepare_failover(side.server(&self.deployment)).await?;
        }

        let deadline = Instant::now() + self.recovery_timeout;
        let mut timeout = SWITCH_TIMEOUT;
        loop {
            let started = Instant::now();
            if let Some(fault) = fault {
                self.arm(fault.moment)?;
            }
            let command = self.operator.start_switch(Side::in_charge(&self.settled), timeout)?;
            let is_injected = match fault {
                Some(fault) => Box::pin(self.inject(fault, &command, timeout)).await?,
                None => false,
            };
            self.totals.faults += usize::from(is_injected);

            let output = command.output().await?;
            let stage = Box::pin(self.conclude_attempt(&output, started)).await?;
            if is_injected {
                return Ok(());
            }

            match stage {
                Some(CutoverStage::CutoverSwitched) => {
                    ensure!(
                        fault.is_none(),
                        "the worker ignored a hold: build it with `--features dm-worker/test-switches`"
                    );
                    return Ok(());
                }
                // A busy machine may need more time.
                Some(_) => timeout = (timeout * 2).min(DEFAULT_TIMEOUT),
                None => tokio::time::sleep(RETRY_DELAY).await,
            }
            ensure!(Instant::now() < deadline, "the switch keeps failing without a fault: {}", output.stdout);
        }
    }

    /// Waits for the outcome of a command, and checks it. Returns `None` if the command has started no switch.
    async fn conclude_attempt(
        &mut self,
        output: &DmctlOutput,
        started: Instant,
    ) -> Result<Option<CutoverStage>> {
        let cutover = self.operator.wait_settled(self.recovery_timeout).await?;
        checks::check_exit_code(output.code, &self.settled, &cutover)?;

        if cutover.id == self.settled.id {
            println!("    refused: {}", output.json().unwrap_or_default()["msg"]);
            self.totals.refused += 1;
            return Ok(None);
        }

        println!("    {:.1?}, exit code {}: {}", started.elapsed(), output.code, describe_outcome(&cutover));
        self.totals.switched += usize::from(cutover.has_switched());
        self.totals.undone += usize::from(!cutover.has_switched());

        if cutover.has_switched()
            && self.stale_worker.as_ref().is_some_and(|stale| stale.switch_id != cutover.id)
        {
            self.thaw_stale_worker()?;
            self.totals.late_thaws += 1;
        }
        if self.stale_worker.is_none() {
            self.deployment.cluster.wait_ready().await?;
        }

        self.settled = cutover;
        self.check().await?;
        Ok(Some(self.settled.stage()))
    }

    async fn check_idle_side(&mut self) -> Result<()> {
        for side in Vec::from_iter(self.replicas.keys().copied()) {
            self.fail_over(side, Failover::Swap).await?;
        }
        self.compare_sides().await?;
        if self.totals.switched > 0 {
            self.wait_idle_side_watched().await?;
        }
        self.check().await
    }

    async fn finish(&mut self, fault: Fault) -> Result<()> {
        self.arm(fault.moment)?;
        let command = self.operator.start_command(&["--finish", "--allow=foreign-writes"])?;
        let is_injected = Box::pin(self.inject(fault, &command, SWITCH_TIMEOUT)).await?;
        let output = command.output().await?;

        self.settled = self.operator.wait_settled(self.recovery_timeout).await?;
        let is_finished = self.settled.stage() == CutoverStage::CutoverFinished;
        ensure!(is_injected && is_finished, "the cutover did not finish after the fault: {}", output.stdout);
        self.check().await
    }
}

fn describe_outcome(cutover: &Cutover) -> String {
    let pause = cutover.pause_ms.map(|ms| format!(", paused for {ms} ms")).unwrap_or_default();
    let cause = cutover.failure.as_ref().map(|failure| format!(" ({})", failure.message)).unwrap_or_default();
    format!("{}, {} is in charge{pause}{cause}", cutover.stage().label(), Side::in_charge(cutover))
}
