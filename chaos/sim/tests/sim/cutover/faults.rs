//! Chooses the faults. They follow statements and commands, because a switch is too short for random times to hit it.
use std::time::Duration;

use dm_proto::raft::{UndoSwitch, command::Body};
use tokio::time::Instant;

use super::{
    masters::bind_command,
    operator::finish_command,
    world::{TASK, World},
};

/// The longest fault is shorter than this.
pub const MAX_FAULT: Duration = Duration::from_secs(70);

#[derive(Debug, Clone, Copy)]
enum WorkerFault {
    Kill,
    Shutdown,
    Freeze,
    /// The worker reaches the databases, but not the masters.
    Isolate,
    /// The source moves although its worker is healthy.
    Transfer,
}

impl World {
    /// Returns a duration between 4 ms and about a minute, in which every order of magnitude is equally likely.
    pub fn random_duration(&mut self) -> Duration {
        let low = 4 << self.rng.below(14);
        Duration::from_millis(self.rng.between(low, 2 * low))
    }

    /// Decides whether to delay, lose or duplicate a message.
    pub fn is_message_fault(&mut self) -> bool {
        self.fault_interval.is_some_and(|interval| self.rng.once_in(4 * interval))
    }

    pub fn latency(&mut self) -> Duration {
        if self.is_message_fault() {
            self.random_duration()
        } else {
            Duration::from_millis(self.rng.between(1, 8))
        }
    }

    pub fn replication_lag(&mut self) -> Duration {
        Duration::from_millis(self.rng.below(self.max_lag_ms))
    }

    /// Returns the delay of each delivery of a message: none if it is lost, and two if it is duplicated.
    pub fn deliveries(&mut self) -> Vec<Duration> {
        match (self.is_message_fault(), self.rng.once_in(2)) {
            (false, _) => vec![self.latency()],
            (true, true) => vec![self.latency(), self.random_duration()],
            (true, false) => Vec::new(),
        }
    }

    pub fn maybe_inject_fault(&mut self) {
        let Some(interval) = self.fault_interval else { return };
        if self.rng.once_in(if self.masters.stage() == self.fragile_stage { 7 } else { interval }) {
            let delay = Duration::from_millis(self.rng.below(8));
            self.schedule(delay, Self::inject_fault);
        }
    }

    fn inject_fault(&mut self) {
        let duration = self.random_duration();
        match self.rng.below(24) {
            0..3 => self.disturb_worker(WorkerFault::Kill, duration),
            3..5 => self.disturb_worker(WorkerFault::Shutdown, duration),
            5..10 => self.disturb_worker(WorkerFault::Freeze, duration),
            10..13 => self.disturb_worker(WorkerFault::Isolate, duration),
            13..16 => self.disturb_worker(WorkerFault::Transfer, duration),
            16..18 => self.lose_leader(duration),
            18..21 => self.crash_server(duration),
            21..23 => self.request_undo(),
            _ => self.propose(finish_command()),
        }
    }

    fn request_undo(&mut self) {
        let id = self.masters.cutover().map_or(0, |cutover| cutover.status.id);
        self.propose(Body::UndoSwitch(UndoSwitch { task: TASK.to_owned(), id, reason: None }));
    }

    /// Sometimes moves a drained subtask just before the drain is confirmed, to a slow worker that does not learn of the
    /// confirmation, and then undoes the switch. Independent faults almost never coincide like this.
    pub fn maybe_overtake_drain(&mut self) {
        if self.fault_interval.is_none() || !self.rng.once_in(8) {
            return;
        }
        let source = self.masters.cutover().unwrap().running_channels().pop().unwrap().source_id;
        let epoch = |world: &Self| world.masters.state.binding(&source).unwrap().epoch;
        self.commit(bind_command(source.clone(), epoch(self)));
        let worker = self.workers.get_mut(&epoch(self)).unwrap();
        worker.assign(self.masters.log_index, self.masters.state.clone());
        worker.frozen_until = Instant::now() + Duration::from_millis(self.rng.below(60));
        worker.isolated_until = Instant::now() + Duration::from_secs(1);
        let delay = Duration::from_millis(self.rng.below(50));
        self.schedule(delay, Self::request_undo);
    }

    /// Sometimes replaces a coordinator that is about to take its gates, without its knowledge. Returns for how long
    /// that coordinator stalls before it connects.
    pub fn maybe_depose_coordinator(&mut self, epoch: u64) -> Duration {
        if self.fault_interval.is_none() || !self.rng.once_in(40) {
            return Duration::ZERO;
        }
        let (stall, worker) = (self.random_duration(), self.workers.get_mut(&epoch).unwrap());
        worker.isolated_until = Instant::now() + stall + Duration::from_secs(1);
        let source = worker.report.source_id.clone();
        self.log(format_args!("worker {epoch} stalls for {stall:?} before it takes the gates"));
        self.rebind(source, epoch);
        stall
    }

    fn crash_server(&mut self, duration: Duration) {
        let side = self.servers.side(self.rng.once_in(2));
        let name = side[self.rng.below(side.len() as u64) as usize];
        self.log(format_args!("server {name:?} is down for {duration:?}"));
        self.servers.get(name).crash(Instant::now() + duration);
        self.schedule(duration, Self::run_application);
    }

    fn disturb_worker(&mut self, fault: WorkerFault, duration: Duration) {
        let chosen = self.rng.below(self.workers.len() as u64) as usize;
        let Some((&epoch, worker)) = self.workers.iter_mut().nth(chosen) else { return };
        match fault {
            WorkerFault::Kill => worker.task.abort(),
            WorkerFault::Shutdown => worker.shutdown.cancel(),
            WorkerFault::Freeze => worker.frozen_until = Instant::now() + duration,
            WorkerFault::Isolate => worker.isolated_until = Instant::now() + duration,
            WorkerFault::Transfer => {}
        }
        // A thawed worker can act before it has learned of its successor.
        worker.isolated_until = worker.isolated_until.max(worker.frozen_until + Duration::from_millis(50));
        let source = worker.report.source_id.clone();
        self.log(format_args!("{fault:?} worker {epoch} of {source} ({duration:?})"));
        // Safety must not depend on the length of the lease.
        let lease = self.random_duration() / 64;
        match fault {
            WorkerFault::Freeze | WorkerFault::Isolate if duration < lease => return,
            WorkerFault::Transfer => return self.rebind(source, epoch),
            WorkerFault::Kill => drop(self.workers.remove(&epoch)),
            _ => {}
        }
        self.schedule(lease, move |world| world.rebind(source, epoch));
    }
}
