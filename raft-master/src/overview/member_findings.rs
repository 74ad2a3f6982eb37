//! The findings about masters and workers.

use dm_proto::{
    FindingKind,
    pb::{Finding, GetOverviewResponse, MasterView, Severity, WorkerView},
};

use super::{
    findings::{finding, with_error},
    remedy::remedy,
};
use crate::{
    alarms::lost_history_error,
    context::LeaderContext,
    leader::OfflineCause,
    masters::{Link, ObservedMaster, ObservedMasters},
};

/// A disk is low on space if it has less free than both this and a tenth of its size.
const LOW_DISK_BYTES: u64 = 10 << 30;

/// Returns the cluster's alarms, and the findings about each member of `overview`.
pub(super) fn member_findings(ctx: &LeaderContext, overview: &GetOverviewResponse) -> Vec<Finding> {
    let masters = ctx.node.masters.lock().clone();
    let alarms = [
        (
            FindingKind::HistoryLost,
            "the masters have lost acknowledged changes",
            ctx.state(lost_history_error),
        ),
        (
            FindingKind::StateMismatch,
            "the masters have different states",
            masters.mismatch_error(ctx.node.consensus.node_id()),
        ),
    ];
    let mut findings = Vec::new();
    for (kind, summary, error) in alarms {
        if let Some(error) = error {
            findings.push(with_error(finding(Severity::Critical, kind, summary.to_owned()), error.into()));
        }
    }

    for view in &overview.workers {
        if let Some(found) = worker_finding(ctx, view) {
            findings.push(Finding { member: view.name.clone(), ..found });
        }
    }

    for view in &overview.masters {
        let mut found = master_findings(view);
        // The finding for an offline master advises restarting or removing it. That would not repair the network, so
        // the finding is dropped if other masters reach this master.
        if is_separated_from(&masters, ctx.node.consensus.node_id(), &view.name) {
            found.retain(|finding| finding.kind() != Some(FindingKind::MasterOffline));
        }
        if let Some(master) = masters.iter().find(|master| master.member.name == view.name && view.online) {
            found.extend(follower_findings(ctx, master));
        }
        findings.extend(found.into_iter().map(|found| Finding { member: view.name.clone(), ..found }));
    }
    findings.extend(masters.broken_links().iter().filter_map(|link| separation_finding(&masters, *link)));
    findings
}

/// Returns whether the master `name` is running, but member `from` cannot reach it.
fn is_separated_from(masters: &ObservedMasters, from: u64, name: &str) -> bool {
    let master = masters.iter().find(|master| master.member.name == name);
    master.is_some_and(|master| masters.broken_links().contains(&Link { from, to: master.member.id }))
}

/// Returns the finding for a broken link. A pair that is broken in both directions has only one.
fn separation_finding(masters: &ObservedMasters, link: Link) -> Option<Finding> {
    let from = &masters.get(link.from)?.member;
    let to = &masters.get(link.to)?.member;
    let is_mutual = masters.broken_links().contains(&Link { from: link.to, to: link.from });
    if is_mutual && from.name > to.name {
        return None;
    }

    let mut summary = format!("master {} cannot reach master {}", from.name, to.name);
    let mut cause =
        format!("{} is running, but does not respond to {} at {}", to.name, from.name, to.peer_addr);
    if is_mutual {
        summary = format!("masters {} and {} cannot reach each other", from.name, to.name);
        cause += &format!(", nor {} to {} at {}", from.name, to.name, from.peer_addr);
    }
    let advice = "Check the firewall, the routes and the name resolution between the two hosts. Every master must \
                  reach the `advertise-peer-urls` of every other, or an election can fail.";
    Some(Finding {
        member: to.name.clone(),
        cause,
        ..warning(FindingKind::MastersSeparated, summary, advice)
    })
}

fn warning(kind: FindingKind, summary: String, advice: impl Into<String>) -> Finding {
    Finding::with_advice(Severity::Warning, kind, summary, advice)
}

fn low_disk_finding(owner: &str, bytes: u64, free_bytes: u64, advice: &str) -> Option<Finding> {
    let summary = format!("the disk of {owner} has {} MiB left", free_bytes >> 20);
    (free_bytes < LOW_DISK_BYTES.min(bytes / 10)).then(|| warning(FindingKind::DiskLow, summary, advice))
}

