//! Checks a cluster's own account of its health: the findings of `dmctl doctor`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_proto::FindingKind;
use dm_tests::{Cluster, wait_until, wait_until_value};

use serde_json::Value as Json;

/// The findings that end when a fault is healed. Others, such as a missing certificate, describe the test's setup.
const FAULT_FINDINGS: [FindingKind; 16] = [
    FindingKind::MasterOffline,
    FindingKind::MasterBehind,
    FindingKind::MasterEvicted,
    FindingKind::MastersSeparated,
    FindingKind::NoSpareMaster,
    FindingKind::LeaderUnreachable,
    FindingKind::StateMismatch,
    FindingKind::HistoryLost,
    FindingKind::RestoreHold,
    FindingKind::RestorePaused,
    FindingKind::WorkerOffline,
    FindingKind::WorkerStorage,
    FindingKind::StandbyAccess,
    FindingKind::NoWorker,
    FindingKind::TaskError,
    FindingKind::TaskRetrying,
];

/// Runs `dmctl doctor` against these comma-separated masters, and returns its findings.
pub async fn doctor_findings(cluster: &Cluster, masters: &str) -> Result<Vec<Json>> {
    let report = cluster.dmctl_with(masters, &["doctor"]).await?.json()?;
    report["findings"].as_array().cloned().context("the report has no list of findings")
}

/// Waits until `dmctl doctor` has a finding of this kind about `member`, or about no member if that is empty.
pub async fn wait_for_finding(
    cluster: &Cluster,
    timeout: Duration,
    kind: FindingKind,
    member: &str,
) -> Result<Json> {
    wait_until_value(timeout, format!("doctor to report {} {member}", kind.as_str()), async || {
        let findings = doctor_findings(cluster, &cluster.master_addrs()).await?;
        let found =
            findings.iter().find(|finding| finding["kind"] == kind.as_str() && finding["member"] == member);
        found.cloned().map(Some).with_context(|| format!("it reports {:?}", summaries(&findings)))
    })
    .await
}

/// Waits until `dmctl doctor` reports that the two masters of `pair` are separated.
pub async fn wait_for_separation(cluster: &Cluster, timeout: Duration, pair: &[String]) -> Result<()> {
    wait_until(timeout, &format!("doctor to name the separated masters {pair:?}"), async || {
        let mut findings = doctor_findings(cluster, &cluster.master_addrs()).await?;
        findings.retain(|finding| finding["kind"] == FindingKind::MastersSeparated.as_str());
        let summaries = summaries(&findings);
        let is_named = summaries.iter().any(|summary| pair.iter().all(|name| summary.contains(name)));
        ensure!(is_named, "it reports {summaries:?}");
        Ok(true)
    })
    .await
}

/// Waits until `dmctl doctor` reports no fault.
pub async fn wait_for_quiet_doctor(cluster: &Cluster, timeout: Duration) -> Result<()> {
    wait_until(timeout, "doctor to be quiet", async || {
        let mut findings = doctor_findings(cluster, &cluster.master_addrs()).await?;
        findings.retain(|finding| FAULT_FINDINGS.iter().any(|kind| finding["kind"] == kind.as_str()));
        ensure!(findings.is_empty(), "it reports {:?}", summaries(&findings));
        Ok(true)
    })
    .await
}

fn summaries(findings: &[Json]) -> Vec<&str> {
    findings.iter().filter_map(|finding| finding["summary"].as_str()).collect()
}
