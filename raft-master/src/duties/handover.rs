//! Transfers leadership if another master can do the leader's work better.
//!
//! Every transfer raises the leader's [`Fitness`], which the successor has shown with its own connections. A lasting
//! fault therefore cannot make leadership go round, and a fault that affects all masters causes no transfer.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_failpoints::Safeguard;
use futures::future::join_all;
use tracing::warn;

use crate::{
    leader::{LeaderState, query_master},
    masters::ObservedMaster,
    node::Node,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long another master must be fitter, so that a brief fault causes no transfer.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);
/// The confirmation time if the other master merely reaches more workers. The sources of the unreached workers have
/// failed over, so there is no hurry.
const SLOW_CONFIRMATION_TIME: Duration = Duration::from_secs(30);

/// How well a master can lead. The fields are compared in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Fitness {
    reaches_a_worker: bool,
    receives_requests: bool,
    is_not_evicted: bool,
    reached_workers: usize,
}

/// A follower that is fitter than this master.
struct Successor {
    master: ObservedMaster,
    /// Why it should lead.
    reason: &'static str,
    /// How long it must have been fitter.
    wait: Duration,
}

impl Fitness {
    fn new(reached_workers: usize, receives_requests: bool, is_evicted: bool) -> Self {
        Self {
            reaches_a_worker: reached_workers > 0,
            receives_requests,
            is_not_evicted: !is_evicted,
            reached_workers,
        }
    }

    /// Returns why a master of the greater fitness `other` should lead, and how long it must have been fitter.
    fn shortcoming(self, other: Self) -> (&'static str, Duration) {
        if self.reaches_a_worker != other.reaches_a_worker {
            ("this master reaches no worker", CONFIRMATION_TIME)
        } else if self.receives_requests != other.receives_requests {
            ("the followers cannot reach this master's `advertise-addr`", CONFIRMATION_TIME)
        } else if self.is_not_evicted != other.is_not_evicted {
            ("this master is evicted", CONFIRMATION_TIME)
        } else {
            ("the successor reaches more workers", SLOW_CONFIRMATION_TIME)
        }
    }
}

/// Watches for a fitter master until this master stops leading.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    leader.cancel.run_until_cancelled(handover_loop(&node, &leader)).await;
}

async fn handover_loop(node: &Node, leader: &LeaderState) {
    let mut outdone_since = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(Successor { master: successor, reason, wait }) = find_fitter_master(node, leader).await
        else {
            outdone_since = None;
            continue;
        };
        if outdone_since.get_or_insert_with(Instant::now).elapsed() < wait
            || !Safeguard::Handover.is_enabled()
        {
            continue;
        }

        outdone_since = None;
        warn!(successor = %successor.member.name, reason, "handing over leadership");
        if let Err(error) = node.consensus.transfer_leader(Some(successor.member.id)).await {
            warn!(%error, "cannot hand over leadership");
        }
    }
}

/// Returns the fittest follower, if that follower is fitter than this master.
async fn find_fitter_master(node: &Node, leader: &LeaderState) -> Option<Successor> {
    let own_id = node.consensus.node_id();
    let masters = node.masters.lock().clone();
    let mut followers: Vec<_> =
        masters.voters().filter(|master| master.is_online && master.member.id != own_id).collect();
    let receives_requests = followers
        .iter()
        .any(|master| master.health().is_none_or(|health| health.unreachable_leader != own_id));

    let workers: Vec<String> = node.state(|state, _| state.workers.keys().cloned().collect());
    let mut unreached = workers.clone();
    unreached.retain(|name| {
        leader.offline_causes.lock().get(name).is_some_and(|cause| cause.is_connection_failure())
    });
    let own = Fitness::new(workers.len() - unreached.len(), receives_requests, node.consensus.is_evicted());

    followers.retain(|master| !master.response.disqualified && masters.is_in_step(master, own_id));
    let assessments: Vec<_> =
        followers.iter().map(|master| assess(node, master, own, &unreached, &workers)).collect();
    let assessed = join_all(assessments).await.into_iter().zip(followers);
    let (fitness, master) = assessed
        .filter_map(|(fitness, master)| Some((fitness?, master)))
        .max_by_key(|(fitness, _)| *fitness)?;
    if fitness <= own {
        return None;
    }

    let (reason, wait) = own.shortcoming(fitness);
    Some(Successor { master: master.clone(), reason, wait })
}

/// Returns the fitness of a follower, or `None` if it does not respond or cannot be fitter than `own`.
async fn assess(
    node: &Node,
    master: &ObservedMaster,
    own: Fitness,
    unreached: &[String],
    workers: &[String],
) -> Option<Fitness> {
    let fitness = |reached| Fitness::new(reached, true, master.response.evicted);
    if fitness(workers.len()) <= own {
        return None;
    }
    // A worker that the leader cannot reach is usually down. So the follower probes those workers first, and probes all
    // workers only if it can still be fitter.
    if fitness(own.reached_workers + count_reached(node, master, unreached).await?) <= own {
        return None;
    }
    count_reached(node, master, workers).await.map(fitness)
}

/// Has `master` probe `workers`, and returns how many it reaches. Returns `None` if the master does not respond, runs
/// an earlier version, or another master responds at its address.
async fn count_reached(node: &Node, master: &ObservedMaster, workers: &[String]) -> Option<usize> {
    let status = query_master(&node.settings, &master.member.client_addr, workers.to_vec()).await.ok()??;
    (status.name == master.member.name).then_some(status.reached_workers.len())
}
