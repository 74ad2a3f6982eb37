//! The findings of `doctor` about grants and revoked keys.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    FindingKind,
    pb::{AccessFacts, Finding, Severity},
};

use super::members::{MemberResponse, format_name_list};

/// Returns the findings about the members' access rules. `revoked_before` and `revoked_after` are the cluster's revoked
/// keys before and after the members were queried, so that a concurrent revocation causes no finding.
pub(super) fn access_findings(
    members: &[MemberResponse],
    revoked_before: &BTreeSet<String>,
    revoked_after: &BTreeSet<String>,
) -> Vec<Finding> {
    let mut findings = Vec::from_iter(members.iter().filter_map(stale_grants_finding));
    findings.extend(different_grants_finding(members));
    findings.extend(unenforced_revocations_finding(members, revoked_before));
    findings.extend(lost_revocations_finding(members, revoked_after));
    findings
}

fn access_of(member: &MemberResponse) -> Option<&AccessFacts> {
    member.facts.as_ref()?.access.as_ref()
}

fn describe(member: &MemberResponse) -> String {
    format!("{} {}", if member.is_master { "master" } else { "worker" }, member.name)
}

fn stale_grants_finding(member: &MemberResponse) -> Option<Finding> {
    if !access_of(member)?.grants_stale {
        return None;
    }
    let finding = Finding::with_advice(
        Severity::Warning,
        FindingKind::GrantsFile,
        format!("the configuration file of {} has changed, and its grants cannot be used", describe(member)),
        "The process keeps the previous `cert-allowed-cn` and `[roles]`. See its log for the error, and fix the file.",
    );
    Some(Finding { member: member.name.clone(), ..finding })
}

/// Compares only the masters, because a worker's `[roles]` need to list nobody but the readers of its metrics.
fn different_grants_finding(members: &[MemberResponse]) -> Option<Finding> {
    let masters = members.iter().filter(|member| member.is_master);
    let masters =
        Vec::from_iter(masters.filter_map(|master| Some((&master.name, &access_of(master)?.grants))));
    let names: BTreeSet<&String> = masters.iter().flat_map(|(_, grants)| grants.keys()).collect();

    let mut differences = Vec::new();
    for name in names {
        let mut by_role: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (master, grants) in &masters {
            by_role.entry(grants.get(name).map_or("no role", String::as_str)).or_default().push(master);
        }
        if by_role.len() > 1 {
            let roles =
                by_role.into_iter().map(|(role, masters)| format!("{role} on {}", format_name_list(masters)));
            differences.push(format!("`{name}`: {}", Vec::from_iter(roles).join(", but ")));
        }
    }
    if differences.is_empty() {
        return None;
    }

    let finding = Finding::with_advice(
        Severity::Warning,
        FindingKind::GrantsDiffer,
        "the masters grant different roles".to_owned(),
        "What a user may do depends on the leader. Give every master the same `cert-allowed-cn` and `[roles]`; they \
         are reloaded without a restart.",
    );
    Some(Finding { cause: differences.join("; "), ..finding })
}

fn unenforced_revocations_finding(members: &[MemberResponse], revoked: &BTreeSet<String>) -> Option<Finding> {
    let rejects = |member: &MemberResponse, key: &String| {
        access_of(member).is_some_and(|access| access.revoked_keys.binary_search(key).is_ok())
    };
    let accepting = members.iter().filter(|member| revoked.iter().any(|key| !rejects(member, key)));
    let accepting = Vec::from_iter(accepting.map(describe));
    // A cluster that has given up TLS accepts no key at all.
    if accepting.is_empty() || members.iter().all(|member| access_of(member).is_none()) {
        return None;
    }

    Some(Finding::with_advice(
        Severity::Warning,
        FindingKind::RevocationsDiffer,
        format!(
            "members still accept revoked keys: {}",
            format_name_list(accepting.iter().map(String::as_str).collect())
        ),
        "Upgrade the members that run an earlier version. The others get the revoked keys from the leader.",
    ))
}

/// The leader does not adopt a worker's list by itself, because one compromised worker could then revoke every key.
fn lost_revocations_finding(members: &[MemberResponse], revoked: &BTreeSet<String>) -> Option<Finding> {
    let mut lost = BTreeSet::new();
    let mut witnesses = Vec::new();
    for member in members {
        let keys = access_of(member).into_iter().flat_map(|access| &access.revoked_keys);
        // The keys become part of a command for the operator's shell.
        let keys = keys.filter(|key| !revoked.contains(*key) && dm_proto::is_key_fingerprint(key));
        let keys = Vec::from_iter(keys.map(String::as_str));
        if !keys.is_empty() {
            witnesses.push(describe(member));
            lost.extend(keys);
        }
    }
    if lost.is_empty() {
        return None;
    }

    let finding = Finding::with_advice(
        Severity::Critical,
        FindingKind::RevocationsDiffer,
        "the masters have lost revocations, and accept those keys again".to_owned(),
        format!(
            "This happens when the masters are restored from an earlier state. To revoke the keys again, run `dmctl \
             cluster revoke {}`.",
            Vec::from_iter(lost).join(" ")
        ),
    );
    let witnesses = format_name_list(witnesses.iter().map(String::as_str).collect());
    Some(Finding { cause: format!("these members still reject them: {witnesses}"), ..finding })
}
