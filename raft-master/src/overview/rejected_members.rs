//! The findings about members that are running, but that the leader turns away.

use dm_consensus::{MasterRejection, Rejection};
use dm_proto::{
    FindingKind,
    error::Error,
    pb::{Finding, GetOverviewResponse, Severity},
};

use super::remedy::remedy;
use crate::context::LeaderContext;

/// The advice for a missing worker, if another finding explains why a running one does not help.
pub const REJECTED_WORKER_ADVICE: &str =
    "A worker is running, but the leader rejects it. Follow the advice of that finding.";

/// Adds a finding for each rejected member. It replaces the findings that would advise starting that member.
pub(super) fn add_rejected_members(overview: &mut GetOverviewResponse, ctx: &LeaderContext) {
    for rejection in ctx.leader.rejected_workers.list() {
        add_rejected_worker(overview, rejection);
    }
    for rejection in ctx.node.consensus.rejected_masters() {
        add_rejected_master(overview, rejection);
    }
}

fn add_rejected_worker(overview: &mut GetOverviewResponse, rejection: Rejection<Error>) {
    let Rejection { name, address, reason } = rejection;
    let summary = format!("worker {name} at {address} is running, but the leader rejects it");
    let found = Finding {
        cause: reason.message.clone(),
        code: reason.code,
        member: name.clone(),
        ..Finding::with_advice(
            Severity::Warning,
            FindingKind::WorkerRejected,
            summary,
            reason.workaround.clone(),
        )
    };
    let is_registered =
        overview.workers.iter().any(|worker| worker.name == name && worker.address == address);
    add_finding(overview, found, is_registered.then_some(FindingKind::WorkerOffline));

    for finding in &mut overview.findings {
        // A finding with a code has a more specific cause, so it keeps its own advice.
        if finding.kind() == Some(FindingKind::NoWorker) && finding.code == 0 {
            REJECTED_WORKER_ADVICE.clone_into(&mut finding.advice);
        }
    }
}

fn add_rejected_master(overview: &mut GetOverviewResponse, rejection: Rejection<MasterRejection>) {
    let Rejection { name, address, reason } = rejection;
    let member = overview.masters.iter().find(|master| master.name == name);
    let is_member_offline = member.is_some_and(|member| !member.online);
    let is_member_address = member.is_some_and(|member| member.address == address);
    let is_member_online = member.is_some() && !is_member_offline;
    if is_member_online && is_member_address {
        // The member has returned, for example with its previous disk.
        return;
    }

    let (cause, advice) = match &reason {
        MasterRejection::NameTaken if is_member_online => {
            ("a running master has the same name".to_owned(), "Give each master its own `name`.")
        }
        // No member has the name, so the operator has just freed it and the rejection is outdated.
        MasterRejection::NameTaken if member.is_none() => return,
        MasterRejection::NameTaken => (
            "the master is running with a new data directory, and waits for its name".to_owned(),
            "If its previous data directory still exists, restart the master with it. Otherwise, remove the master, \
             which can then join as a new member.",
        ),
        MasterRejection::OtherCluster(cluster) => (
            format!("the master is running, but belongs to cluster {cluster}"),
            "If that cluster is not in use, stop the master, and empty its `data-dir`. List the masters of this \
             cluster in its `initial-cluster`, and start it again.",
        ),
        MasterRejection::Cloned => (
            "the master has a copy of a running master's data directory".to_owned(),
            "Stop the copy. A further master needs its own `name` and an empty `data-dir`.",
        ),
        MasterRejection::Unreachable(error) => {
            (error.clone(), "Check the master's `advertise-peer-urls`, and the firewall between the masters.")
        }
    };

    let summary = format!("master {name} at {address} is running, but the leader rejects it");
    let mut found = Finding::with_advice(Severity::Warning, FindingKind::MasterRejected, summary, advice);
    found.cause = cause;
    if is_member_offline && !matches!(reason, MasterRejection::Unreachable(_)) {
        found.remedies.push(remedy("remove-master", &["offline-member", "--master", "--name", &name]));
    }
    found.member = name;
    add_finding(overview, found, Some(FindingKind::MasterOffline));
}

/// Adds `found`. If the member already has a finding of the kind `offline`, `found` replaces that finding, but keeps
/// its kind and its summary.
fn add_finding(overview: &mut GetOverviewResponse, found: Finding, offline: Option<FindingKind>) {
    let is_about_member =
        |finding: &&mut Finding| finding.member == found.member && finding.kind() == offline;
    match overview.findings.iter_mut().find(is_about_member) {
        Some(existing) => {
            *existing = Finding { kind: existing.kind.clone(), summary: existing.summary.clone(), ..found };
        }
        None => overview.findings.push(found),
    }
}
