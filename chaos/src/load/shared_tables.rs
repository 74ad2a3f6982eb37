//! Reloads one table among others in which a filter keeps rows, and a second client owns rows, a column and an index.
use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{Database, TaskFile, wait_until};
use mysql_async::prelude::Queryable;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use crate::deployment::{Deployment, SOURCE};

const TIMEOUT: Duration = Duration::from_secs(200);
const ORDERS: u32 = 12;
const TABLES: &str = "CREATE TABLE orders (k INT PRIMARY KEY, v INT); \
    CREATE TABLE log (k INT PRIMARY KEY, v INT); \
    CREATE TABLE notes (k INT PRIMARY KEY, v INT); \
    CREATE TABLE users (k INT PRIMARY KEY, v INT UNIQUE, FOREIGN KEY (k) REFERENCES orders (k)); \
    CREATE TABLE visits (k INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES users (v) ON UPDATE CASCADE)";
const ROWS: &str = "INSERT INTO log VALUES (-1, 1); INSERT INTO notes VALUES (1, 11); \
    INSERT INTO users VALUES (12, 1); INSERT INTO visits VALUES (1, 1)";
/// The second client's statements. Its rows, like the one that the filter keeps, have negative values.
const OWNED: &str = "INSERT INTO notes VALUES (-1, 1); INSERT INTO users VALUES (1, -1); INSERT INTO visits VALUES (-1, -1); \
    ALTER TABLE visits ADD own INT, ADD KEY own (own); UPDATE visits SET own = 7";
/// Each of these has a row for as long as nothing is lost.
const KEPT: [&str; 5] = [
    "log WHERE k = -1",
    "notes WHERE k = -1",
    "users WHERE v = -1",
    "visits WHERE k = -1",
    "visits FORCE INDEX (own) WHERE k = 1 AND own = 7",
];
/// A reload meets a random selection of these, in a random order.
const CHANGES: [&str; 7] = [
    "ALTER TABLE log ADD FOREIGN KEY (v) REFERENCES orders (k) ON DELETE CASCADE",
    "ALTER TABLE notes ADD FOREIGN KEY (v) REFERENCES orders (k) ON DELETE SET NULL",
    "UPDATE users SET v = v + 1",
    "DELETE FROM orders WHERE k = 11",
    "DELETE FROM orders WHERE k = 10",
    "UPDATE orders SET v = v + 1",
    "ALTER TABLE orders ADD note INT",
];

pub(super) async fn create(source: &Database, schema: &str) -> Result<()> {
    let orders = Vec::from_iter((1..=ORDERS).map(|k| format!("({k}, 0)"))).join(",");
    let create = format!("CREATE DATABASE {schema}; USE {schema}");
    source.run(&[&create, TABLES, &format!("INSERT INTO orders VALUES {orders}"), ROWS]).await
}

pub(super) fn add_filter(task: &mut TaskFile, schema: &str) {
    task.instance.push("filter-rules: [log]".to_owned());
    task.extra.push(format!(
        "filters: {{log: {{schema-pattern: {schema}, table-pattern: log, events: [truncate table], action: Ignore}}}}"
    ));
}

/// Reloads `orders` while the source changes. Fails if another table loses anything, or differs without being named.
pub(super) async fn reload_and_check(
    deployment: &mut Deployment,
    task: &str,
    schema: &str,
    seed: u64,
) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let in_schema = format!("USE {schema}");
    deployment.source.run(&[&in_schema, "TRUNCATE log", "INSERT INTO log VALUES (1, 10)"]).await?;
    wait_for_unit(deployment, task, "Sync").await?;
    wait_for_stream(deployment, schema, "before").await?;
    deployment.target.run(&[&in_schema, OWNED]).await?;

    let cluster = &deployment.cluster;
    cluster.dmctl(&["limit-load", task, "--rows", "2"]).await?.success()?;
    cluster.dmctl(&["reload", task, "--tables", &format!("{schema}.orders"), "--yes"]).await?.success()?;
    wait_for_unit(deployment, task, "Load").await?;

    let mut changes = CHANGES;
    changes.shuffle(&mut random);
    for sql in &changes[..random.random_range(3..=CHANGES.len())] {
        // A new key does not check the rows, whose parent may have been deleted.
        let checks = format!("SET foreign_key_checks = {}", u8::from(!sql.starts_with("ALTER")));
        deployment.source.run(&[&in_schema, &checks, sql]).await?;
        if random.random_ratio(1, 8) {
            deployment.cluster.kill9("w1")?;
            deployment.cluster.restart("w1")?;
        }
    }

    wait_for_stream(deployment, schema, "during").await?;
    deployment.cluster.dmctl(&["limit-load", task]).await?.success()?;
    let status = wait_for_unit(deployment, task, "Sync").await?;

    let mut target = deployment.target.conn().await?;
    for rows in KEPT {
        let found: Option<u8> = target.query_first(format!("SELECT 1 FROM {schema}.{rows}")).await?;
        ensure!(found.is_some(), "the target has lost {schema}.{rows} after {changes:?}");
    }

    let mut source = deployment.source.conn().await?;
    for table in ["orders", "log", "notes", "users", "visits"] {
        let rows = format!("SELECT k, v FROM {schema}.{table} WHERE k > 0 AND COALESCE(v, 0) >= 0");
        let expected = BTreeSet::from_iter(source.query::<(i32, Option<i32>), _>(&rows).await?);
        let found = BTreeSet::from_iter(target.query(&rows).await?);

        let has_warning = ["may have missed cascades", "another client may have inserted"]
            .iter()
            .any(|reason| status.contains(reason));
        let is_named = table != "orders" && has_warning && status.contains(&format!("{schema}.{table}"));
        ensure!(
            found == expected || is_named,
            "{schema}.{table} has {found:?} for {expected:?} after {changes:?}"
        );
    }
    Ok(())
}

/// Waits until the task has applied everything so far.
async fn wait_for_stream(deployment: &Deployment, schema: &str, marker: &str) -> Result<()> {
    let create = format!("CREATE TABLE {schema}.`{marker}` (k INT PRIMARY KEY)");
    // A statement on a database waits for all earlier changes.
    deployment.source.run(&[&format!("ALTER DATABASE {schema} COLLATE utf8mb4_bin"), &create]).await?;
    deployment.target.wait_for_row(&format!("SHOW TABLES FROM {schema} LIKE '{marker}'")).await
}

/// Returns the status once the task runs in `unit`. The sync unit must also have finished healing.
async fn wait_for_unit(deployment: &Deployment, task: &str, unit: &str) -> Result<String> {
    let read_status = async || deployment.cluster.subtask(task, SOURCE).await?.context("no subtask");
    wait_until(TIMEOUT, unit, async || {
        let status = read_status().await?;
        ensure!(status["stage"] != "Paused", "the task has stopped: {status}");
        let is_settled = unit == "Load" || status["verification"]["healing"] == "0";
        Ok(status["unit"] == unit && status["stage"] == "Running" && is_settled)
    })
    .await?;
    Ok(read_status().await?.to_string())
}