/// Returns the finding for a worker that is offline or has trouble with its disk.
fn worker_finding(ctx: &LeaderContext, view: &WorkerView) -> Option<Finding> {
    let WorkerView { name, address, .. } = view;
    if !view.online && name == dm_proto::config::PRIVATE_NODE_NAME {
        let advice = "`dmctl migrate` restarts its worker. If that command has exited, run it again.";
        return Some(warning(FindingKind::WorkerOffline, format!("worker {name} is offline"), advice));
    }
    if !view.online {
        let cause = ctx.leader.offline_causes.lock().get(name).cloned();
        let description = cause.as_ref().map(|cause| cause.describe(address)).unwrap_or_default();
        // There is no cause until the first probe. Only a process that has exited is offline that early, so the
        // advice for that case is given.
        let cause = cause.unwrap_or(OfflineCause::NotListening);
        let advice = cause.advice(address, &ctx.leader.cluster_id);
        let mut found = warning(FindingKind::WorkerOffline, format!("worker {name} is offline"), advice);
        found.cause = description;
        if cause.is_connection_failure() {
            found.remedies.push(remedy("remove-worker", &["offline-member", "--worker", "--name", name]));
        }
        return Some(found);
    }

    if !view.storage_error.is_empty() {
        let summary = format!("worker {name} cannot write its data directory");
        let advice = "Repair the disk or free some space. The worker continues, but after a restart it may not notice \
                      that the masters have lost changes.";
        return Some(Finding {
            cause: view.storage_error.clone(),
            ..warning(FindingKind::WorkerStorage, summary, advice)
        });
    }

    let advice = "Free some disk space. Relay logs and large transactions fail when the disk is full.";
    low_disk_finding(&format!("worker {name}"), view.disk_bytes, view.disk_free_bytes, advice)
}

/// Returns the findings for a master that is offline, evicted or low on disk space.
fn master_findings(view: &MasterView) -> Vec<Finding> {
    let MasterView { name, address, .. } = view;
    // The disk is reported for an offline master too, because the last known value may explain why it has exited.
    let advice = "Free some disk space. A master exits when it cannot write its log.";
    let mut findings = Vec::from_iter(low_disk_finding(
        &format!("master {name}"),
        view.disk_bytes,
        view.disk_free_bytes,
        advice,
    ));
    if !view.online {
        let advice = format!(
            "Restart dm-master at {address}, or remove the master if it is permanently gone. Failover requires a \
             quorum of masters."
        );
        let remedies = vec![remedy("remove-master", &["offline-member", "--master", "--name", name])];
        findings.push(Finding {
            remedies,
            ..warning(FindingKind::MasterOffline, format!("master {name} is offline"), advice)
        });
    } else if view.evicted {
        let advice = format!(
            "After its maintenance, run `dmctl --master-addr {address} operate-leader cancel-evict`."
        );
        findings.push(warning(
            FindingKind::MasterEvicted,
            format!("master {name} is evicted from leadership"),
            advice,
        ));
    }
    findings
}

/// Returns the findings for an online master that could not replace the leader, or cannot forward requests to it.
fn follower_findings(ctx: &LeaderContext, master: &ObservedMaster) -> Vec<Finding> {
    let name = &master.member.name;
    let mut findings = Vec::new();
    let Some(health) = master.health() else { return findings };
    if master.is_behind && !health.in_minority {
        let summary = format!("master {name} is {} log entries behind", master.lag_entries);
        let advice = "Check the master's log, disk and network. It does not count towards a quorum until \
             it has caught up.";
        findings.push(warning(FindingKind::MasterBehind, summary, advice));
    }

    let has_key = ctx.state(|state| ctx.node.settings.vault.is_compatible(state, &health.key_fingerprints));
    if !has_key || health.key_error.is_some() {
        let summary = format!("master {name} does not have the leader's secret key");
        let advice = "Set `secret-key-path` to the same key on every master, and restart those that change. A master \
                      cannot lead without the key of the stored configurations.";
        findings.push(warning(FindingKind::SecretKeyDiffers, summary, advice));
    }

    if health.unreachable_leader == ctx.node.consensus.node_id() {
        let summary = format!("master {name} cannot forward requests to the leader");
        let advice = "Check the leader's `advertise-addr`, and the firewall between the masters.";
        findings.push(Finding {
            cause: health.leader_port_error.clone(),
            ..warning(FindingKind::LeaderUnreachable, summary, advice)
        });
    }
    findings
}
