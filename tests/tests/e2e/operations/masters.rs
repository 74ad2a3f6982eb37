//! The health of the masters, as `cluster status`, `doctor`, the metrics and the log show it.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Authority, Cluster, ClusterOptions, Scratch, call_api, wait_until};
use serde_json::json;

use super::{TIMEOUT, roles, run, wait_for_finding, wait_for_log, wait_for_metric};

#[tokio::test]
async fn the_status_and_the_metrics_show_the_next_failure_coming() -> Result<()> {
    let mut cluster =
        Cluster::start_with(ClusterOptions { masters: 3, disks: Some(64), ..Default::default() }).await?;
    let [leader, full, lost] = roles(&cluster).await?;
    wait_for_metric(cluster.member(&leader)?, "dm_master_failure_tolerance", "", 1.0).await?;
    let table = run(&cluster, &["--output=table", "cluster", "status"]).await?;
    for text in [
        "tolerates 1 more master failure",
        "leader",
        "follower",
        "TERM",
        "APPLIED",
        env!("CARGO_PKG_VERSION"),
        "MiB",
    ] {
        ensure!(table.contains(text), "no `{text}` in {table}");
    }

    let lines_before = cluster.member(&leader)?.log_text()?.lines().count();
    cluster.kill9(&lost)?;
    cluster.dmctl_via(&[&leader], &["operate-leader", "cancel-evict"]).await?.success()?;
    wait_until(TIMEOUT, "the lag of the lost master", async || {
        let status = cluster.dmctl(&["cluster", "status"]).await?.success()?;
        let master = status["masters"].as_array().into_iter().flatten().find(|master| master["name"] == lost);
        ensure!(
            status["failureTolerance"] == 0 && master.context("not listed")?["lagEntries"] != "0",
            "{status}"
        );
        Ok(true)
    })
    .await?;
    wait_for_metric(cluster.member(&full)?, "dm_master_peer_up", "", 2.0).await?;
    // Some space remains, because a master exits when its disk is full.
    let free = cluster.member(&full)?.metric("dm_master_disk_free_bytes", "").await? as usize;
    std::fs::write(cluster.member(&full)?.data_dir().join("filler"), vec![1; free - (3 << 20)])?;
    wait_for_finding(&cluster, "disk-low", &format!("master {full}")).await?;
    let log = cluster.member(&leader)?.log_text()?;
    let complaints: Vec<_> = log.lines().skip(lines_before).filter(|line| !line.contains("[INFO]")).collect();
    ensure!(complaints.len() <= 3, "the leader floods its log: {complaints:#?}");

    cluster.kill9(&leader)?;
    wait_for_metric(cluster.member(&full)?, "dm_master_failure_tolerance", "", -1.0).await?;
    wait_for_metric(cluster.member(&full)?, "dm_master_has_leader", "", 0.0).await
}

#[tokio::test]
async fn an_evicted_master_leads_only_while_no_other_can() -> Result<()> {
    let mut cluster = Cluster::start(3, 0).await?;
    for name in roles(&cluster).await?.iter().rev() {
        cluster.dmctl_via(&[name], &["operate-leader", "evict"]).await?.success()?;
    }
    let [evicted_leader, freed, _] = roles(&cluster).await?;
    let finding = wait_for_finding(&cluster, "master-evicted", &format!("master {freed}")).await?;
    let command =
        finding["advice"].as_str().and_then(|advice| advice.split('`').nth(1)).context("no command")?;
    let words: Vec<&str> = command.split(' ').collect();
    cluster.dmctl_with(words[2], &words[3..]).await?.success()?;
    wait_until(TIMEOUT, "the freed master to lead", async || Ok(cluster.leader().await? == freed)).await?;
    wait_for_metric(cluster.member(&evicted_leader)?, "dm_master_evicted", "", 1.0).await?;

    // The remaining majority consists of forgotten evictions.
    cluster.kill9(&freed)?;
    cluster.wait_ready().await
}

#[tokio::test]
async fn leadership_moves_only_to_a_master_that_can_lead() -> Result<()> {
    let mut cluster = Cluster::start(3, 0).await?;
    // The request arrives at the leader, at its successor, and at the third master.
    for receiver in 0..3 {
        let masters = roles(&cluster).await?;
        let output =
            cluster.dmctl_via(&[&masters[receiver]], &["cluster", "transfer-leader", &masters[1]]).await?;
        ensure!(output.code == 0 && cluster.leader().await? == masters[1], "{output:?}");
    }
    let [leader, evicted, dead] = roles(&cluster).await?;
    ensure!(run(&cluster, &["audit"]).await?.contains(&format!("cluster transfer-leader {leader}")));
    cluster.dmctl_via(&[&evicted], &["operate-leader", "evict"]).await?.success()?;
    cluster.kill9(&dead)?;
    for (name, reason) in [(evicted.as_str(), "is evicted"), (&dead, "is offline"), ("m9", "not exists")] {
        let output = cluster.dmctl(&["cluster", "transfer-leader", name]).await?;
        ensure!(output.code == 1 && output.stderr.contains(reason), "{output:?}");
    }
    ensure!(cluster.leader().await? == leader);
    Ok(())
}

