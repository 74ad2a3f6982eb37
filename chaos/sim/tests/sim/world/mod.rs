//! One simulation run: starts the hosts, injects faults, and checks the invariants after every step.
mod excluded_worker;
mod faults;
mod incidents;
mod old_snapshot;
mod promises;

use std::{path::Path, sync::Arc, time::Duration};

use dm_consensus::MemoryLog;
use dm_failpoints::Safeguard;
use parking_lot::Mutex;

use crate::{
    extra_connections::extra_connections,
    hosts::{Host, STEP},
    machine::{self, SimRng},
    net,
    oracle::Oracle,
    processes::{self, Master, MasterHandle, OperatorState, SOURCES},
    source,
    switch::Switch,
    target_server::{self, database},
};

const FAULT_PHASE_DURATION: Duration = Duration::from_secs(14);
/// Everything must be applied within this time after the last fault.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(90);
/// The time without contact after which the leader considers a worker dead.
const LEASE: Duration = Duration::from_millis(1200);
const TARGET: &str = "target:3306";
/// The host for a copy of a master, or for a recovered one. Workers know its address.
const SPARE: &str = "spare";
const WORKERS: usize = 3;

/// A scheduled action that heals a fault.
enum Undo {
    Start(usize),
    Thaw(usize),
    RestoreLinks(Vec<(String, String)>),
    ResetDelay,
}

pub struct World {
    seed: u64,
    switch: Switch,
    dice: SimRng,
    now: u64,
    hosts: Vec<Host>,
    masters: Vec<String>,
    logs: Vec<MemoryLog>,
    master_handles: Vec<MasterHandle>,
    operator_state: Arc<Mutex<OperatorState>>,
    lease: Duration,
    undo: Vec<(u64, Undo)>,
    /// The masters in the workers' `join`.
    join: Vec<String>,
    spare: Host,
    oracle: Oracle,
    dir: tempfile::TempDir,
}

/// Simulates one seed, and returns a one-line summary or the first violation. The result depends only on the
/// arguments.
pub fn run(seed: u64, switch: Switch) -> Result<String, String> {
    let mut world = World::new(seed, switch);
    let outcome = world.run_phases();
    let summary = world.oracle.summary();
    outcome.map(|()| summary.clone()).map_err(|violation| format!("{violation} ({summary})"))
}

impl World {
    fn new(seed: u64, switch: Switch) -> Self {
        // Prefer a RAM disk, because these files need not survive a real power failure.
        let shm = Path::new("/dev/shm");
        let place = if shm.is_dir() { shm.to_owned() } else { std::env::temp_dir() };
        let dir = tempfile::Builder::new().prefix("raft-dm-sim").tempdir_in(place).unwrap();
        machine::seed(seed);
        net::seed(seed);
        database().seed(seed);
        let dice = SimRng::new(seed);
        dm_net::simulation::install(|address| {
            Box::pin(async { Ok(Box::new(net::connect(address).await?) as Box<_>) })
        });
        dm_worker_core::simulation::install(dm_worker_core::simulation::SimulatedSource {
            identity: source::identity,
            unit: source::unit,
            check_login: excluded_worker::check_login,
        });
        let adjust = match switch {
            Switch::NoEpoch => |spec: &mut dm_target::TargetSpec| spec.broken.no_epoch = true,
            Switch::NoSeq => |spec: &mut dm_target::TargetSpec| spec.broken.no_seq = true,
            Switch::NoOtherLanes => |spec: &mut dm_target::TargetSpec| spec.broken.no_other_lanes = true,
            Switch::PositionFirst => |spec: &mut dm_target::TargetSpec| spec.broken.position_first = true,
            Switch::RowsBeforeDone => |spec: &mut dm_target::TargetSpec| spec.broken.rows_before_done = true,
            Switch::None => |spec: &mut dm_target::TargetSpec| {
                Arc::make_mut(&mut spec.profile).buffer_pool_pages = Some(1536);
            },
            _ => |_: &mut dm_target::TargetSpec| {},
        };
        // The other controls need many seeds, which the extra connections would only slow down.
        extra_connections().is_enabled = matches!(switch, Switch::None | Switch::BuildsIgnored);
        extra_connections().replicates_ddl = matches!(switch, Switch::None | Switch::RowsBeforeDone);
        extra_connections().hides_builds = switch == Switch::BuildsIgnored;
        dm_target::simulation::install(dm_target::simulation::Target {
            connect: target_server::connect,
            adjust,
        });
        if let Switch::Without(safeguard) = switch {
            safeguard.disable();
        }
        if switch == Switch::StaleLeaderObeyed {
            dm_worker_core::simulation::obey_stale_leaders();
        }
        if switch == Switch::SnapshotLosesField {
            dm_master::machine::simulation::lose_a_field();
        }
        let count = if seed.is_multiple_of(4) { 5 } else { 3 };
        let masters: Vec<String> = (1..=count).map(|n| format!("m{n}")).collect();
        let workers = (1..=WORKERS).map(|n| format!("w{n}"));
        let names = masters.iter().cloned().chain(workers).chain(["target".to_owned(), "source".to_owned()]);
        let hosts: Vec<Host> = names.map(|name| Host::new(&name)).collect();
        let logs: Vec<MemoryLog> = masters.iter().map(|_| MemoryLog::default()).collect();
        for log in &logs {
            log.set_max_flush_time(Duration::from_millis(15));
            if switch == Switch::VoteNotFlushed {
                log.disable_vote_flush();
            }
        }
        let master_handles = masters.iter().map(|_| MasterHandle::default()).collect();
        source::create_tables();
        Self {
            seed,
            switch,
            dice,
            now: 0,
            hosts,
            join: masters.iter().cloned().chain([SPARE.to_owned()]).collect(),
            spare: Host::new(SPARE),
            masters,
            logs,
            master_handles,
            operator_state: Arc::default(),
            lease: if switch == Switch::LeaseIgnored { Duration::from_millis(60) } else { LEASE },
            undo: Vec::new(),
            oracle: Oracle::default(),
            dir,
        }
    }

