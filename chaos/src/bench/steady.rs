//! Checks that an overloaded cluster without faults holds no election and moves no source.
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dm_tests::{Cluster, ClusterOptions, Workload, WorkloadOptions};

use super::{
    Servers,
    busy_machine::{BusyThreads, SLOW_SYNC},
    clients,
    elections::count_elections,
    percentile,
};
use crate::deployment::{Deployment, TASK};

const SCHEMA: &str = "work";
const TIMEOUT: Duration = Duration::from_secs(120);
/// Each change makes the masters and the worker wait for their disks. Constant changes would hide a lease that is too
/// short, because a worker keeps its full lease until it has acknowledged a change.
const CHANGE_INTERVAL: Duration = Duration::from_secs(2);

/// Replicates `tps` transactions per second for `duration`. Fails after any election or move.
pub async fn run(servers: Servers, duration: Duration, tps: u32) -> Result<()> {
    let cluster =
        ClusterOptions { masters: 3, workers: 2, sync_delay: Some(SLOW_SYNC), ..ClusterOptions::default() };
    let deployment = Deployment::start_cluster(servers.pair(), cluster, super::server_options()).await?;
    deployment.cluster.attach_logs(observe(&deployment, duration, tps).await)
}

async fn observe(deployment: &Deployment, duration: Duration, tps: u32) -> Result<()> {
    let options =
        WorkloadOptions { schema: SCHEMA.to_owned(), tps, heap_one_in: 20, ..WorkloadOptions::default() };
    let workload = Workload::start(deployment.source.opts(), options).await?;
    deployment.start_task(&[SCHEMA]).await?;
    deployment.wait_syncing(TIMEOUT).await?;

    let cluster = &deployment.cluster;
    let leader = cluster.member(&cluster.leader().await?)?;
    let worker = deployment.worker().await?;
    let mut master = clients::connect(&leader.addr()).await?;
    let elections_before = count_elections(cluster)?;
    let bindings_before = count_bindings(cluster).await?;

    let competitors = BusyThreads::start();
    let started = Instant::now();
    let committed = workload.committed();
    let mut leases = Vec::new();
    while started.elapsed() < duration {
        clients::commit_change(&mut master, TASK, leases.len() as u64).await?;
        tokio::time::sleep(CHANGE_INTERVAL).await;
        leases.push(Duration::from_secs_f64(leader.metric("dm_master_worker_lease_seconds", &worker).await?));
    }
    let rate = (workload.committed() - committed) as f64 / started.elapsed().as_secs_f64();
    let elections = count_elections(cluster)? - elections_before;
    let moves = count_bindings(cluster).await? - bindings_before;
    drop(competitors);

    let ms = |percent| percentile(&leases, percent).unwrap_or_default().as_millis();
    println!("{} s without a fault, {rate:.0} transactions/s, {} changes", duration.as_secs(), leases.len());
    println!("elections: {elections}; moves: {moves} (goal: none)");
    println!("the worker's lease in ms: median {}, p99 {}, longest {}", ms(50), ms(99), ms(100));

    workload.stop().await?;
    let diff = deployment.wait_equal(&[SCHEMA]).await?;
    ensure!(diff.is_equal(), "source and target differ: {diff}");
    ensure!(elections == 0 && moves == 0.0, "the cluster failed over without a fault");
    Ok(())
}

/// Counts how many times a master has bound a source to a worker.
async fn count_bindings(cluster: &Cluster) -> Result<f64> {
    let mut bindings = 0.0;
    for master in cluster.names(true) {
        bindings += cluster.member(&master)?.metric("dm_master_source_bindings_total", "").await?;
    }
    ensure!(bindings > 0.0, "no master reports the first binding");
    Ok(bindings)
}
