//! `doctor`: what will hurt about masters and workers, from what they say of themselves.
use std::collections::BTreeMap;

use dm_proto::{
    FindingKind,
    finding::is_loopback,
    pb::{Finding, GetOverviewResponse, ProcessFacts, Remedy, Severity},
};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// A certificate that ends sooner is worth a warning.
const RENEW_MS: u64 = 30 * DAY_MS;
/// And one that ends sooner than this is critical.
const URGENT_MS: u64 = 3 * DAY_MS;
const CLOCK_TOLERANCE_MS: u64 = 5000;
/// Members that one sentence names.
const NAMED: usize = 8;

/// A master or worker that has answered.
pub struct Answered {
    pub name: String,
    pub is_master: bool,
    /// `None` from an earlier version.
    pub facts: Option<ProcessFacts>,
    /// The leader's clock before the question and after the answer.
    pub asked_ms: (u64, u64),
}

/// About the numbers of masters and workers.
pub fn of_numbers(overview: &GetOverviewResponse) -> Vec<Finding> {
    let mut found = Vec::new();
    let (masters, online) = (overview.masters.len(), overview.masters.iter().filter(|m| m.online).count());
    if online <= masters / 2 + 1 {
        let summary = match masters {
            1 => "the cluster has one master, and no spare".to_owned(),
            _ => format!("the cluster can't lose another master: {online} of {masters} are online"),
        };
        let advice = match online == masters {
            true => {
                "Without a majority nothing fails over and no command works. Please run three masters on three hosts: `dm-master --join` adds one."
            }
            false => {
                "Without a majority nothing fails over and no command works. Please start those that are offline."
            }
        };
        found.push(Finding::advising(Severity::Warning, FindingKind::NoSpareMaster, summary, advice));
    }
    if masters > 2 && masters.is_multiple_of(2) {
        let summary = format!("{masters} masters survive no more failures than {}", masters - 1);
        found.push(Finding::advising(
            Severity::Notice,
            FindingKind::EvenMasters,
            summary,
            "Please add a master, or remove one.",
        ));
    }
    let workers: Vec<&str> = overview.workers.iter().filter(|w| w.online).map(|w| w.name.as_str()).collect();
    let summary = match workers.as_slice() {
        // With sources the overview says it of each.
        [] if overview.sources.is_empty() => Some("no worker is online".to_owned()),
        [only] => Some(format!("only worker {only} is online: when it fails, nobody takes its sources")),
        _ => None,
    };
    let advice = "Please start a dm-worker on another host.";
    found
        .extend(summary.map(|summary| {
            Finding::advising(Severity::Warning, FindingKind::NoSpareWorker, summary, advice)
        }));
    if !overview.balance.is_empty() {
        let summary = "some workers have more sources than others".to_owned();
        let advice = "Each source that moves pauses for a moment.";
        let remedies = vec![Remedy { action: "balance".into(), command: "dmctl balance-sources".into() }];
        found.push(Finding {
            remedies,
            ..Finding::advising(Severity::Notice, FindingKind::Unbalanced, summary, advice)
        });
    }
    found
}

/// About versions, TLS, the secret key, certificates and clocks.
pub fn of_processes(members: &[Answered]) -> Vec<Finding> {
    let those = |holds: fn(&Answered, &ProcessFacts) -> bool| {
        let those = members.iter().filter(|m| m.facts.as_ref().is_some_and(|facts| holds(m, facts)));
        Some(listed(those.map(|m| m.name.as_str()).collect())).filter(|names| !names.is_empty())
    };
    let mut found: Vec<Finding> = versions(members).into_iter().collect();
    if let Some(names) = those(|_, facts| facts.certificate_expires_ms == 0 && !is_loopback(&facts.listen)) {
        found.push(Finding::advising(
            Severity::Warning,
            FindingKind::NoTls,
            format!("ports beyond loopback are open without TLS: {names}"),
            "Passwords cross the network in clear. Unless the members have `join-token-path`, whoever reaches the ports can also change tasks, \
             or register as a worker and be sent the passwords. Please give every member `ssl-ca`, `ssl-cert` and `ssl-key`.",
        ));
    }
    if let Some(names) = those(|member, facts| member.is_master && !facts.has_secret_key) {
        found.push(Finding::advising(
            Severity::Warning,
            FindingKind::NoSecretKey,
            format!("masters without a secret key store the databases' passwords in clear: {names}"),
            "Please make a key with `openssl rand -hex 32`, and give every master that file as `secret-key-path`.",
        ));
    }
    for member in members {
        let of_one = member.facts.iter().flat_map(|facts| of_process(member, facts));
        found.extend(of_one.map(|finding| Finding { member: member.name.clone(), ..finding }));
    }
    found
}

