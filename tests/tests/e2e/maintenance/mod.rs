//! Tests a task that runs for months, through restarts of its source, failovers, purges and idle times.

mod failovers;
mod identities;
mod idle;
mod lost_binlog;
mod prepared_xa;
mod relay_backlog;
mod validation_start;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Database, Fixture, FixtureOptions, Migration, Proxy, SourceFile, wait_until, wait_until_value,
};
use serde_json::Value as Json;

const TIMEOUT: Duration = Duration::from_secs(120);
const TASK: &str = "shop";
const SOURCE: &str = "s1";

/// Starts the servers, with the empty table `shop.t` on the source. The task reaches the source through the returned
/// address, and is not started. The table has no key, so that a repeated transaction would show.
async fn prepare(options: FixtureOptions, source_lines: &[&str]) -> Result<(Migration, Proxy)> {
    let gtid = options.source.1.gtid;
    let fixture = Fixture::start_with(options).await?;
    fixture.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT)"]).await?;

    let address = Proxy::start(fixture.source.port()).await?;
    let extra = source_lines.iter().map(|line| (*line).to_owned()).collect();
    let file = SourceFile { gtid, port: address.port(), extra, ..fixture.source_file(SOURCE) };
    fixture.cluster.create_source(&file).await?;

    let task = fixture.task_file(TASK, SOURCE, &["shop"]);
    let Fixture { cluster, source, extra_sources, target } = fixture;
    Ok((Migration { cluster, source, extra_sources, target, task }, address))
}

/// Makes the source's address lead to `server`, and closes the connections to the previous one.
fn move_address(address: &Proxy, server: &Database) {
    address.redirect(server.port());
    address.reset_connections();
}

async fn insert(server: &Database, id: u32) -> Result<()> {
    server.run(&[&format!("INSERT INTO shop.t VALUES ({id})")]).await
}

/// Waits until the target has the row `id`, and checks that it then has each row from 1 to `id` once.
async fn assert_rows_up_to(m: &Migration, id: u32) -> Result<()> {
    m.target.wait_for_row(&format!("SELECT 1 FROM shop.t WHERE id = {id}")).await?;
    m.wait_synced().await?;
    let expected = Vec::from_iter((1..=id).map(|id| format!("'{id}'")));
    assert_eq!(m.target.rows("SELECT id FROM shop.t").await?, expected);
    Ok(())
}

/// Begins a new binlog file, and removes all earlier ones.
async fn purge_binlog(server: &Database) -> Result<()> {
    server.run(&["FLUSH LOCAL BINARY LOGS"]).await?;
    let newest = server.binlog_files().await?.pop().context("no binlog file")?;
    purge_before(server, &newest).await
}

/// Removes all binlog files but the `newest`.
async fn purge_before(server: &Database, newest: &str) -> Result<()> {
    // A server keeps the files that a replica reads, and those that its crash recovery still needs.
    wait_until(TIMEOUT, "the purge", async || {
        server.run(&[&format!("PURGE BINARY LOGS TO '{newest}'")]).await?;
        Ok(server.binlog_files().await?.len() == 1)
    })
    .await
}

/// Waits until the relay log has everything that `source` has logged.
async fn wait_for_relay_log(m: &Migration, source: &Database) -> Result<()> {
    let last_file = source.binlog_files().await?.pop().context("no binlog file")?;
    let size = std::fs::metadata(source.dir().join("data").join(&last_file))?.len();
    wait_until(TIMEOUT, "the relay log", async || {
        let status = m.cluster.dmctl(&["query-status", TASK]).await?.json()?;
        let relay = &status["sources"][0]["sourceStatus"]["relayStatus"];
        ensure!(relay["relayBinlog"] == format!("({last_file}, {size})"), "{relay}");
        Ok(true)
    })
    .await
}

/// Waits until the subtask reports an error with this code, and returns that error.
async fn wait_for_error(m: &Migration, code: u32) -> Result<Json> {
    wait_until_value(TIMEOUT, &format!("error {code}"), async || {
        let status = m.cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
        let error = &status["result"]["errors"][0];
        ensure!(status["stage"] == "Paused" && error["ErrCode"] == code, "{status}");
        Ok(Some(error.clone()))
    })
    .await
}
