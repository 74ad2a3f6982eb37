//! The observed state of all workers, shared by the leader duties and the request handlers.
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use dm_proto::worker::{Hello, Report};
use dm_state::{Condition, Liveness, State, WorkerLiveness};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tonic::transport::Channel;

use super::{
    binlog_end_requests::BinlogEndRequests,
    lease::Lease,
    observation::{LinkState, Observation, PingState},
    reports::WorkerReport,
};
use crate::settings::LivenessTimeouts;

/// The observations of all registered worker processes in the current term.
pub struct ObservedWorkers {
    timeouts: LivenessTimeouts,
    workers: Mutex<BTreeMap<String, Observation>>,
    version: watch::Sender<u64>,
    last_request_id: AtomicU64,
}

impl ObservedWorkers {
    /// Creates an empty set of observations.
    pub fn new(timeouts: LivenessTimeouts) -> Self {
        Self {
            timeouts,
            workers: Mutex::default(),
            version: watch::Sender::new(0),
            last_request_id: AtomicU64::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Observation>> {
        self.workers.lock()
    }

    /// Returns a receiver that is notified whenever an observation is updated.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Adds and removes observations to match the registered processes. A restarted worker inherits the lease
    /// of its previous process, so that a worker in a crash loop cannot keep its sources just by registering.
    pub fn set_registered(&self, state: &State, now: Instant) {
        let mut workers = self.lock();
        workers.retain(|name, _| state.workers.get(name).is_some_and(|w| w.incarnation != 0));
        for (name, worker) in state.workers.iter().filter(|(_, w)| w.incarnation != 0) {
            let lease_start = match workers.get(name) {
                Some(observation) if observation.incarnation == worker.incarnation => continue,
                Some(previous) => previous.lease.start(),
                None => now,
            };
            let lease = Lease::new(self.timeouts, lease_start);
            workers.insert(name.clone(), Observation::unknown(worker.incarnation, lease));
        }
    }

    /// Changes the observation of a process, if it still is the registered one. Notifies the receivers of
    /// [`Self::changes`] either way.
    pub fn observe(&self, worker: &str, incarnation: u64, change: impl FnOnce(&mut Observation)) {
        if let Some(observation) = self.lock().get_mut(worker).filter(|s| s.incarnation == incarnation) {
            change(observation);
        }
        self.version.send_modify(|v| *v += 1);
    }

    /// Records that a session with the worker is open.
    pub fn record_connected(&self, worker: &str, incarnation: u64, channel: Channel) {
        self.observe(worker, incarnation, |observation| {
            observation.link = LinkState::Open;
            observation.channel = Some(channel);
        });
    }

    /// Records whether the worker has presented a worker-only certificate.
    pub fn record_worker_only(&self, worker: &str, incarnation: u64, is_worker_only: bool) {
        self.observe(worker, incarnation, |observation| observation.is_worker_only = is_worker_only);
    }

    /// Records when the worker process started.
    pub fn record_start_time(&self, worker: &str, incarnation: u64, at: Option<Instant>) {
        self.observe(worker, incarnation, |observation| observation.started = at);
    }

    /// Records the checkpoint format that the worker writes.
    pub fn record_checkpoint_format(&self, worker: &str, incarnation: u64, format: u32) {
        self.observe(worker, incarnation, |observation| observation.checkpoint_format = format);
    }

    /// Records whether the worker supports diffs and cutovers, and which credentials it has.
    pub fn record_features(&self, worker: &str, incarnation: u64, hello: &Hello) {
        self.observe(worker, incarnation, |observation| {
            observation.runs_diffs = Some(hello.runs_diffs);
            observation.runs_cutovers = Some(hello.runs_cutovers);
            observation.cutover_format = Some(hello.cutover_format);
            observation.credentials = Arc::new(hello.credentials.clone().into_iter().collect());
        });
    }

    /// Returns the `user@host:port` of each credential that a worker's process has reported, by name.
    pub fn credentials(&self, worker: &str) -> Arc<BTreeMap<String, String>> {
        self.lock().get(worker).map(|observation| Arc::clone(&observation.credentials)).unwrap_or_default()
    }

    /// Registers the session's request queue, for a worker that supports binlog end requests.
    pub fn enable_end_requests(&self, worker: &str, incarnation: u64, questions: Arc<BinlogEndRequests>) {
        self.observe(worker, incarnation, |observation| observation.end_requests = Some(questions));
    }

    /// Requests the current binlog end position of `source` from a worker. Returns the request ID, or `None`
    /// if the worker has no session or its version does not support the request.
    pub fn request_binlog_end(&self, observation: &Observation, source: &str) -> Option<u64> {
        let questions = observation.end_requests.as_ref()?;
        let id = self.last_request_id.fetch_add(1, Ordering::Relaxed) + 1;
        questions.push(id, source);
        Some(id)
    }

    /// Records that the session ended or could not be opened. The process may still be running.
    pub fn record_disconnected(&self, worker: &str, incarnation: u64) {
        self.observe(worker, incarnation, |observation| {
            observation.link = LinkState::Down;
            observation.channel = None;
            observation.end_requests = None;
            observation.sent_revision = 0;
        });
    }

    /// Records that the process has exited: connections are refused, or another process responds.
    pub fn record_exited(&self, worker: &str, incarnation: u64) {
        self.observe(worker, incarnation, |observation| {
            observation.link = LinkState::Gone;
            observation.channel = None;
            observation.end_requests = None;
            observation.sent_revision = 0;
        });
    }

    /// Renews the worker's lease, and stores the report if the message had one.
    pub fn record_message(&self, worker: &str, incarnation: u64, report: Option<Report>, ping: PingState) {
        self.observe(worker, incarnation, |observation| {
            observation.record_message(report, ping, Instant::now())
        });
    }

    /// Records that an assignment was computed from the state at `index`. `sent` is its revision if it was
    /// sent.
    pub fn record_assignment(&self, worker: &str, incarnation: u64, index: u64, sent: Option<u64>) {
        self.observe(worker, incarnation, |observation| {
            observation.computed_index = observation.computed_index.max(index);
            if let Some(revision) = sent {
                observation.sent_revision = revision;
                observation.lease.extend_to_full(Instant::now());
            }
        });
    }

    /// Postpones the expiry of all leases by a `pause` in which this leader could not ping the workers.
    pub fn postpone_leases(&self, pause: Duration, now: Instant) {
        for observation in self.lock().values_mut() {
            observation.lease.postpone(pause, now);
        }
    }

    /// Returns the current length of each worker's lease.
    pub fn leases(&self) -> Vec<(String, Duration)> {
        self.lock().iter().map(|(name, observation)| (name.clone(), observation.lease.duration())).collect()
    }

    /// Returns a copy of the observation of a worker.
    pub fn get(&self, worker: &str) -> Option<Observation> {
        self.lock().get(worker).cloned()
    }

    /// Returns the liveness of a worker's registered process. An unregistered worker counts as dead.
    pub fn condition(&self, worker: &str, now: Instant) -> Condition {
        self.lock().get(worker).map_or(Condition::Dead, |observation| observation.condition(now))
    }

    /// Returns the names of all live workers.
    pub fn live(&self, now: Instant) -> Vec<String> {
        let workers = self.lock();
        let live = workers.iter().filter(|(_, observation)| observation.condition(now) == Condition::Live);
        live.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the last report of each worker.
    pub fn reports(&self) -> Vec<WorkerReport> {
        let workers = self.lock();
        let reported = workers.iter().filter_map(|(name, observation)| {
            let (report, _) = observation.report.as_ref()?;
            Some(WorkerReport {
                worker: name.clone(),
                incarnation: observation.incarnation,
                report: report.clone(),
            })
        });
        reported.collect()
    }

    /// Returns the liveness of all workers as input for the scheduler.
    pub fn liveness(&self, now: Instant) -> Liveness {
        let workers = self.lock();
        let conditions = workers.iter().map(|(name, observation)| {
            let condition = observation.condition(now);
            let Observation { incarnation, checkpoint_format, .. } = *observation;
            (name.clone(), WorkerLiveness { incarnation, condition, checkpoint_format })
        });
        Liveness { workers: conditions.collect(), ..Liveness::default() }
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::raft::{RegisterWorker, command::Body};
    use dm_state::{apply, command};

    use super::*;

    #[test]
    fn a_worker_in_a_crash_loop_is_dead_after_one_lease() {
        let timeouts = LivenessTimeouts::default();
        let (workers, mut state, start) = (ObservedWorkers::new(timeouts), State::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        for round in 0..20_u64 {
            let body = RegisterWorker { name: "w".into(), address: "a:1".into(), incarnation: round + 1 };
            apply(&mut state, &command(0, Body::RegisterWorker(body))).unwrap();
            workers.set_registered(&state, at(round * 200));
        }
        assert_eq!(workers.condition("w", at(19 * 200 + 20)), Condition::Dead);
        // A process that responds is live.
        workers.observe("w", 20, |observation| observation.record_message(None, PingState::Idle, at(4000)));
        workers.observe("w", 20, |observation| observation.link = LinkState::Open);
        assert_eq!(workers.condition("w", at(4001)), Condition::Live);
    }
}