fn versions(members: &[Answered]) -> Option<Finding> {
    let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in members {
        let version = member.facts.as_ref().map_or("an earlier one", |facts| &facts.version);
        versions.entry(version).or_default().push(&member.name);
    }
    let groups: Vec<String> =
        versions.into_iter().map(|(version, names)| format!("{version}: {}", listed(names))).collect();
    let summary = "the members run different versions".to_owned();
    let advice = "Please finish the upgrade: a task that moves to an older worker may stop there.";
    (groups.len() > 1).then(|| Finding {
        cause: groups.join("; "),
        ..Finding::advising(Severity::Warning, FindingKind::MixedVersions, summary, advice)
    })
}

fn of_process(member: &Answered, facts: &ProcessFacts) -> Vec<Finding> {
    let it = format!("{} {}", if member.is_master { "master" } else { "worker" }, member.name);
    let ((before, after), mut found) = (member.asked_ms, Vec::new());
    let left = facts.certificate_expires_ms.saturating_sub(after);
    if facts.certificate_expires_ms != 0 && left < RENEW_MS {
        let when = match left {
            0 => "has expired".to_owned(),
            1..URGENT_MS => format!("expires in {} h", left / 3_600_000),
            _ => format!("expires in {} days", left / DAY_MS),
        };
        found.push(Finding::advising(
            if left < URGENT_MS { Severity::Critical } else { Severity::Warning },
            FindingKind::CertificateExpires,
            format!("the certificate of {it} {when}"),
            "Nobody accepts a new connection with it then. Please replace its files; they are read again without a restart.",
        ));
    }
    if facts.certificate_stale {
        found.push(Finding::advising(
            Severity::Warning,
            FindingKind::CertificateFiles,
            format!("the certificate files of {it} have changed and can't be used"),
            "It goes on with the former ones, and would not start again. Its log says what is wrong with the files.",
        ));
    }
    let skew = before.saturating_sub(facts.now_ms).max(facts.now_ms.saturating_sub(after));
    if skew > CLOCK_TOLERANCE_MS {
        found.push(Finding::advising(
            Severity::Warning,
            FindingKind::ClockSkew,
            format!("the clock of {it} differs from the leader's by {} s", (skew + 500) / 1000),
            "Please run NTP on both hosts. No row depends on it, but times in logs mislead, and new certificates may be refused.",
        ));
    }
    found
}

/// `a, b and 3 more`.
pub fn listed(mut names: Vec<&str>) -> String {
    let more = if names.len() > NAMED { format!(" and {} more", names.len() - NAMED) } else { String::new() };
    names.truncate(NAMED);
    names.join(", ") + &more
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::MasterView;

    use super::*;

    #[test]
    fn a_majority_needs_a_spare_and_an_odd_number() {
        let kinds = |online: usize, all: usize| {
            let masters = (0..all).map(|n| MasterView { online: n < online, ..Default::default() }).collect();
            let found = of_numbers(&GetOverviewResponse { masters, ..Default::default() });
            found.into_iter().map(|f| f.kind).filter(|kind| kind.contains("master")).collect::<Vec<_>>()
        };
        for (online, all) in [(1, 1), (2, 2), (2, 3), (3, 5)] {
            assert_eq!(kinds(online, all), ["no-spare-master"], "{online} of {all}");
        }
        assert!(kinds(3, 3).is_empty() && kinds(4, 5).is_empty());
        assert_eq!(kinds(4, 4), ["even-masters"]);
        assert_eq!(kinds(3, 4), ["no-spare-master", "even-masters"]);
    }

    /// Tests have one version of the programs, on loopback.
    #[test]
    fn versions_and_open_ports_are_named() {
        let member =
            |name: &str, facts| Answered { name: name.into(), is_master: false, facts, asked_ms: (0, 0) };
        let facts = |listen: &str| {
            Some(ProcessFacts { version: "2.0".into(), listen: listen.into(), ..Default::default() })
        };
        assert!(
            of_processes(&[member("w1", facts("127.0.0.1:1")), member("w2", facts("[::1]:1"))]).is_empty()
        );
        let found = of_processes(&[
            member("w1", facts("127.0.0.1:1")),
            member("w2", facts(":1")),
            member("w3", None),
        ]);
        assert_eq!((found.len(), found[0].cause.as_str()), (2, "2.0: w1, w2; an earlier one: w3"));
        assert_eq!(found[1].summary, "ports beyond loopback are open without TLS: w2");
    }
}
