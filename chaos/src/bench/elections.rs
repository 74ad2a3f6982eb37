//! Counts spurious elections and measures leader failover, with the masters' default timing.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, ClusterOptions, DatabaseOptions, Network, pairs, wait_until_value};

use super::{
    busy_machine::{BusyThreads, SLOW_SYNC},
    clients, percentile,
};
use crate::deployment::{Deployment, TASK};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between state changes in the phase without faults.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);

/// The network and machine conditions under which the masters run.
struct Environment {
    name: &'static str,
    round_trip_ms: u64,
    /// Whether four spinning threads compete for each core, and each fsync is delayed by [`SLOW_SYNC`].
    busy: bool,
}

const ENVIRONMENTS: [Environment; 4] = [
    Environment { name: "near", round_trip_ms: 0, busy: false },
    Environment { name: "busy, slow disk", round_trip_ms: 0, busy: true },
    Environment { name: "30 ms apart", round_trip_ms: 30, busy: false },
    Environment { name: "200 ms apart", round_trip_ms: 200, busy: false },
];

/// Prints a line of results for each environment whose name contains `only`.
pub async fn run(fault_free_time: Duration, kills: u32, only: &str) -> Result<()> {
    let names = ENVIRONMENTS.map(|setting| setting.name);
    ensure!(names.iter().any(|name| name.contains(only)), "--only matches none of {names:?}");

    println!(
        "three masters: {} s of changes without a fault, then {kills} kills of the leader",
        fault_free_time.as_secs()
    );
    println!("{:<18} {:>8} {:>8} {:>10}   first change after a kill, ms (goal p99: 2000)", "", "", "", "");
    println!(
        "{:<18} {:>8} {:>8} {:>10} {:>8} {:>8} {:>8}",
        "", "changes", "failed", "elections", "p50", "p99", "max"
    );

    for setting in ENVIRONMENTS.iter().filter(|setting| setting.name.contains(only)) {
        let network = match setting.round_trip_ms {
            0 => None,
            _ => Some(Arc::new(Network::start(3, 0).await?)),
        };
        let options = ClusterOptions {
            masters: 3,
            workers: 1,
            network: network.clone(),
            sync_delay: setting.busy.then_some(SLOW_SYNC),
            ..ClusterOptions::default()
        };
        let servers = pairs::MARIADB_TO_MARIADB;
        let mut deployment = Deployment::start_cluster(servers, options, DatabaseOptions::default()).await?;

        deployment.source.run(&["CREATE DATABASE work", "CREATE TABLE work.t (id INT PRIMARY KEY)"]).await?;
        deployment.start_task(&["work"]).await?;
        deployment.wait_syncing(TIMEOUT).await?;

        if let Some(network) = network {
            network.set_round_trip(Duration::from_millis(setting.round_trip_ms));
        }
        let _competitors = setting.busy.then(BusyThreads::start);
        let cluster = &mut deployment.cluster;
        let measured = measure(cluster, fault_free_time, kills).await;
        println!("{:<18} {}", setting.name, measured.with_context(|| cluster.log_tails())?);
    }
    Ok(())
}

/// Commits changes for `fault_free_time`, then kills the leader `kills` times. Returns the formatted results.
async fn measure(cluster: &mut Cluster, fault_free_time: Duration, kills: u32) -> Result<String> {
    let mut master = clients::connect(&cluster.member(&cluster.leader().await?)?.addr()).await?;
    let begun = Instant::now();
    let before = count_elections(cluster)?;
    let mut changes = 0;
    let mut failed = 0;
    while begun.elapsed() < fault_free_time {
        changes += 1;
        failed += u32::from(clients::commit_change(&mut master, TASK, changes).await.is_err());
        tokio::time::sleep(CHANGE_INTERVAL).await;
    }
    let elections = count_elections(cluster)? - before;

    let mut times = Vec::new();
    for n in 0..kills {
        let leader = cluster.leader().await?;
        let others: Vec<String> = cluster.names(true).into_iter().filter(|name| *name != leader).collect();
        let master = clients::connect(&cluster.member(&others[n as usize % others.len()])?.addr()).await?;

        let begun = Instant::now();
        cluster.kill9(&leader)?;
        wait_until_value(TIMEOUT, "a change to be accepted", async || {
            clients::commit_change(&mut master.clone(), TASK, changes + 1 + u64::from(n)).await.map(Some)
        })
        .await?;
        times.push(begun.elapsed());

        cluster.restart(&leader)?;
        cluster.wait_ready().await?;
    }

    let ms = |percent| percentile(&times, percent).unwrap_or_default().as_millis();
    Ok(format!("{changes:>8} {failed:>8} {elections:>10} {:>8} {:>8} {:>8}", ms(50), ms(99), ms(100)))
}

/// Counts how many times a master has become the leader, according to the logs.
pub(super) fn count_elections(cluster: &Cluster) -> Result<usize> {
    let count_in_log = |name: &String| {
        Ok(cluster.member(name)?.log_text()?.matches("the duties of the leader begin").count())
    };
    cluster.names(true).iter().map(count_in_log).sum()
}
