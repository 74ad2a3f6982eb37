//! A writer that mixes DDL statements with row changes.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, bail};
use dm_tests::{is_interruption, within};
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::source_failover::is_blocked_by_promotion;

const TABLES: u32 = 3;
const STATEMENT_INTERVAL_MS: std::ops::Range<u64> = 5..60;
/// On average, one in this many statements is a DDL.
const STATEMENTS_PER_DDL: u32 = 20;
/// Longer than the servers' `lock_wait_timeout`.
const QUERY_TIMEOUT: Duration = Duration::from_secs(120);

/// The handle of the DDL writer, which stops when it is dropped.
pub(crate) struct DdlWriter {
    stop: CancellationToken,
    task: AbortOnDropHandle<Result<u64>>,
}

impl DdlWriter {
    /// Starts creating, altering, truncating, dropping and writing to tables in `schema`. The writer waits
    /// while `paused` is set.
    pub(crate) fn start(source: Opts, schema: &str, seed: u64, paused: Arc<AtomicBool>) -> Self {
        let stop = CancellationToken::new();
        let task =
            run_ddl_writer(source, schema.to_owned(), StdRng::seed_from_u64(seed), paused, stop.clone());
        Self { stop, task: AbortOnDropHandle::new(tokio::spawn(task)) }
    }

    /// Stops the writer and returns the number of DDL statements that the source acknowledged.
    pub(crate) async fn stop(self) -> Result<u64> {
        self.stop.cancel();
        within(2 * QUERY_TIMEOUT, "stop the DDL writer", self.task).await?.context("the DDL writer failed")
    }
}

async fn run_ddl_writer(
    source: Opts,
    schema: String,
    mut random: StdRng,
    paused: Arc<AtomicBool>,
    stop: CancellationToken,
) -> Result<u64> {
    let mut conn: Option<Conn> = None;
    let mut ddls = 0;
    let mut serial = 0u64;
    loop {
        let delay = Duration::from_millis(random.random_range(STATEMENT_INTERVAL_MS));
        if stop.run_until_cancelled(tokio::time::sleep(delay)).await.is_none() {
            break;
        }
        if paused.load(Ordering::Relaxed) {
            continue;
        }

        serial += 1;
        // A fault may interrupt a statement and leave its outcome unknown, so every step reads the current
        // table definition.
        let mut used = match conn.take() {
            Some(conn) => conn,
            None => match within(QUERY_TIMEOUT, "connect to the source", Conn::new(source.clone())).await {
                Ok(conn) => conn,
                Err(_) => continue,
            },
        };

        let step = run_random_statement(&mut used, &schema, &mut random, serial);
        match tokio::time::timeout(QUERY_TIMEOUT, step)
            .await
            .context("a statement timed out on the source")?
        {
            Ok(was_ddl) => {
                ddls += u64::from(was_ddl);
                conn = Some(used);
            }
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
    Ok(ddls)
}

/// Runs one random statement, and returns true if it was a DDL.
async fn run_random_statement(
    conn: &mut Conn,
    schema: &str,
    random: &mut StdRng,
    serial: u64,
) -> mysql_async::Result<bool> {
    let name = format!("changing_{}", random.random_range(0..TABLES));
    let table = format!("{schema}.{name}");
    let columns: Vec<String> = conn
        .exec(
            "SELECT column_name FROM information_schema.columns WHERE table_schema = ? AND table_name = ? \
             ORDER BY ordinal_position",
            (schema, &name),
        )
        .await?;

    // Added numeric columns are named `c_...`, and text columns `t_...`.
    let added: Vec<&String> = columns.iter().filter(|c| c.starts_with("c_")).collect();
    let sql = if columns.is_empty() {
        format!("CREATE TABLE {table} (id BIGINT UNSIGNED PRIMARY KEY, note VARCHAR(64), KEY by_note (note))")
    } else if random.random_range(0..STATEMENTS_PER_DDL) > 0 {
        let row = match random.random_range(0..6) {
            0 => format!("DELETE FROM {table} ORDER BY id LIMIT 2"),
            1 => format!("UPDATE {table} SET note = CONCAT(LEFT(note, 20), '+') ORDER BY id DESC LIMIT 3"),
            _ => format!("INSERT INTO {table} (id, note) VALUES ({serial}, 'row {serial}')"),
        };
        conn.query_drop(row).await?;
        return Ok(false);
    } else {
        match (random.random_range(0..10), added.choose(random)) {
            (0, _) => format!("DROP TABLE {table}"),
            (1, _) => format!("TRUNCATE TABLE {table}"),
            (2, Some(column)) => format!("ALTER TABLE {table} DROP COLUMN {column}"),
            (3, Some(column)) => format!("ALTER TABLE {table} MODIFY {column} BIGINT NOT NULL DEFAULT 7"),
            (4, Some(column)) => {
                format!("ALTER TABLE {table} CHANGE {column} c_{serial} INT NOT NULL DEFAULT 7")
            }
            (5, _) => format!("ALTER TABLE {table} DROP KEY by_note, ADD KEY by_note (note, id)"),
            (6, _) if columns.len() < 10 => {
                format!("ALTER TABLE {table} ADD COLUMN t_{serial} VARCHAR(20) DEFAULT 'x' FIRST")
            }
            _ if columns.len() < 10 => {
                format!("ALTER TABLE {table} ADD COLUMN c_{serial} INT NOT NULL DEFAULT {serial}")
            }
            _ => format!("TRUNCATE TABLE {table}"),
        }
    };
    conn.query_drop(sql).await?;
    Ok(true)
}
