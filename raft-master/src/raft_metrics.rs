//! The metrics of the Raft group. Every master exports its own view, so they also show a master that is cut off.

use dm_process::metrics::Metrics;
use prometheus::{GaugeVec, IntCounter, IntGauge, Opts};

use crate::node::Node;

/// The name, the help text and the value of a gauge without labels.
type GaugeDefinition = (&'static str, &'static str, ReadValue);
type ReadValue = fn(&Node) -> i64;

const GAUGES: [GaugeDefinition; 12] = [
    ("dm_master_has_leader", "1 if this master is the leader or is in contact with it", |node| {
        node.has_leader().into()
    }),
    ("dm_master_term", "The latest Raft term that this master knows", |node| {
        node.consensus.leadership().borrow().term as i64
    }),
    ("dm_master_applied_index", "Index of the last log entry that this master has applied", |node| {
        *node.consensus.applied().borrow() as i64
    }),
    ("dm_master_voters", "Number of masters that count towards a quorum", |node| {
        node.masters.lock().voters().count() as i64
    }),
    (
        "dm_master_failure_tolerance",
        "How many more masters can fail, as this master sees them; negative without a quorum",
        tolerated_failures,
    ),
    ("dm_master_evicted", "1 while `operate-leader evict` applies to this master", |node| {
        node.consensus.is_evicted().into()
    }),
    (
        "dm_master_secret_key_missing",
        "1 if this master cannot decrypt the stored configurations, and so cannot lead",
        |node| node.consensus.health().is_some_and(|health| health.key_error.is_some()).into(),
    ),
    ("dm_master_disk_bytes", "Size of the data directory's disk", |node| disk(node).bytes as i64),
    ("dm_master_disk_free_bytes", "Free space on the data directory's disk", |node| {
        disk(node).free_bytes as i64
    }),
    ("dm_master_state_mismatch", "1 if another master has a different state (error 51171)", |node| {
        node.masters.lock().mismatch_error(node.consensus.node_id()).is_some().into()
    }),
    (
        "dm_master_history_lost",
        "1 if the masters lack a change that a worker has seen (error 51170)",
        |node| node.state(|state, _| state.lost_entry.is_some()).into(),
    ),
    (
        "dm_master_cluster_retired",
        "1 if a recovered cluster has replaced this master's (error 51172)",
        |node| node.state(|state, _| !state.retirement.is_empty()).into(),
    ),
];

pub(crate) struct RaftMetrics {
    gauges: Vec<(IntGauge, ReadValue)>,
    peer_up: GaugeVec,
    peer_lag: GaugeVec,
    log_reversions: IntCounter,
}

impl RaftMetrics {
    pub(crate) fn new(registry: &mut Metrics) -> prometheus::Result<Self> {
        let mut gauges = Vec::new();
        for (name, help, read) in GAUGES {
            gauges.push((registry.add(IntGauge::new(name, help)?)?, read));
        }

        let mut labelled =
            |name: &str, help: &str, label| registry.add(GaugeVec::new(Opts::new(name, help), &[label])?);
        let build =
            labelled("dm_master_build_info", "Always 1; the label has this master's version", "version")?;
        build.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1.0);
        Ok(Self {
            gauges,
            peer_up: labelled("dm_master_peer_up", "1 if each master responds to this one", "peer")?,
            peer_lag: labelled("dm_master_peer_lag_entries", "Number of log entries that the leader has \
                 applied and each master has not", "peer")?,
            log_reversions: registry.add(IntCounter::new(
                "dm_master_log_reversions_total",
                "Number of times that a follower of this master has returned without entries that it had acknowledged",
            )?)?,
        })
    }

    pub(crate) fn refresh(&self, node: &Node) {
        for (gauge, read) in &self.gauges {
            gauge.set(read(node));
        }
        self.log_reversions.inc_by(node.consensus.log_reversions() - self.log_reversions.get());

        self.peer_up.reset();
        self.peer_lag.reset();
        for master in node.masters.lock().iter() {
            self.peer_up.with_label_values(&[&master.member.name]).set(u8::from(master.is_online).into());
            self.peer_lag.with_label_values(&[&master.member.name]).set(master.lag_entries as f64);
        }
    }
}

fn tolerated_failures(node: &Node) -> i64 {
    let masters = node.masters.lock();
    let members: Vec<_> = masters.iter().map(|master| master.member.clone()).collect();
    masters.failure_tolerance(&members, |member| {
        let observed = masters.get(member.id);
        observed
            .is_some_and(|master| master.is_online && masters.is_in_step(master, node.consensus.node_id()))
    })
}

fn disk(node: &Node) -> dm_proto::worker::Disk {
    node.consensus.health().and_then(|health| health.disk).unwrap_or_default()
}
