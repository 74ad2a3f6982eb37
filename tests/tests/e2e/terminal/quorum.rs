//! Tests what the tools report when two of three masters are down.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Cluster, ClusterOptions, Fixture, FixtureOptions, Scratch, call_api, call_http, wait_until};
use serde_json::{Value, json};

use super::{
    tasks::start_shop,
    tmux::{Terminal, WAIT_TIMEOUT, find_line, require_width, unwrap_lines},
};

/// Kills all masters but `survivor`, and returns their names.
fn kill_others(cluster: &mut Cluster, survivor: &str) -> Result<Vec<String>> {
    let others: Vec<String> = cluster.names(true).into_iter().filter(|name| name != survivor).collect();
    others.iter().try_for_each(|name| cluster.kill9(name))?;
    Ok(others)
}

#[tokio::test]
async fn a_surviving_follower_lists_its_peers_in_every_tool() -> Result<()> {
    let master_args = vec!["--openapi".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { masters: 3, workers: 0, master_args, ..Default::default() })
            .await?;
    let leader = cluster.leader().await?;
    let survivor = if leader == "m1" { "m2" } else { "m1" };
    let address = cluster.member(survivor)?.addr();
    cluster.dmctl_via(&[survivor], &["list-member"]).await?.success()?;
    let lost = kill_others(&mut cluster, survivor)?;
    let killed = Instant::now();
    let terminal = Terminal::open(&address, 80, 24).await?;
    for command in ["dmctl --output table query-status", "dmctl doctor"] {
        let text = terminal.run(&format!("! {command}")).await?;
        require_width(&text, 80)?;
        find_line(&text, &[&leader, "unreachable", &cluster.member(&leader)?.addr(), " ago"])?;
        find_line(
            &unwrap_lines(&text),
            &["reaches 1 of 3", "tasks stop in about", "38043", &lost.join(", ")],
        )?;
    }
    let (status, error) = call_api(&address, "GET", "/tasks", &Value::Null).await?;
    ensure!(status == 503 && error.to_string().contains("unreachable, last heard"), "{error}");
    let outage_ms = killed.elapsed().as_millis() as u64;
    let (_, overview) = call_http(&address, "POST", "/dashboard/api/GetOverview", &json!({})).await?;
    let loss = &overview["quorumLoss"];
    ensure!(overview["result"] == false && loss["quorum"] == 2 && loss["graceMs"] == 600_000, "{overview}");
    ensure!(loss["leaderSeenAgoMs"].as_u64() >= Some(outage_ms), "{overview}");

    // The other cluster represents a majority from which the survivor is cut off.
    let majority = Cluster::start(1, 0).await?;
    terminal
        .run(&format!(
            "dmctl --master-addr {address},{} --output table query-status",
            majority.master_addrs()
        ))
        .await?;

    cluster.kill9(survivor)?;
    cluster.restart(survivor)?;
    let unknown = [
        "code=38043",
        "within 10 min or have already stopped",
        &format!("not heard since {survivor} started"),
    ];
    let text = terminal.run_until("! dmctl list-member", &unknown).await?;
    let advised = text.split('`').find(|part| part.starts_with("dm-master recover")).context("no advice")?;
    cluster.stop(survivor).await?;
    find_line(&terminal.run(advised).await?, &["--force-new-cluster"]).map(drop)
}

#[tokio::test]
async fn a_surviving_leader_reports_stopped_tasks_until_a_peer_starts() -> Result<()> {
    let scratch = Scratch::new("grace")?;
    let config = scratch.path().join("master.toml");
    std::fs::write(&config, "master-loss-grace = '5s'")?;
    let master_args = vec![format!("--config={}", config.display())];
    let options = ClusterOptions { masters: 3, workers: 1, master_args, ..Default::default() };
    let mut fixture = Fixture::start_with(FixtureOptions::new(options)).await?;
    start_shop(&fixture).await?;
    let leader = fixture.cluster.leader().await?;
    let lost = kill_others(&mut fixture.cluster, &leader)?;
    let terminal = Terminal::open(&fixture.cluster.master_addrs(), 80, 24).await?;
    terminal.start_command("dmctl top").await?;
    let screen = terminal
        .wait_for_screen("stopped tasks", |screen| unwrap_lines(screen).contains("tasks stopped about"))
        .await?;
    for name in &lost {
        find_line(&screen, &[name, "unreachable"])?;
    }
    wait_until(WAIT_TIMEOUT, "the worker to stop its tasks", || async {
        Ok(fixture.cluster.member("w1")?.log_text()?.contains("stopping all subtasks"))
    })
    .await?;
    fixture.source.run(&["INSERT INTO shop.t VALUES (1, 'during the outage')"]).await?;
    fixture.cluster.restart(&lost[0])?;
    ensure!(!terminal.wait_for_line(&["2/3 masters"]).await?.contains("LAST HEARD"));
    fixture.wait_equal(WAIT_TIMEOUT, &["shop"]).await
}
