//! The Prometheus metrics of a master. Every series exists with the value 0 before its first event.
use std::{collections::BTreeSet, time::Instant};

use dm_net::Security;
use dm_process::metrics::Description;
use dm_proto::worker::Stage;
use dm_state::{Condition, State, waiting_tables};
use parking_lot::Mutex;
use prometheus::{GaugeVec, IntCounter, IntGauge, Opts};

use crate::{
    alarms::active_alarm,
    leader::{LeaderState, cutover_stall},
    node::{Node, now_ms},
    raft_metrics::RaftMetrics,
};

/// The metrics of this process. They have DM's names where DM has an equivalent.
pub struct Metrics {
    registry: dm_process::metrics::Metrics,
    pub start_leader: IntCounter,
    pub bindings: IntCounter,
    is_leader: IntGauge,
    raft: RaftMetrics,
    worker_state: GaugeVec,
    worker_lease: GaugeVec,
    ddl_waits: GaugeVec,
    unbound: IntGauge,
    without_worker: GaugeVec,
    cutover_stalled: GaugeVec,
    foreign_writes: GaugeVec,
    /// Serialises scrapes, because each scrape resets and refills the gauges.
    scrape_lock: Mutex<()>,
    security: Security,
    certificate_expires: IntGauge,
    certificate_stale: IntGauge,
}

/// A metric could not be registered, which indicates a bug.
pub type MetricsError = prometheus::Error;

impl Metrics {
    /// Registers all metrics with the value 0.
    pub fn new(security: Security) -> Result<Self, MetricsError> {
        let mut registry = dm_process::metrics::Metrics::with_process_metrics()?;
        Ok(Self {
            start_leader: registry.add(IntCounter::new(
                "dm_master_start_leader_counter",
                "Number of times that this master has become the leader",
            )?)?,
            bindings: registry.add(IntCounter::new(
                "dm_master_source_bindings_total",
                "Number of times that this master has assigned a source to a worker",
            )?)?,
            is_leader: registry.add(IntGauge::new("dm_master_is_leader", "1 if this master is the leader")?)?,
            worker_state: registry.add(GaugeVec::new(
                Opts::new(
                    "dm_master_worker_state",
                    "State of each worker: 0 offline, 1 without a source, 2 with a source; exported by the leader only",
                ),
                &["worker"],
            )?)?,
            worker_lease: registry.add(GaugeVec::new(
                Opts::new(
                    "dm_master_worker_lease_seconds",
                    "How long each worker may currently be unresponsive before its sources move; exported by the leader only",
                ),
                &["worker"],
            )?)?,
            ddl_waits: registry.add(GaugeVec::new(
                Opts::new(
                    "dm_master_ddl_state_number",
                    "Number of target tables for which a shard is waiting at a DDL statement; only the \
                     leader shows it",
                ),
                &["task", "type"],
            )?)?,
            unbound: registry.add(IntGauge::new(
                "dm_master_sources_unbound",
                "Number of sources without a worker; always 0 on followers",
            )?)?,
            without_worker: registry.add(GaugeVec::new(
                Opts::new(
                    "dm_master_source_without_worker",
                    "1 if a task should run on the source but no online worker serves it; only the leader \
                     shows it",
                ),
                &["source_id"],
            )?)?,
            cutover_stalled: registry.add(GaugeVec::new(
                Opts::new(
                    "dm_master_cutover_stalled",
                    "1 if the task's cutover cannot complete its current stage; exported by the leader only",
                ),
                &["task"],
            )?)?,
            foreign_writes: registry.add(GaugeVec::new(
                Opts::new(
                    "dm_master_cutover_foreign_writes",
                    "Number of recorded writes on the idle side of the task's cutover that no diff has \
                     resolved; exported by the leader only",
                ),
                &["task"],
            )?)?,
            raft: RaftMetrics::new(&mut registry)?,
            scrape_lock: Mutex::default(),
            certificate_expires: registry.add(IntGauge::new(
                "dm_master_certificate_expires",
                "First expiry in the chain of the TLS certificate in use, as a Unix time in seconds; 0 without TLS",
            )?)?,
            certificate_stale: registry.add(IntGauge::new(
                "dm_master_certificate_stale",
                "1 if the changed certificate files cannot be loaded and the previous certificate is \
                 still in use",
            )?)?,
            security,
            registry,
        })
    }

