//! A worker whose host cannot use the target, while the other workers can.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use dm_tests::{
    ClusterOptions, FixtureOptions, Migration, Proxy, Route, Scratch, SourceFile, TaskFile, pairs, wait_until,
};
use serde_json::Value as Json;

use super::{TIMEOUT, run, wait_for_finding, wait_for_log};

/// The target has no account for this address.
const OTHER_HOST: Route = Route::From(Ipv4Addr::new(127, 0, 0, 2));
const RELOCATED: &str = "moved the source to a worker that can connect to it";

/// Starts a task on the only worker w1. The target has accounts only for 127.0.0.1, and is behind the returned proxy.
async fn start_migration(files: &Scratch, balance_after: &str) -> Result<(Migration, Proxy)> {
    // With a short lease, a busy machine would cause failovers.
    let config = files.path().join("master.toml");
    std::fs::write(&config, "lease-ttl = \"8s\"\n")?;
    let master_args =
        vec![format!("--balance-after={balance_after}"), format!("--config={}", config.display())];
    let cluster = ClusterOptions { masters: 1, workers: 1, master_args, ..Default::default() };
    let options = FixtureOptions { cluster, ..FixtureOptions::between(pairs::MYSQL_80_TO_84, 1) };
    let mut m = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
    m.source
        .run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT AUTO_INCREMENT PRIMARY KEY)"])
        .await?;
    // Only FLUSH PRIVILEGES makes the server notice that no account is left for other hosts.
    m.target
        .run(&["RENAME USER dm_target TO dm_target@'127.0.0.1'", "DROP USER dm_source", "FLUSH PRIVILEGES"])
        .await?;

    let proxy = Proxy::start(m.target.port()).await?;
    m.task.target_port = proxy.port();
    m.start_task().await?;
    Ok((m, proxy))
}

/// Starts w2, whose connections to the target take `route`.
async fn add_excluded_worker(m: &mut Migration, proxy: &Proxy, route: Route) -> Result<()> {
    // The leader must not get to use the worker before its route is set.
    m.cluster.freeze("m1")?;
    m.cluster.start_worker("w2", &[])?;
    proxy.route_process(m.cluster.member("w2")?.pid()?, route);
    m.cluster.thaw("m1")?;
    m.cluster.wait_ready().await
}

async fn wait_for_new_row(m: &Migration) -> Result<()> {
    m.source.run(&["INSERT INTO shop.t VALUES ()"]).await?;
    m.wait_same_data().await
}

async fn standby(m: &Migration) -> Result<Json> {
    Ok(m.cluster.dmctl(&["cluster", "status"]).await?.success()?["standby"].take())
}

/// Waits until `cluster status` has this state and this sentence. It runs no check.
async fn wait_for_standby(m: &Migration, state: &str, sentence: &str) -> Result<()> {
    wait_until(TIMEOUT, state, async || {
        let text = run(&m.cluster, &["cluster", "status", "--output", "table"]).await?;
        let standby = standby(m).await?;
        ensure!(standby["state"] == state && text.contains(sentence), "{standby} {text}");
        Ok(true)
    })
    .await
}

async fn run_doctor_until_ready(m: &Migration) -> Result<()> {
    wait_until(TIMEOUT, "doctor to find a standby worker", async || {
        m.cluster.dmctl(&["doctor"]).await?;
        Ok(standby(m).await?["state"] == "StandbyReady")
    })
    .await
}

