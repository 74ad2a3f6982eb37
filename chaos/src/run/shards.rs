//! Shard tables on several sources that are merged into one table on the target.
use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, bail};
use dm_tests::{Diff, TableDiff, is_interruption, within};
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::source_failover::is_blocked_by_promotion;

/// The schema of the shards on each source.
pub(super) const SCHEMA: &str = "shards";
pub(super) const MERGED: &str = "merged.orders";
/// Shards of each source.
const SHARDS: u64 = 2;
const IDS_PER_SHARD: u64 = 1_000_000;
const STATEMENT_INTERVAL_MS: std::ops::Range<u64> = 5..40;
/// Longer than the servers' `lock_wait_timeout`.
const QUERY_TIMEOUT: Duration = Duration::from_secs(120);

/// The section of the task file that routes every source's shards to the merged table.
pub(super) const ROUTES: &str = "routes:\n  shards:\n    schema-pattern: \"shards\"\n    table-pattern: \"orders_*\"\n    \
                          target-schema: \"merged\"\n    target-table: \"orders\"\n";

/// Creates the shard tables on a source.
pub(super) async fn create(conn: &mut Conn) -> Result<()> {
    conn.query_drop(format!("CREATE DATABASE {SCHEMA}")).await?;
    for shard in 0..SHARDS {
        conn.query_drop(format!(
            "CREATE TABLE {SCHEMA}.orders_{shard} (id BIGINT UNSIGNED PRIMARY KEY, code VARCHAR(40) NOT NULL, amount \
             DECIMAL(12,2) NOT NULL, UNIQUE KEY (code)) CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci"
        ))
        .await?;
    }
    Ok(())
}

/// The writer of one source's shards, which stops when it is dropped.
pub(crate) struct ShardWriter {
    stop: CancellationToken,
    task: AbortOnDropHandle<Result<()>>,
}

impl ShardWriter {
    /// Starts the writer. `number` must be unique per source, so that ids and codes do not overlap.
    pub(crate) fn start(source: Opts, number: u64) -> Self {
        let stop = CancellationToken::new();
        let task = write(source, number, StdRng::seed_from_u64(number), stop.clone());
        Self { stop, task: AbortOnDropHandle::new(tokio::spawn(task)) }
    }

    pub(crate) async fn stop(self) -> Result<()> {
        self.stop.cancel();
        within(2 * QUERY_TIMEOUT, "stop the shard writer", self.task)
            .await?
            .context("the shard writer failed")
    }
}

async fn write(source: Opts, number: u64, mut random: StdRng, stop: CancellationToken) -> Result<()> {
    let mut conn: Option<Conn> = None;
    let mut serial = 0u64;
    loop {
        let rest = Duration::from_millis(random.random_range(STATEMENT_INTERVAL_MS));
        if stop.run_until_cancelled(tokio::time::sleep(rest)).await.is_none() {
            break;
        }

        let mut used = match conn.take() {
            Some(conn) => conn,
            None => match within(QUERY_TIMEOUT, "connect to the source", Conn::new(source.clone())).await {
                Ok(conn) => conn,
                // A fault may have stopped the source.
                Err(_) => continue,
            },
        };

        serial += 1;
        let shard = random.random_range(0..SHARDS);
        let table = format!("{SCHEMA}.orders_{shard}");
        let id = (number * SHARDS + shard) * IDS_PER_SHARD + serial;
        let sql = match random.random_range(0..8) {
            0 => format!("DELETE FROM {table} ORDER BY id LIMIT 1"),
            1 | 2 => format!(
                "UPDATE {table} SET amount = amount + 1.5, code = CONCAT('n-', id, '-{serial}') ORDER BY id LIMIT 5"
            ),
            _ => format!("INSERT INTO {table} VALUES ({id}, 'o-{id}', {serial}.25)"),
        };

        let written = tokio::time::timeout(QUERY_TIMEOUT, used.query_drop(sql));
        match written.await.context("a statement timed out on the source")? {
            Ok(()) => conn = Some(used),
            Err(mysql_async::Error::Server(error))
                if !is_interruption(&error) && !is_blocked_by_promotion(&error) =>
            {
                bail!("the source rejected a statement: {error}")
            }
            Err(_) => {}
        }
    }

    if let Some(conn) = conn {
        within(QUERY_TIMEOUT, "close a connection", conn.disconnect()).await?;
    }
    Ok(())
}

type Orders = BTreeMap<u64, (String, String)>;

async fn read_orders(server: Opts, tables: &[String]) -> Result<Orders> {
    let mut conn = within(QUERY_TIMEOUT, "connect", Conn::new(server)).await?;
    let mut all = Orders::new();
    for table in tables {
        let rows = conn.query(format!("SELECT id, code, CAST(amount AS CHAR) FROM {table}"));
        let rows: Vec<(u64, String, String)> = within(QUERY_TIMEOUT, "read the orders", rows).await?;
        for (id, code, amount) in rows {
            if all.insert(id, (code, amount)).is_some() {
                bail!("duplicate order {id} in {table}");
            }
        }
    }
    within(QUERY_TIMEOUT, "close a connection", conn.disconnect()).await?;
    Ok(all)
}

/// Returns the rows of all shards, and the rows of the merged table.
async fn read_shards_and_merged(sources: Vec<Opts>, target: Opts) -> Result<(Orders, Orders)> {
    let tables: Vec<String> = (0..SHARDS).map(|shard| format!("{SCHEMA}.orders_{shard}")).collect();
    let mut wanted = Orders::new();
    for source in sources {
        wanted.append(&mut read_orders(source, &tables).await?);
    }
    Ok((wanted, read_orders(target, &[MERGED.to_owned()]).await?))
}

/// Counts the rows that differ between all shards and the merged table. The writers must be stopped.
pub(super) async fn compare(sources: Vec<Opts>, target: Opts) -> Result<Diff> {
    let (wanted, found) = read_shards_and_merged(sources, target).await?;
    let source_rows = wanted.len() as u64;
    let target_rows = found.len() as u64;

    let mut diff = Diff { tables_compared: 1, rows_compared: source_rows, ..Diff::default() };
    if wanted != found {
        let equal = wanted.iter().filter(|(id, order)| found.get(id) == Some(order)).count() as u64;
        diff.tables.push(TableDiff {
            name: MERGED.to_owned(),
            rows: (source_rows, target_rows),
            columns: None,
            only_in_source: source_rows - equal,
            only_in_target: target_rows - equal,
            sample_rows: Vec::new(),
        });
    }
    Ok(diff)
}

/// Returns the rows that differ between all shards and the merged table. The writers must be stopped.
pub(super) async fn differences(sources: Vec<Opts>, target: Opts) -> Result<Vec<String>> {
    let (wanted, found) = read_shards_and_merged(sources, target).await?;
    let ids: std::collections::BTreeSet<u64> = wanted.keys().chain(found.keys()).copied().collect();
    let wrong = ids.into_iter().filter(|id| wanted.get(id) != found.get(id));
    Ok(wrong
        .map(|id| {
            format!("order {id}: {:?} on its source, {:?} on the target", wanted.get(&id), found.get(&id))
        })
        .collect())
}