    /// Returns the description of each metric, for the generated reference.
    pub fn described(&self) -> &[Description] {
        self.registry.descriptions()
    }

    /// Refreshes the gauges that only the leader exports, or clears them on a follower.
    fn refresh_leader_gauges(&self, leader: Option<&LeaderState>, state: &State) {
        self.worker_state.reset();
        self.worker_lease.reset();
        self.ddl_waits.reset();
        self.without_worker.reset();
        self.unbound.set(0);
        let Some(leader) = leader else { return };

        let now = Instant::now();
        let bindings = state.sources.values().filter_map(|source| source.binding.as_ref());
        let bound: BTreeSet<&str> = bindings.map(|binding| binding.worker.as_str()).collect();
        let offline =
            |name: &str| matches!(leader.workers.condition(name, now), Condition::Dead | Condition::Released);
        for name in state.workers.keys() {
            let value = if offline(name) {
                0.0
            } else if bound.contains(name.as_str()) {
                2.0
            } else {
                1.0
            };
            self.worker_state.with_label_values(&[name]).set(value);
        }

        for (name, lease) in leader.workers.leases() {
            self.worker_lease.with_label_values(&[name]).set(lease.as_secs_f64());
        }
        for (name, task) in &state.tasks {
            let waits = self.ddl_waits.with_label_values(&[name.as_str(), "Un-synced"]);
            waits.set(waiting_tables(task) as f64);
        }

        let subtasks = state.tasks.values().flat_map(|task| &task.subtasks);
        let with_running_tasks: BTreeSet<_> =
            subtasks.filter(|(_, s)| s.desired == Stage::Running).map(|(id, _)| id).collect();
        // During an alarm, another worker would get no source either, so no source is reported as lacking a worker.
        let has_alarm = active_alarm(state).is_some();
        for (id, source) in &state.sources {
            let served = source.binding.as_ref().is_some_and(|binding| !offline(&binding.worker));
            let lacks_worker = with_running_tasks.contains(id) && !served && !has_alarm;
            self.without_worker.with_label_values(&[id]).set(u8::from(lacks_worker).into());
        }

        let unbound = state.sources.values().filter(|s| s.binding.is_none()).count();
        self.unbound.set(i64::try_from(unbound).unwrap_or(i64::MAX));
    }

    /// Refreshes the gauges of cutovers, or clears them on a follower. A cutover can outlive its task.
    fn refresh_cutover_gauges(&self, leader: Option<&LeaderState>, state: &State) {
        self.cutover_stalled.reset();
        self.foreign_writes.reset();
        let Some(leader) = leader else { return };

        let active = state.cutovers.iter().filter(|(_, cutover)| cutover.is_active());
        for task in state.tasks.keys().chain(active.map(|(task, _)| task)) {
            let cutover = state.cutovers.get(task);
            let running = cutover.filter(|cutover| !cutover.stage().is_settled());
            let stall = running.and_then(|cutover| cutover_stall(state, &leader.workers, cutover, now_ms()));
            self.cutover_stalled.with_label_values(&[task]).set(u8::from(stall.is_some()).into());
            let writes = cutover.map_or(0, |cutover| cutover.unresolved_writes(state).len());
            self.foreign_writes.with_label_values(&[task]).set(writes as f64);
        }
    }

    /// Renders the current metrics in the Prometheus text format.
    pub fn render(&self, node: &Node) -> Result<Vec<u8>, MetricsError> {
        let _guard = self.scrape_lock.lock();
        self.is_leader.set(node.leads().into());
        self.raft.refresh(node);

        let leader = node.leader();
        node.state(|state, _| {
            self.refresh_leader_gauges(leader.as_deref(), state);
            self.refresh_cutover_gauges(leader.as_deref(), state);
        });

        if let Some(health) = self.security.certificate_status() {
            self.certificate_expires.set(i64::try_from(health.expires.as_secs()).unwrap_or(i64::MAX));
            self.certificate_stale.set(health.stale.into());
        }
        self.registry.encode_text()
    }
}
