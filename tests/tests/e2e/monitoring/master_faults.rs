//! Causes and repairs the faults behind the alerts for the health of the masters.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use dm_tests::free_port;

use super::monitored_cluster::MonitoredCluster;
use crate::operations::{roles, run};

/// Checks the alerts that announce the next failure.
pub(super) async fn check_warnings(w: &mut MonitoredCluster) -> Result<()> {
    let [leader, evicted, cut_off] = roles(&w.cluster).await?;
    let authority = w.cluster.member("w1")?.data_dir().join("authority.json");
    ensure!(Command::new("chattr").arg("+i").arg(&authority).status()?.success());
    w.cluster.dmctl_via(&[&leader], &["operate-leader", "cancel-evict"]).await?.success()?;
    w.cluster.dmctl_via(&[&evicted], &["operate-leader", "evict"]).await?.success()?;
    let filler = w.cluster.member(&evicted)?.data_dir().join("filler");
    let free = w.prometheus.query_value("min(dm_master_disk_free_bytes)").await? as usize;
    std::fs::write(&filler, vec![1; free - (5 << 20)])?;
    let member = w.cluster.member_mut(&cut_off)?;
    member.set_flag("--peer-urls", format!("http://127.0.0.1:{}", free_port()));
    member.restart()?;
    member.set_flag("--peer-urls", format!("http://{}", member.peer_addr()));
    w.wait_for_alerts(&[
        "DM_master_cannot_lead",
        "DM_master_cut_off",
        "DM_master_disk_low",
        "DM_master_no_spare",
        "DM_worker_storage_failed",
    ])
    .await?;

    ensure!(Command::new("chattr").arg("-i").arg(&authority).status()?.success());
    std::fs::remove_file(filler)?;
    w.cluster.restart(&cut_off)?;
    w.cluster.dmctl_via(&[&evicted], &["operate-leader", "cancel-evict"]).await?.success()?;
    w.wait_for_alerts(&[]).await
}

/// Checks the alerts for restored disks and for a replaced cluster.
pub(super) async fn check_alarms(w: &mut MonitoredCluster) -> Result<()> {
    let [leader, followers @ ..] = roles(&w.cluster).await?;
    let backup = w.cluster.spare_host()?;
    followers.iter().try_for_each(|name| backup.copy_from(w.cluster.member(name)?))?;
    w.cluster.dmctl(&["resume-task", "shop"]).await?.success()?;
    w.cluster.freeze(&leader)?;
    for name in &followers {
        w.cluster.kill9(name)?;
        backup.restore_to(w.cluster.member(name)?)?;
    }
    followers.iter().try_for_each(|name| w.cluster.restart(name))?;
    w.wait_for_value("max(dm_master_history_lost)", 1.0).await?;
    w.cluster.thaw(&leader)?;
    let minority = ["DM_master_state_mismatch", "DM_master_behind", "DM_master_no_spare"];
    let rejected = ["DM_master_history_lost", "DM_worker_offline w2"];
    w.wait_for_alerts(&[&minority[..], &rejected].concat()).await?;
    run(&w.cluster, &["cluster", "accept-history"]).await?;
    w.cluster.lose_disk(&leader)?;
    w.cluster.replace_master(&leader).await?;
    w.wait_for_alerts(&[]).await?;

    let status = w.cluster.dmctl(&["cluster", "status"]).await?.success()?;
    let id = status["clusterId"].as_str().context("no cluster id")?;
    run(&w.cluster, &["cluster", "retire", id]).await?;
    w.wait_for_alerts(&["DM_cluster_retired", "DM_worker_offline w2"]).await?;
    run(&w.cluster, &["cluster", "retire", id, "--cancel"]).await?;
    w.wait_for_alerts(&[]).await
}