    /// Starts the cluster, injects faults, heals them all, causes an incident, tests the promise of the status, and waits
    /// until the target has every transaction.
    fn run_phases(&mut self) -> Result<(), String> {
        for host in 0..self.hosts.len() {
            self.start(host);
        }
        let begun = self.now + 30_000;
        while self.now < begun && target_server::database().commits < 20 {
            self.step()?;
            self.maybe_commit_on_source();
        }
        if target_server::database().commits < 20 {
            return Err("nothing is applied within 30 s of the start".to_owned());
        }
        let until = self.now + u64::try_from(FAULT_PHASE_DURATION.as_millis()).unwrap_or(0);
        let mut next = self.now;
        while self.now < until && !matches!(self.switch, Switch::Without(_)) {
            if self.now >= next {
                next = self.now
                    + if self.is_power_failure_storm() {
                        self.dice.between(20, 250)
                    } else {
                        self.dice.between(100, 700)
                    };
                self.inject_random_fault();
            }
            self.maybe_commit_on_source();
            self.step()?;
        }
        self.heal_all();
        self.run_incident()?;
        if matches!(self.switch, Switch::None | Switch::Without(Safeguard::AllPairs))
            && !self.oracle.history_is_broken
        {
            self.test_promise()?;
        }
        let until = self.now + u64::try_from(CONVERGENCE_TIMEOUT.as_millis()).unwrap_or(0);
        // Transactions committed after the faults must be applied too.
        for _ in 0..500 {
            self.step()?;
            self.maybe_commit_on_source();
        }
        let acknowledged = self.operator_state.lock().acknowledged.clone();
        loop {
            match self.oracle.check_final_state(&acknowledged, &self.master_handles) {
                Err(violation) if self.now >= until => return Err(violation),
                Err(_) => {}
                Ok(()) => return Ok(()),
            }
            for _ in 0..50 {
                self.step()?;
            }
        }
    }

    fn step(&mut self) -> Result<(), String> {
        self.now += u64::try_from(STEP.as_millis()).unwrap_or(1);
        net::deliver(self.now);
        let due: Vec<_> = self.undo.extract_if(.., |(at, _)| *at <= self.now).collect();
        for (_, undo) in due {
            match undo {
                Undo::Start(host) => self.start(host),
                Undo::Thaw(host) => self.hosts[host].frozen = false,
                Undo::RestoreLinks(ways) => ways.iter().for_each(|(from, to)| net::restore_link(from, to)),
                Undo::ResetDelay => net::set_max_delay(3),
            }
        }
        for host in self.hosts.iter_mut().chain([&mut self.spare]) {
            host.step();
        }
        if self.now.is_multiple_of(100) && self.dice.once_in(3) {
            database().flush();
        }
        self.oracle.check_step(self.now, &self.masters, &self.master_handles)?;
        if self.now.is_multiple_of(50) {
            self.oracle.check_durable_state(&self.logs, self.dir.path())?;
        }
        Ok(())
    }

    /// Commits a transaction on a random source in one of twelve calls, on average.
    fn maybe_commit_on_source(&mut self) {
        if self.dice.once_in(12) {
            let source = SOURCES[self.dice.below(2) as usize];
            // Most transactions avoid hot rows, whose WHERE clause would reject a duplicate even if the
            // protocol let it through.
            let key = self.dice.once_in(3).then(|| self.dice.below(source::HOT_KEYS));
            source::sources().commit(source, key);
        }
    }

    fn start(&mut self, at: usize) {
        if self.hosts[at].is_running() {
            return;
        }
        let name = self.hosts[at].name.clone();
        let dir = self.dir.path().join(&name);
        if at < self.masters.len() {
            let main = self.master(at);
            return self.hosts[at].start(main.run());
        }
        match name.as_str() {
            "target" => self.hosts[at].start(target_server::serve(TARGET)),
            "source" => self.hosts[at].start(source::serve()),
            _ => self.hosts[at].start(processes::run_worker(name, dir, self.join.clone())),
        }
    }

    /// Returns the settings of the master on host `at`.
    fn master(&self, at: usize) -> Master {
        let name = &self.masters[at];
        Master {
            name: name.clone(),
            host: name.clone(),
            dir: self.dir.path().join(name),
            log: self.logs[at].clone(),
            all: self.masters.clone(),
            handle: self.master_handles[at].clone(),
            operator_state: self.operator_state.clone(),
            lease: self.lease,
        }
    }

    fn heal_all(&mut self) {
        net::heal();
        if self.lease != LEASE {
            // Restore the normal lease, because sources that move constantly may never catch up.
            self.lease = LEASE;
            (0..self.masters.len()).for_each(|at| self.kill(at, false, 0));
        }
        self.undo.clear();
        database().duplicate_one_in = 0;
        self.operator_state.lock().quiet = true;
        for at in 0..self.hosts.len() {
            self.hosts[at].frozen = false;
            self.hosts[at].rate = 100;
            self.start(at);
        }
        tracing::info!(seed = self.seed, "healed");
    }
}
