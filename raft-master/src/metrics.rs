//! What `/metrics` shows. Every series exists with 0 before its first event.
use std::{collections::BTreeSet, time::Instant};

use dm_net::Security;
use dm_process::metrics::Description;
use dm_proto::worker::Stage;
use dm_state::{Condition, State, waiting_tables};
use parking_lot::Mutex;
use prometheus::{GaugeVec, IntCounter, IntGauge, Opts};

use crate::leader::LeaderState;

/// The process's metrics; names of DM where DM has them.
pub struct Metrics {
    shown: dm_process::metrics::Metrics,
    pub start_leader: IntCounter,
    pub bindings: IntCounter,
    is_leader: IntGauge,
    worker_state: GaugeVec,
    ddl_waits: GaugeVec,
    unbound: IntGauge,
    without_worker: GaugeVec,
    /// Gauges are emptied and filled for each answer: another answer must not see them in between.
    answering: Mutex<()>,
    security: Security,
    expires: IntGauge,
    stale: IntGauge,
}

/// A metric could not be set up; only a program error makes this happen.
pub type MetricsError = prometheus::Error;

impl Metrics {
    /// All series at 0.
    pub fn new(security: Security) -> Result<Self, MetricsError> {
        let mut shown = dm_process::metrics::Metrics::of_process()?;
        Ok(Self {
            start_leader: shown.add(IntCounter::new(
                "dm_master_start_leader_counter",
                "How often this master has become the leader",
            )?)?,
            bindings: shown.add(IntCounter::new(
                "dm_master_source_bindings_total",
                "Sources that this master has given to a worker while it led",
            )?)?,
            is_leader: shown.add(IntGauge::new("dm_master_is_leader", "1 while this master leads")?)?,
            worker_state: shown.add(GaugeVec::new(
                Opts::new(
                    "dm_master_worker_state",
                    "State of each worker: 0 offline, 1 without a source, 2 with a source; only the leader shows it",
                ),
                &["worker"],
            )?)?,
            ddl_waits: shown.add(GaugeVec::new(
                Opts::new(
                    "dm_master_ddl_state_number",
                    "Merged tables at which a shard waits with a DDL statement; only the leader shows it",
                ),
                &["task", "type"],
            )?)?,
            unbound: shown.add(IntGauge::new(
                "dm_master_sources_unbound",
                "Sources without a worker, as the leader knows them; 0 at all other masters",
            )?)?,
            without_worker: shown.add(GaugeVec::new(
                Opts::new(
                    "dm_master_source_without_worker",
                    "1 while a task is to run on the source, and no worker that is online has it; only the leader shows it",
                ),
                &["source_id"],
            )?)?,
            answering: Mutex::default(),
            expires: shown.add(IntGauge::new(
                "dm_master_certificate_expires",
                "When the certificate in use expires, in seconds since 1970; 0 without TLS",
            )?)?,
            stale: shown.add(IntGauge::new(
                "dm_master_certificate_stale",
                "1 while changed certificate files can't be used, and the former ones stay in use",
            )?)?,
            security,
            shown,
        })
    }

    /// What each metric means.
    pub fn described(&self) -> &[Description] {
        self.shown.described()
    }

    /// Brings the gauges up to date that only a leader has.
    fn observe(&self, leader: Option<&LeaderState>, state: &State) {
        self.worker_state.reset();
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
            let value = match (offline(name), bound.contains(name.as_str())) {
                (true, _) => 0.0,
                (false, false) => 1.0,
                (false, true) => 2.0,
            };
            self.worker_state.with_label_values(&[name]).set(value);
        }
        for (name, task) in &state.tasks {
            let waits = self.ddl_waits.with_label_values(&[name.as_str(), "Un-synced"]);
            waits.set(waiting_tables(task) as f64);
        }
        let subtasks = state.tasks.values().flat_map(|task| &task.subtasks);
        let wanted: BTreeSet<_> =
            subtasks.filter(|(_, s)| s.desired == Stage::Running).map(|(id, _)| id).collect();
        for (id, source) in &state.sources {
            let served = source.binding.as_ref().is_some_and(|binding| !offline(&binding.worker));
            self.without_worker.with_label_values(&[id]).set(u8::from(wanted.contains(id) && !served).into());
        }
        let unbound = state.sources.values().filter(|s| s.binding.is_none()).count();
        self.unbound.set(i64::try_from(unbound).unwrap_or(i64::MAX));
    }

    /// Prometheus text, as of now. `leads`: this master leads, and a majority confirms it.
    pub fn text(
        &self,
        leads: bool,
        leader: Option<&LeaderState>,
        state: &State,
    ) -> Result<Vec<u8>, MetricsError> {
        let _alone = self.answering.lock();
        self.is_leader.set(leads.into());
        self.observe(leader, state);
        if let Some(health) = self.security.health() {
            self.expires.set(i64::try_from(health.expires.as_secs()).unwrap_or(i64::MAX));
            self.stale.set(health.stale.into());
        }
        self.shown.text()
    }
}
