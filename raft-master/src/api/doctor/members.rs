//! The findings of `doctor` about masters and workers.
use std::collections::BTreeMap;

use dm_proto::{
    FindingKind, MasterRole,
    finding::{certificate_expiry_finding, is_loopback},
    pb::{Finding, GetOverviewResponse, ProcessFacts, Remedy, Severity},
};

use crate::overview::REJECTED_WORKER_ADVICE;

const CLOCK_TOLERANCE_MS: u64 = 5000;
/// The number of members that a message lists by name.
const MAX_LISTED_NAMES: usize = 8;

/// The response of a master or worker to `doctor`.
pub(crate) struct MemberResponse {
    pub name: String,
    pub is_master: bool,
    /// `None` if the member runs an earlier version.
    pub facts: Option<ProcessFacts>,
    /// The leader's clock before the request and after the response.
    pub request_span_ms: (u64, u64),
}

/// Returns the findings about the numbers of masters and workers and the distribution of sources.
pub(super) fn redundancy_findings(overview: &GetOverviewResponse) -> Vec<Finding> {
    let mut findings = Vec::new();
    // `dmctl migrate` restarts its own master and worker, so its private cluster needs no redundancy.
    if matches!(overview.masters.as_slice(), [only] if only.name == dm_proto::config::PRIVATE_NODE_NAME) {
        return findings;
    }

    let voters = overview.masters.iter().filter(|master| master.role != MasterRole::Learner.as_str());
    let masters = voters.clone().count();
    let online = voters.filter(|master| master.healthy).count();
    if overview.failure_tolerance == Some(0) {
        findings.push(no_spare_master_finding(online, masters));
    }
    if masters > 2 && masters.is_multiple_of(2) {
        let summary = format!("{masters} masters tolerate no more failures than {}", masters - 1);
        findings.push(Finding::with_advice(
            Severity::Notice,
            FindingKind::EvenMasters,
            summary,
            "Add or remove a master to get an odd number.",
        ));
    }

    let workers: Vec<&str> = overview.workers.iter().filter(|w| w.online).map(|w| w.name.as_str()).collect();
    let summary = match workers.as_slice() {
        // If there are sources, the overview already has a finding for each.
        [] if overview.sources.is_empty() => Some("no worker is online".to_owned()),
        [only] => Some(format!("only worker {only} is online, so its sources cannot fail over")),
        _ => None,
    };
    if let Some(summary) = summary {
        let advice = spare_worker_advice(overview);
        findings.push(Finding::with_advice(Severity::Warning, FindingKind::NoSpareWorker, summary, advice));
    }

    if !overview.balance.is_empty() {
        let summary = "some workers have more sources than others".to_owned();
        let advice = "Rebalance the sources. Replication pauses briefly for each source that moves.";
        let remedies = vec![Remedy { action: "balance".into(), command: "dmctl balance-sources".into() }];
        findings.push(Finding {
            remedies,
            ..Finding::with_advice(Severity::Notice, FindingKind::Unbalanced, summary, advice)
        });
    }
    findings
}

/// Returns how to get a spare worker. Starting another worker is advised only if no worker is offline or rejected.
fn spare_worker_advice(overview: &GetOverviewResponse) -> &'static str {
    let has_finding = |kind| overview.findings.iter().any(|finding| finding.kind() == Some(kind));
    if has_finding(FindingKind::WorkerRejected) {
        REJECTED_WORKER_ADVICE
    } else if has_finding(FindingKind::WorkerOffline) {
        "Follow the advice for the worker that is offline."
    } else {
        "Start a dm-worker on another host. If one is running, its log has the reason why it cannot register."
    }
}

/// Explains why a cluster tolerates no failure, if `online` of its `masters` voters are healthy.
fn no_spare_master_finding(online: usize, masters: usize) -> Finding {
    let is_number_enough = online > masters / 2 + 1;
    let summary = if masters == 1 {
        "the cluster has only one master".to_owned()
    } else if is_number_enough {
        format!(
            "the cluster may have no leader if another master fails, although {online} of {masters} are online"
        )
    } else {
        format!("the cluster loses its quorum if another master fails: {online} of {masters} are online")
    };
    let remedy = if is_number_enough {
        "The remaining masters must reach each other, and one must have the secret key. Resolve the other findings \
         about the masters."
    } else if online == masters {
        "Run three masters on three hosts; add a master with `dm-master --join`."
    } else {
        "Start the offline masters, or make them reachable."
    };
    let advice = format!("Failover and all commands require a quorum of masters. {remedy}");
    Finding::with_advice(Severity::Warning, FindingKind::NoSpareMaster, summary, advice)
}

