//! Tests the diagnosis, backup and repair of a cluster. `chaos/tests/chaos/incidents.rs` has the faults that need
//! no task.

mod access;
mod backups;
mod ca_change;
mod cluster_files;
mod grown_cluster;
mod installed_hosts;
mod key_rotation;
mod masters;
mod recovery_as_root;
mod rejected_members;
mod restored_cutovers;
mod restored_tasks;
mod separated_masters;
mod standby_workers;
mod worker_only_hosts;
mod workers;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, Member, wait_until, wait_until_value};
use serde_json::Value as Json;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until `dmctl doctor` has a finding of this kind that contains `text`, and returns the finding.
pub(crate) async fn wait_for_finding(cluster: &Cluster, kind: &str, text: &str) -> Result<Json> {
    wait_until_value(TIMEOUT, format!("the finding {kind} with `{text}`"), async || {
        let report = cluster.dmctl(&["doctor"]).await?.json()?;
        let mut findings = report["findings"].as_array().into_iter().flatten();
        let found = findings.find(|finding| finding["kind"] == kind && finding.to_string().contains(text));
        found.cloned().map(Some).with_context(|| report["findings"].to_string())
    })
    .await
}

async fn wait_for_metric(member: &Member, name: &str, label: &str, value: f64) -> Result<()> {
    wait_until(TIMEOUT, &format!("{name} to be {value}"), async || {
        Ok(member.metric(name, label).await? == value)
    })
    .await
}

async fn wait_for_http(member: &Member, path: &str, status: u16) -> Result<()> {
    wait_until(TIMEOUT, &format!("{path} to return {status}"), async || {
        Ok(member.http_status(path).await? == status)
    })
    .await
}

async fn wait_for_log(member: &Member, text: &str) -> Result<()> {
    wait_until(TIMEOUT, &format!("`{text}` in the log of {}", member.name()), async || {
        Ok(member.log_text()?.contains(text))
    })
    .await
}

/// Returns the leader of three masters, and then its followers.
pub(crate) async fn roles(cluster: &Cluster) -> Result<[String; 3]> {
    let leader = cluster.leader().await?;
    let mut masters = cluster.names(true);
    masters.sort_by_key(|name| *name != leader);
    masters.try_into().ok().context("three masters")
}

/// Saves the masters' state, and returns the file.
async fn save_snapshot(cluster: &Cluster, name: &str) -> Result<PathBuf> {
    let file = cluster.dir().join(name);
    run(cluster, &["snapshot", "save", &file.display().to_string()]).await?;
    Ok(file)
}

/// Replaces the only master by one that is recovered from `snapshot`.
async fn restore_snapshot(cluster: &mut Cluster, snapshot: &Path) -> Result<()> {
    cluster.lose_disk("m1")?;
    cluster.member("m1")?.recover(snapshot).await?;
    cluster.restart("m1")
}

/// Runs a command line that dmctl has printed.
async fn run_printed(cluster: &Cluster, line: &str) -> Result<String> {
    let arguments = line.strip_prefix("dmctl ").with_context(|| format!("not a dmctl command: {line}"))?;
    run(cluster, &Vec::from_iter(arguments.split(' '))).await
}

/// Runs a dmctl command that prints text and must succeed.
pub(crate) async fn run(cluster: &Cluster, args: &[&str]) -> Result<String> {
    let output = cluster.dmctl(args).await?;
    ensure!(output.code == 0, "{output:?}");
    Ok(output.stdout)
}
