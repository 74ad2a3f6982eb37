//! Network partitions between masters.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dm_chaos::deployment::TASK;
use dm_tests::{Link, wait_until_value};

use crate::fixture::{ChaosFixture, Setup, WAIT_TIMEOUT, with_test_timeout};

/// The masters' `lease-ttl`. A source cannot be reassigned before it expires, and a new leader must be
/// elected by then.
const LEASE: Duration = Duration::from_secs(3);

/// An isolated leader rejects reads and commands. A new leader is elected within the lease, and replication
/// is not interrupted.
#[tokio::test(flavor = "multi_thread")]
async fn isolated_leader_is_replaced() -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup { masters: 3, network: true, ..Setup::default() }).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let (old, owner) = (fixture.deployment.cluster.leader().await?, fixture.owner().await?);
        let network = fixture.deployment.cluster.network()?;
        let began = Instant::now();
        for other in network.others(&old) {
            network.set_both(&old, other, Link::CUT)?;
        }
        let new = wait_until_value(WAIT_TIMEOUT, "another leader", async || {
            Ok(Some(fixture.deployment.cluster.leader().await?).filter(|name| *name != old))
        })
        .await?;
        let took = began.elapsed();
        println!("{old} alone: {new} leads after {} ms", took.as_millis());
        ensure!(took < LEASE, "{new} leads only after {took:?}");
        // Run dmctl in the old leader's network namespace, because it is unreachable from outside.
        let read = fixture.deployment.cluster.dmctl_at(&old, &["list-member"]).await?;
        ensure!(read.success().is_err(), "{old} answers as if it still led: {}", read.stdout);
        let order = fixture.deployment.cluster.dmctl_at(&old, &["pause-task", TASK]).await?;
        ensure!(order.success().is_err(), "{old} obeys as if it still led: {}", order.stdout);
        fixture.write_and_catch_up(600).await?;
        ensure!(fixture.owner().await? == owner, "the worker was disturbed by the leader's partition");
        network.heal();
        fixture.deployment.cluster.wait_ready().await?;
        let known = wait_until_value(WAIT_TIMEOUT, format!("{old} to follow"), async || {
            let members = fixture.deployment.cluster.dmctl_at(&old, &["list-member"]).await?.success()?;
            let leader = members["members"][0]["leader"]["name"].as_str().context("no leader")?.to_owned();
            Ok(Some(leader).filter(|leader| *leader != old))
        })
        .await?;
        println!("healed: {old} follows {known}");
        // The rejected `pause-task` must not take effect after the partition heals.
        fixture.deployment.wait_syncing(WAIT_TIMEOUT).await?;
        fixture.write_and_catch_up(600).await?;
        ensure!(fixture.owner().await? == owner, "the worker was disturbed by the healing");
        anyhow::Ok(())
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("leader alone").await
}

/// All masters are partitioned from each other for longer than the lease.
#[tokio::test(flavor = "multi_thread")]
async fn replication_continues_without_a_leader() -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup { masters: 3, network: true, ..Setup::default() }).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let owner = fixture.owner().await?;
        let network = fixture.deployment.cluster.network()?;
        let masters = fixture.deployment.cluster.names(true);
        let began = Instant::now();
        for (n, one) in masters.iter().enumerate() {
            for other in &masters[n + 1..] {
                network.set_both(one, other, Link::CUT)?;
            }
        }
        while began.elapsed() < 2 * LEASE {
            fixture.write_and_catch_up(600).await?;
        }
        for master in &masters {
            let read = fixture.deployment.cluster.dmctl_at(master, &["list-member"]).await?;
            ensure!(read.success().is_err(), "{master} answers without a majority: {}", read.stdout);
        }
        network.heal();
        fixture.deployment.cluster.wait_ready().await?;
        fixture.deployment.wait_syncing(WAIT_TIMEOUT).await?;
        fixture.write_and_catch_up(600).await?;
        ensure!(fixture.owner().await? == owner, "the worker was disturbed by a time without a leader");
        anyhow::Ok(())
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("every master alone").await
}

/// One follower is partitioned from the leader, and the third master reaches both. The leader stays, and a
/// client that tries the follower first gets its response from another master.
#[tokio::test(flavor = "multi_thread")]
async fn partial_partition_keeps_the_leader() -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup { masters: 3, network: true, ..Setup::default() }).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let (leader, owner) = (fixture.deployment.cluster.leader().await?, fixture.owner().await?);
        let network = fixture.deployment.cluster.network()?;
        let mut others = fixture.deployment.cluster.names(true);
        others.retain(|name| *name != leader);
        let [apart, third] = &others[..] else { anyhow::bail!("three masters, not {others:?}") };
        network.set_both(&leader, apart, Link::CUT)?;
        let began = Instant::now();
        let mut asked = 0;
        while began.elapsed() < 2 * LEASE {
            let by = [apart.as_str(), third, &leader];
            let members =
                fixture.deployment.cluster.dmctl_via(&by, &["list-member", "--leader"]).await?.success();
            let members = members.with_context(|| format!("{apart} asked first, after {asked} answers"))?;
            let leads = members["members"][0]["leader"]["name"].as_str();
            ensure!(leads == Some(&leader), "{leads:?} instead of {leader} leads");
            asked += 1;
            fixture.write_and_catch_up(100).await?;
        }
        println!("{leader} and {apart} apart: {asked} answers");
        network.heal();
        fixture.deployment.cluster.wait_ready().await?;
        fixture.write_and_catch_up(600).await?;
        ensure!(fixture.owner().await? == owner, "the worker was disturbed by a partition of two masters");
        anyhow::Ok(())
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("two masters apart").await
}