/// Returns the findings about the members' versions, TLS settings, secret key, certificates and clocks.
pub(super) fn process_findings(members: &[MemberResponse]) -> Vec<Finding> {
    let matching = |holds: fn(&MemberResponse, &ProcessFacts) -> bool| {
        let matching = members.iter().filter(|m| m.facts.as_ref().is_some_and(|facts| holds(m, facts)));
        Some(format_name_list(matching.map(|m| m.name.as_str()).collect())).filter(|names| !names.is_empty())
    };

    let mut findings: Vec<Finding> = mixed_versions_finding(members).into_iter().collect();
    if let Some(names) = matching(|_, facts| facts.certificate_expires_ms == 0 && !is_loopback(&facts.listen))
    {
        findings.push(Finding::with_advice(
            Severity::Warning,
            FindingKind::NoTls,
            format!("members accept remote connections without TLS: {names}"),
            "Passwords are sent in plaintext. Unless `join-token-path` is set, anyone who can reach the \
             ports can also change tasks, or register as a worker and receive the passwords. Set \
             `ssl-ca`, `ssl-cert` and `ssl-key` on every member.",
        ));
    }
    if let Some(names) = matching(|member, facts| member.is_master && !facts.has_secret_key) {
        findings.push(Finding::with_advice(
            Severity::Warning,
            FindingKind::NoSecretKey,
            format!("masters without a secret key store database passwords in plaintext: {names}"),
            "Generate a key file with `openssl rand -hex 32`, and set `secret-key-path` to it on every \
             master.",
        ));
    }

    for member in members {
        let own = member.facts.iter().flat_map(|facts| member_findings(member, facts));
        findings.extend(own.map(|finding| Finding { member: member.name.clone(), ..finding }));
    }
    findings
}

fn mixed_versions_finding(members: &[MemberResponse]) -> Option<Finding> {
    let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in members {
        let version = member.facts.as_ref().map_or("an earlier version", |facts| &facts.version);
        versions.entry(version).or_default().push(&member.name);
    }
    if versions.len() < 2 {
        return None;
    }

    let groups: Vec<String> = versions
        .into_iter()
        .map(|(version, names)| format!("{version}: {}", format_name_list(names)))
        .collect();
    let summary = "the members run different versions".to_owned();
    let advice = "Finish the upgrade. A task that fails over to an older worker may stop.";
    Some(Finding {
        cause: groups.join("; "),
        ..Finding::with_advice(Severity::Warning, FindingKind::MixedVersions, summary, advice)
    })
}

/// Returns the findings about the certificate and the clock of one member.
fn member_findings(member: &MemberResponse, facts: &ProcessFacts) -> Vec<Finding> {
    let subject = format!("{} {}", if member.is_master { "master" } else { "worker" }, member.name);
    let (before, after) = member.request_span_ms;

    let mut findings = Vec::new();
    findings.extend(certificate_expiry_finding(&subject, facts, after));
    if facts.certificate_stale {
        findings.push(Finding::with_advice(
            Severity::Warning,
            FindingKind::CertificateFiles,
            format!("the certificate files of {subject} have changed and cannot be loaded"),
            "The process keeps using the previous certificate, but would fail to restart. See its log for \
             the error, and fix the files.",
        ));
    }

    // The member has read its clock at some time within the span of the request, so only the distance from that span
    // counts as skew.
    let skew = before.saturating_sub(facts.now_ms).max(facts.now_ms.saturating_sub(after));
    if skew > CLOCK_TOLERANCE_MS {
        findings.push(Finding::with_advice(
            Severity::Warning,
            FindingKind::ClockSkew,
            format!("the clock of {subject} differs from the leader's by {} s", (skew + 500) / 1000),
            "Run NTP on both hosts. Replicated data is not affected, but log timestamps are misleading \
             and new certificates may be rejected.",
        ));
    }
    findings
}

/// Formats names as `a, b and 3 more`.
pub(crate) fn format_name_list(mut names: Vec<&str>) -> String {
    let more = if names.len() > MAX_LISTED_NAMES {
        format!(" and {} more", names.len() - MAX_LISTED_NAMES)
    } else {
        String::new()
    };
    names.truncate(MAX_LISTED_NAMES);
    names.join(", ") + &more
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::MasterView;

    use super::*;

    #[test]
    fn a_quorum_needs_a_spare_master_and_an_odd_number() {
        let kinds = |online: usize, all: usize| {
            let masters =
                (0..all).map(|n| MasterView { healthy: n < online, ..Default::default() }).collect();
            let failure_tolerance = u32::try_from(online - (all / 2 + 1)).ok();
            let findings = redundancy_findings(&GetOverviewResponse {
                masters,
                failure_tolerance,
                ..Default::default()
            });
            findings.into_iter().map(|f| f.kind).filter(|kind| kind.contains("master")).collect::<Vec<_>>()
        };
        for (online, all) in [(1, 1), (2, 2), (2, 3), (3, 5)] {
            assert_eq!(kinds(online, all), ["no-spare-master"], "{online} of {all}");
        }
        assert!(kinds(3, 3).is_empty() && kinds(4, 5).is_empty());
        assert_eq!(kinds(4, 4), ["even-masters"]);
        assert_eq!(kinds(3, 4), ["no-spare-master", "even-masters"]);
    }

    /// Integration tests cannot cover this, because they run one version on loopback.
    #[test]
    fn mixed_versions_and_open_ports_are_reported() {
        let member = |name: &str, facts| MemberResponse {
            name: name.into(),
            is_master: false,
            facts,
            request_span_ms: (0, 0),
        };
        let facts = |listen: &str| {
            Some(ProcessFacts { version: "2.0".into(), listen: listen.into(), ..Default::default() })
        };
        assert!(
            process_findings(&[member("w1", facts("127.0.0.1:1")), member("w2", facts("[::1]:1"))])
                .is_empty()
        );
        let findings = process_findings(&[
            member("w1", facts("127.0.0.1:1")),
            member("w2", facts(":1")),
            member("w3", None),
        ]);
        assert_eq!((findings.len(), findings[0].cause.as_str()), (2, "2.0: w1, w2; an earlier version: w3"));
        assert_eq!(findings[1].summary, "members accept remote connections without TLS: w2");
    }
}