#[tokio::test]
async fn a_wrong_secret_key_is_named_before_and_after_it_matters() -> Result<()> {
    let keys = Scratch::new("keys")?;
    let [right, wrong] = ["1", "2"].map(|digit| keys.path().join(digit));
    std::fs::write(&right, "1".repeat(64))?;
    std::fs::write(&wrong, "2".repeat(64))?;
    let master_args = vec![format!("--secret-key-path={}", right.display())];
    let mut cluster =
        Cluster::start_with(ClusterOptions { masters: 3, master_args, ..Default::default() }).await?;
    let source =
        cluster.write("s.yaml", "source-id: s\nfrom: {host: 127.0.0.1, port: 1, user: u, password: p}\n")?;
    run(&cluster, &["operate-source", "create", &source.display().to_string()]).await?;
    let [leader, other_key, no_key] = roles(&cluster).await?;
    cluster.member_mut(&other_key)?.set_flag("--secret-key-path", wrong.display());
    cluster.member_mut(&no_key)?.change_command(|command| command.without_args("--secret-key-path"));
    for name in [&other_key, &no_key] {
        cluster.restart(name)?;
        wait_for_finding(&cluster, "secret-key-differs", &format!("master {name}")).await?;
        wait_for_metric(cluster.member(name)?, "dm_master_secret_key_missing", "", 1.0).await?;
    }

    cluster.kill9(&leader)?;
    wait_for_log(cluster.member(&no_key)?, "started without `secret-key-path`").await?;
    wait_until(TIMEOUT, "dmctl to name the keys", async || {
        let output = format!("{:?}", cluster.dmctl(&["list-member"]).await?);
        ensure!(output.contains("without `secret-key-path`") && output.contains("another key"), "{output}");
        Ok(!output.contains("election is probably"))
    })
    .await?;
    cluster.restart(&leader)?;
    cluster.wait_ready().await
}

#[tokio::test]
async fn doctor_checks_the_whole_chain_of_members_and_of_the_user() -> Result<()> {
    let files = Scratch::new("certificates")?;
    let dir = files.path();
    let root = Authority::new("root")?;
    std::fs::write(dir.join("ca.pem"), root.intermediate("unused", 1)?.pem + &root.pem)?;
    for (file, days) in [("node", 20), ("ada", 2)] {
        let issuer = root.intermediate(&format!("issuer of {file}"), days)?;
        issuer.write_node_certificate(dir, file, file)?;
        let path = dir.join(format!("{file}.pem"));
        std::fs::write(&path, std::fs::read_to_string(&path)? + &issuer.pem)?;
    }
    let options =
        ClusterOptions { masters: 1, workers: 1, certificates: Some(dir.to_owned()), ..Default::default() };
    let report = Cluster::start_with(options).await?.dmctl_as("ada", &["doctor"]).await?;
    for text in [
        "issuer of node` in the chain of master m1 expires in 19 days",
        "issuer of node` in the chain of worker w1",
        "issuer of ada` in the chain of this user (--ssl-cert) expires in 47 h",
    ] {
        ensure!(report.stdout.contains(text), "no `{text}` in {report:?}");
    }
    ensure!(report.code == 2 && !report.stdout.contains("unused"), "{report:?}");
    Ok(())
}

/// The logs agree here, so only the digests can reveal the difference.
#[tokio::test]
async fn a_leader_whose_state_differs_at_the_same_index_hands_over() -> Result<()> {
    let options = ClusterOptions { masters: 3, master_args: vec!["--openapi".into()], ..Default::default() };
    let mut cluster = Cluster::start_with(options).await?;
    let [leader, faulty, other] = roles(&cluster).await?;
    cluster.member_mut(&faulty)?.set_env("RAFT_DM_SKIP_DOCUMENTS", "1");
    cluster.restart(&faulty)?;
    cluster.wait_ready().await?;
    for name in [&other, &leader] {
        cluster.dmctl_via(&[name], &["operate-leader", "evict"]).await?.success()?;
    }
    wait_until(TIMEOUT, "the faulty master to lead", async || Ok(cluster.leader().await? == faulty)).await?;
    call_api(
        &cluster.member(&faulty)?.addr(),
        "PUT",
        "/cluster/info",
        &json!({ "grafana_topology": { "host": "g", "port": 3000 } }),
    )
    .await?;

    wait_for_finding(&cluster, "state-mismatch", &format!("the state of master {faulty} differs")).await?;
    ensure!(cluster.leader().await? != faulty);
    wait_for_metric(cluster.member(&other)?, "dm_master_state_mismatch", "", 1.0).await?;
    wait_for_log(cluster.member(&faulty)?, "snapshot save --local").await?;
    cluster.lose_disk(&faulty)?;
    cluster.dmctl(&["offline-member", "--master", "--name", &faulty]).await?.success()?;
    wait_for_metric(cluster.member(&other)?, "dm_master_state_mismatch", "", 0.0).await
}
