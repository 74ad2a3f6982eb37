//! Faults that need more than SQL and `dmctl`: crashes, restores and failovers. `cases` has the others.

mod background;
mod conditions;
mod live_side;
mod priorities;
mod stream;
mod tablespaces;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{BACKGROUND_REST, FixtureOptions, Migration, wait_until_value};
use serde_json::Value as Json;

const TIMEOUT: Duration = Duration::from_secs(120);
const TASK: &str = "shop";
const SOURCE: &str = "s1";

/// Starts the servers, with the table `shop.t` and its row 1 on the source. The task is not started.
async fn prepare(options: FixtureOptions) -> Result<Migration> {
    let migration = Migration::prepare(options, TASK, &[SOURCE, "s2"], &["shop"]).await?;
    let table = "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)";
    migration.source.run(&["CREATE DATABASE shop", table, "INSERT INTO shop.t VALUES (1, 1)"]).await?;
    Ok(migration)
}

/// Sets every rest of the background verification. An empty text keeps the real times.
fn with_rest(mut options: FixtureOptions, milliseconds: &str) -> FixtureOptions {
    options.cluster.env.push((BACKGROUND_REST.to_owned(), milliseconds.to_owned()));
    options
}

/// Lets the tests stop the workers at hold points.
fn with_holds(mut options: FixtureOptions) -> FixtureOptions {
    options.cluster.holds = true;
    options
}

async fn wait_for_status(migration: &Migration, is_expected: impl Fn(&Json) -> bool) -> Result<Json> {
    wait_until_value(TIMEOUT, "the expected status", async || {
        let status = migration.cluster.subtask(TASK, SOURCE).await?.context("no subtask")?;
        ensure!(is_expected(&status), "{status}");
        Ok(Some(status))
    })
    .await
}

async fn wait_for_text(migration: &Migration, text: &str) -> Result<Json> {
    wait_for_status(migration, |status| status.to_string().contains(text)).await
}

/// Waits until `count` tables are in a state, such as "verified".
async fn wait_for_tables(migration: &Migration, state: &str, count: u32) -> Result<Json> {
    let count = count.to_string();
    wait_for_status(migration, |status| status["verification"][state] == count.as_str()).await
}

/// Starts the task, and has a diff verify its only table.
async fn start_verified(migration: &Migration) -> Result<()> {
    migration.start_task().await?;
    verify(migration).await
}

async fn verify(migration: &Migration) -> Result<()> {
    let diff = migration.cluster.dmctl(&["diff", TASK]).await?;
    ensure!(diff.code == 0, "{diff:?}");
    wait_for_tables(migration, "verified", 1).await.map(drop)
}