async fn wait_for_status(m: &Migration, text: &str) -> Result<()> {
    wait_until(TIMEOUT, text, async || {
        let status = m.cluster.dmctl(&["query-status", "shop"]).await?.stdout;
        ensure!(status.contains(text), "{status}");
        Ok(true)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn planned_moves_are_refused_until_the_worker_has_access() -> Result<()> {
    let files = Scratch::new("standby")?;
    let (migration, proxy) = start_migration(&files, "1s").await?;
    migration
        .run(async |m| {
            // With a second source on w1, rebalancing wants to move one of them to a new worker.
            m.source.run(&["CREATE DATABASE second", "CREATE TABLE second.t (id INT PRIMARY KEY)"]).await?;
            m.cluster.create_source(&SourceFile::new("s2", &m.source)).await?;
            let mut second = TaskFile::new("second", "s2", &m.target, &["second"]);
            second.target_port = proxy.port();
            m.cluster.start_task(&second).await?;

            add_excluded_worker(m, &proxy, OTHER_HOST).await?;
            wait_for_log(m.cluster.member("m1")?, "refused to move the source to balance").await?;
            let refused = m.cluster.dmctl(&["balance-sources"]).await?.stdout;
            ensure!(refused.contains("code=51182"), "{refused}");
            for (route, cause) in [(Route::Dropped, "timed out"), (OTHER_HOST, "is not allowed to connect")] {
                proxy.route_process(m.cluster.member("w2")?.pid()?, route);
                let refused = m.cluster.dmctl(&["transfer-source", "s1", "w2"]).await?.stdout;
                ensure!(refused.contains("code=51182") && refused.contains(cause), "{refused}");
            }

            wait_for_new_row(m).await?;

            m.target.run(&["CREATE USER dm_target@'127.0.0.2' IDENTIFIED BY 'raft-dm-test'"]).await?;
            let refused = m.cluster.dmctl(&["transfer-source", "s1", "w2"]).await?.stdout;
            ensure!(refused.contains("code=51182") && refused.contains("lacks"), "{refused}");

            m.target.run(&["GRANT ALL ON *.* TO dm_target@'127.0.0.2'"]).await?;
            m.command(&["transfer-source", "s1", "w2"]).await?;
            wait_for_new_row(m).await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_leaves_a_worker_without_access_but_stays_while_the_target_is_down() -> Result<()> {
    let files = Scratch::new("standby")?;
    let (migration, proxy) = start_migration(&files, "0").await?;
    migration
        .run(async |m| {
            add_excluded_worker(m, &proxy, OTHER_HOST).await?;
            proxy.cut();
            m.source.run(&["INSERT INTO shop.t VALUES ()"]).await?;
            wait_for_status(m, "the source was not moved because dm-worker w2 cannot use target").await?;
            proxy.heal();
            wait_for_new_row(m).await?;
            ensure!(!m.cluster.member("m1")?.log_text()?.contains(RELOCATED));
            ensure!(standby(m).await?["state"] == "StandbyUnchecked", "the outage was not the fault of w2");

            // Some of these errors stop the task, and others are retried. Each failover follows a relocation closely.
            for (route, statement, cause) in [
                (OTHER_HOST, "DO 0", "is not allowed to connect"),
                (Route::Dropped, "DO 0", "timed out"),
                // For an unknown account, MySQL 8.4 returns 1045 or 1524 at random.
                (OTHER_HOST, "CREATE USER application", "Error 1"),
                // This account cannot see the meta tables, which must not be reported as missing.
                (OTHER_HOST, "CREATE USER dm_target@'127.0.0.2' IDENTIFIED BY 'raft-dm-test'", "denied"),
            ] {
                m.target.run(&[statement]).await?;
                proxy.route_process(m.cluster.member("w2")?.pid()?, route);
                m.cluster.kill9("w1")?;
                m.wait_for_takeover_from("w1").await?;
                wait_for_status(m, "no other dm-worker is available").await?;
                wait_for_status(m, cause).await?;

                m.cluster.restart("w1")?;
                wait_for_new_row(m).await?;
                ensure!(m.bound_worker().await? == "w1");
            }
            wait_for_log(m.cluster.member("m1")?, RELOCATED).await
        })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_tries_the_standby_workers_and_the_status_keeps_the_results() -> Result<()> {
    let files = Scratch::new("standby")?;
    let (migration, proxy) = start_migration(&files, "0").await?;
    migration
        .run(async |m| {
            let missing = "No worker could take over source s1.";
            let unchecked = "The standby workers of source s1 are not checked yet.";
            wait_for_standby(m, "StandbyMissing", missing).await?;
            add_excluded_worker(m, &proxy, OTHER_HOST).await?;
            wait_for_standby(m, "StandbyUnchecked", unchecked).await?;

            let finding = wait_for_finding(&m.cluster, "standby-access", "is not allowed to connect").await?;
            ensure!(finding["member"] == "w2", "{finding}");
            wait_for_standby(m, "StandbyMissing", missing).await?;
            println!("{}", run(&m.cluster, &["cluster", "status", "--output", "table"]).await?);

            // Without the results, the failover would choose w2 by its name.
            m.cluster.add_worker("w3", &[]).await?;
            run_doctor_until_ready(m).await?;
            wait_for_standby(m, "StandbyReady", "Every source has a worker that could take over").await?;
            m.cluster.kill9("w1")?;
            wait_for_new_row(m).await?;
            ensure!(!m.cluster.member("w2")?.log_text()?.contains("subtask starts"));
            ensure!(m.cluster.member("w3")?.log_text()?.contains("subtask starts"));

            // A result ends with the worker's process, and with the leader's.
            m.cluster.restart("w1")?;
            for member in ["w1", "m1"] {
                run_doctor_until_ready(m).await?;
                m.cluster.restart(member)?;
                wait_for_standby(m, "StandbyUnchecked", unchecked).await?;
            }

            // While the owner is rejected, no other worker tries the password.
            run_doctor_until_ready(m).await?;
            let logins = "SELECT COUNT(*) FROM mysql.general_log WHERE argument LIKE 'dm_target@127.0.0.2%'";
            m.target
                .run(&[
                    "CREATE USER dm_target@'127.0.0.2' IDENTIFIED BY 'another'",
                    "ALTER USER dm_target@'127.0.0.1' IDENTIFIED BY 'another'",
                    "SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON",
                ])
                .await?;
            wait_for_finding(&m.cluster, "target-connection", "Access denied").await?;
            ensure!(m.target.value::<u64>(logins).await? == 0);
            ensure!(standby(m).await?["state"] != "StandbyReady");

            m.target.run(&["ALTER USER dm_target@'127.0.0.1' IDENTIFIED BY 'raft-dm-test'"]).await?;
            wait_for_finding(&m.cluster, "standby-access", "Access denied").await?;
            ensure!(m.target.value::<u64>(logins).await? > 0);
            Ok(())
        })
        .await
}
