//! The state of one run, and its delayed events.
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::{Arc, Weak},
    time::Duration,
};

use dm_proto::pb::CutoverStage;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{
    TRANSITIONS,
    masters::Masters,
    servers::{Servers, Violation},
    workers::Worker,
};
use crate::machine::SimRng;

pub const TASK: &str = "shop";

pub type SharedWorld = Arc<Mutex<World>>;

/// A deliberate error in the modelled parts, which the invariants must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    GateDoesNotKill,
    GateNotConfirmed,
    SessionsSurvive,
    DrainReportedEarly,
    IdleSideKeepsTriggers,
    SealDoesNotFence,
    IntentNotStored,
}

/// The result of a run.
#[derive(Default)]
pub struct History {
    /// The events up to the violation.
    pub lines: Vec<String>,
    pub violation: Option<Violation>,
    pub transitions: Vec<(CutoverStage, CutoverStage)>,
    /// The stages in which the coordinating source received a new epoch.
    pub takeovers: BTreeSet<CutoverStage>,
}

pub struct World {
    this: Weak<Mutex<Self>>,
    started: Instant,
    pub rng: SimRng,
    pub defect: Option<Defect>,
    /// One event in this many causes a fault. `None` after the faults have ended.
    pub fault_interval: Option<u64>,
    /// Faults are frequent in this stage. Frequent faults in all stages would keep a run from reaching the later ones.
    pub fragile_stage: CutoverStage,
    /// Limits the time that a subtask needs to read the binlog.
    pub max_lag_ms: u64,
    pub masters: Masters,
    /// The live workers, by the epoch of their binding.
    pub workers: BTreeMap<u64, Worker>,
    pub servers: Servers,
    pub history: History,
}

impl World {
    pub fn create(seed: u64, defect: Option<Defect>) -> SharedWorld {
        let mut rng = SimRng::new(seed);
        let servers = Servers::new(rng.between(1, 3) as usize);
        Arc::new_cyclic(|this| {
            Mutex::new(Self {
                this: this.clone(),
                started: Instant::now(),
                fault_interval: Some(25 << rng.below(4)),
                fragile_stage: TRANSITIONS[rng.between(1, TRANSITIONS.len() as u64) as usize].0,
                max_lag_ms: 1 << rng.below(8),
                rng,
                defect,
                masters: Masters::new(servers.sources()),
                workers: BTreeMap::new(),
                servers,
                history: History::default(),
            })
        })
    }

    pub fn shared(&self) -> SharedWorld {
        self.this.upgrade().unwrap()
    }

    pub fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    pub fn log(&mut self, event: impl Display) {
        if self.history.violation.is_none() {
            self.history.lines.push(format!("{:>7} ms  {event}", self.now_ms()));
        }
    }

    /// Records the run's first violation.
    pub fn check(&mut self, result: Result<(), Violation>) {
        self.history.violation = self.history.violation.or(result.err());
    }

    /// Runs `event` after `delay`, even if the process that caused it has died.
    pub fn schedule(&self, delay: Duration, event: impl FnOnce(&mut Self) + Send + 'static) {
        let world = self.shared();
        tokio::spawn(async move {
            sleep(delay).await;
            event(&mut world.lock());
        });
    }

    /// Lets the application try every server, and wakes the subtasks.
    pub fn run_application(&mut self) {
        let result = self.servers.write_everywhere();
        self.check(result);
        self.workers.values().for_each(Worker::wake);
    }
}
