//! Checks this master, and exchanges the result with the others. Every master does this, so the results exist without
//! a leader.

use std::time::{Duration, Instant};

use dm_consensus::Eligibility;
use dm_proto::{
    error::Error,
    peer::{HelloResponse, MasterHealth, PeerProbes},
    worker::Disk,
};
use tracing::{error, info, warn};

use crate::{alarms::active_alarm, leader::query_master, node::Node};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps [`Node::masters`] and this master's eligibility up to date. Never returns.
pub(crate) async fn monitor_masters(node: &Node) -> ! {
    let mut health = MasterHealth {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        key_fingerprints: node.settings.vault.key_fingerprints(),
        probes: Some(PeerProbes::default()),
        ..MasterHealth::default()
    };
    let mut logged = Vec::new();
    loop {
        check_own_state(node, &mut health);
        publish(node, &health);

        let ((), port_failure) =
            tokio::join!(probe_masters(node, node.settings.consensus.peer_timeout), probe_leader_port(node));
        (health.unreachable_leader, health.leader_port_error) = port_failure.unwrap_or_default();
        count_failed_probes(node, health.probes.get_or_insert_default());
        health.in_minority = node.masters.lock().is_in_minority(node.consensus.node_id());
        publish(node, &health);

        log_changed_alarms(node, &health, &mut logged);
        if health.in_minority
            && node.consensus.leadership().borrow().is_leader
            && let Err(error) = node.consensus.transfer_leader(None).await
        {
            warn!(%error, "cannot transfer leadership to a master of the majority");
        }

        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn check_own_state(node: &Node, health: &mut MasterHealth) {
    health.disk = disk_space(node);
    node.consensus.with_state(|machine, index| {
        if health.digests.last().is_some_and(|digest| digest.index == index) {
            return;
        }
        health.digests = machine.digests(index);
        health.history = Some(machine.state().history.clone());
        health.key_error = node.settings.vault.check_key(machine.state()).err().map(Into::into);
    });
}

/// Returns the size and the free space of the data directory's disk, unless they are unknown.
fn disk_space(node: &Node) -> Option<Disk> {
    // A real disk would make two simulations of one seed differ.
    if dm_net::is_simulated() {
        return None;
    }
    let found = rustix::fs::statvfs(&node.settings.data_dir).ok()?;
    Some(Disk { bytes: found.f_blocks * found.f_frsize, free_bytes: found.f_bavail * found.f_frsize })
}

fn publish(node: &Node, health: &MasterHealth) {
    node.consensus.publish_health(health.clone());
    node.consensus.set_eligibility(match health {
        MasterHealth { in_minority: true, .. } => Eligibility::Never,
        MasterHealth { key_error: Some(_), .. } => Eligibility::InterimOnly,
        _ => Eligibility::Eligible,
    });
}

/// Probes the other masters, each for at most `timeout`, and updates [`Node::masters`].
pub(crate) async fn probe_masters(node: &Node, timeout: Duration) {
    let consensus = &node.consensus;
    let leader_index = match node.known_leader() {
        Some(leader) if leader.id == consensus.node_id() => *consensus.applied().borrow(),
        Some(leader) => node.masters.lock().get(leader.id).map_or(0, |leader| leader.response.applied_index),
        None => 0,
    };

    let others =
        consensus.probe_members(timeout).await.into_iter().map(|probe| (probe.member, probe.response));
    let own_response = HelloResponse {
        term: consensus.leadership().borrow().term,
        applied_index: *consensus.applied().borrow(),
        evicted: consensus.is_evicted(),
        health: consensus.health(),
        ..HelloResponse::default()
    };

    let own = consensus.members().into_iter().find(|member| member.id == consensus.node_id());
    let probes = others.chain(own.map(|member| (member, Some(own_response)))).collect();
    node.masters.lock().update(probes, leader_index, Instant::now());
}

/// Adds the last round of probes to `probes`. The additional rounds of `doctor` do not count, because they can follow
/// each other faster than the other masters update their reports.
fn count_failed_probes(node: &Node, probes: &mut PeerProbes) {
    let previous = std::mem::take(&mut probes.failed);
    let masters = node.masters.lock();
    for master in masters.iter().filter(|master| master.member.id != node.consensus.node_id()) {
        let id = master.member.id;
        let failures = if master.is_online { 0 } else { previous.get(&id).map_or(1, |count| count + 1) };
        probes.failed.insert(id, failures);
    }
}

/// Returns the leader's id and the error, if this master cannot forward requests to the leader.
async fn probe_leader_port(node: &Node) -> Option<(u64, String)> {
    let leader = node.known_leader().filter(|leader| leader.id != node.consensus.node_id())?;
    let error = query_master(&node.settings, &leader.client_addr, Vec::new()).await.err()?;
    Some((leader.id, error))
}

/// Logs each alarm when it begins and when it ends. `logged` has the messages of the last call.
fn log_changed_alarms(node: &Node, health: &MasterHealth, logged: &mut Vec<String>) {
    let mismatch = node.masters.lock().mismatch_error(node.consensus.node_id());
    let alarms =
        [node.state(|state, _| active_alarm(state)), mismatch, health.key_error.clone().map(Error::from)];

    let previous = std::mem::take(logged);
    for error in alarms.into_iter().flatten() {
        if !previous.contains(&error.message) {
            error!(%error, "the cluster needs the operator");
        }
        logged.push(error.message.clone());
    }
    if logged.is_empty() && !previous.is_empty() {
        info!("all alarms have ended");
    }
}
