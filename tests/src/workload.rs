//! A continuous write workload for a source, and a check of its invariants.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Opts};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, timeout, timeout_at};

/// The number of accounts. Transfers between them never change the sum of the balances.
const ACCOUNTS: u32 = 1000;
const INITIAL_BALANCE: u64 = 1000;

/// Limits each transaction and connection attempt. It exceeds the server's lock wait timeout of 50 s.
const QUERY_TIMEOUT: Duration = Duration::from_secs(120);

/// The shape and rate of a workload.
#[derive(Debug, Clone)]
pub struct WorkloadOptions {
    /// The schema, which is created if necessary with the tables `accounts`, `ledger`, `items` and `heap`
    /// (which has no unique key).
    pub schema: String,
    /// Transactions per second over all connections.
    pub tps: u32,
    /// The number of writers, each with its own connection.
    pub connections: u32,
    /// Seed of the writers' choices.
    pub seed: u64,
    /// One in this many transactions changes `heap`. That table has no unique key, so a parallel applier must
    /// keep these transactions in order.
    pub heap_one_in: u64,
    /// Creates `ledger` without a unique key and does not write `items`, so that no duplicate-key error can
    /// stop a transaction from being applied twice.
    pub keyless: bool,
}

impl Default for WorkloadOptions {
    fn default() -> Self {
        Self { schema: "work".to_owned(), tps: 100, connections: 4, seed: 1, heap_one_in: 1, keyless: false }
    }
}

/// The totals of a finished workload.
#[derive(Debug, Clone, Default)]
pub struct WorkloadCounts {
    /// Transactions whose commit the source acknowledged.
    pub transactions: u64,
    /// Transactions that were retried after a deadlock, a lost connection or another error.
    pub retries: u64,
    /// Each writer's last committed serial. `ledger` contains every serial from 1 up to that value.
    pub ledger: Vec<u64>,
}

/// Returns whether an error means that a shutdown, a kill or a lost connection interrupted the statement. The
/// outcome is then unknown, and the caller may retry.
pub fn is_interruption(error: &mysql_async::ServerError) -> bool {
    // The MySQL and MariaDB codes for a shutdown, a killed connection or statement, and an interrupted commit
    // or rollback.
    matches!(error.code, 1053 | 1077..=1080 | 1152 | 1158..=1161 | 1180 | 1181 | 1184 | 1317 | 1927 | 3168 | 3169 | 4031)
}

/// Running writers.
#[derive(Debug)]
pub struct Workload {
    stop: watch::Sender<bool>,
    held: Arc<AtomicBool>,
    /// The number of committed transactions at which the writers slow down.
    slow_from: Arc<AtomicU64>,
    committed: watch::Receiver<u64>,
    writers: JoinSet<Result<(u32, WorkloadCounts)>>,
}

impl Workload {
    /// Creates the tables if necessary and starts the writers.
    pub async fn start(source: Opts, options: WorkloadOptions) -> Result<Self> {
        let prepared = timeout(QUERY_TIMEOUT, create_tables(&source, &options)).await;
        prepared
            .context("timed out creating the workload's tables")?
            .context("cannot create the workload's tables")?;
        let (stop, stopped) = watch::channel(false);
        let (count, committed) = watch::channel(0);
        let held = Arc::new(AtomicBool::new(false));
        let slow_from = Arc::new(AtomicU64::new(u64::MAX));
        let mut writers = JoinSet::new();
        for writer in 0..options.connections {
            let (source, options) = (source.clone(), options.clone());
            let (stopped, held, count) = (stopped.clone(), held.clone(), count.clone());
            let slow_from = slow_from.clone();
            writers.spawn(async move {
                let counts = run_writer(source, &options, writer, stopped, &held, &slow_from, count).await;
                counts.map(|c| (writer, c)).with_context(|| format!("writer {writer}"))
            });
        }
        Ok(Self { stop, held, slow_from, committed, writers })
    }

    /// Returns a flag that makes the writers skip their transactions while it is set.
    pub fn pause_flag(&self) -> Arc<AtomicBool> {
        self.held.clone()
    }

    /// Writes this many more transactions at the full rate, and then a tenth of that rate until the next call. At a fixed
    /// rate, a test that waits on a busy machine builds a backlog that makes it wait longer still.
    pub fn slow_down_after(&self, transactions: u64) {
        self.slow_from.store(self.committed().saturating_add(transactions), Ordering::Relaxed);
    }

    /// Returns the number of transactions committed so far.
    pub fn committed(&self) -> u64 {
        *self.committed.borrow()
    }

    /// Stops the writers after their current transactions, and returns the totals.
    pub async fn stop(mut self) -> Result<WorkloadCounts> {
        self.stop.send_replace(true);
        let mut total = WorkloadCounts { ledger: vec![0; self.writers.len()], ..WorkloadCounts::default() };
        let deadline = Instant::now() + 2 * QUERY_TIMEOUT;
        loop {
            let next = timeout_at(deadline, self.writers.join_next())
                .await
                .context("timed out waiting for a writer to stop")?;
            let Some(ended) = next else { break };
            let (writer, counts) = ended??;
            total.transactions += counts.transactions;
            total.retries += counts.retries;
            total.ledger[writer as usize] = counts.ledger[0];
        }
        Ok(total)
    }
}

/// Checks the workload's invariants on a source or target, and returns the violations. The sum of the
/// balances must be unchanged, and each writer's serials must have no gap or duplicate.
pub async fn check_workload(opts: Opts, schema: &str) -> Result<Vec<String>> {
    timeout(QUERY_TIMEOUT, find_violations(opts, schema))
        .await
        .context("timed out checking the workload's invariants")?
}

async fn find_violations(opts: Opts, schema: &str) -> Result<Vec<String>> {
    let mut conn = Conn::new(opts).await?;
    let mut violations = Vec::new();
    let sum: Option<u64> =
        conn.query_first(format!("SELECT CAST(SUM(balance) AS UNSIGNED) FROM {schema}.accounts")).await?;
    let expected = u64::from(ACCOUNTS) * INITIAL_BALANCE;
    if sum != Some(expected) {
        violations.push(format!("the balances sum up to {sum:?}, not to {expected}"));
    }
    let writers: Vec<(u32, u64, u64, u64)> = conn
        .query(format!(
            "SELECT writer, COUNT(*), MIN(serial), MAX(serial) FROM {schema}.ledger GROUP BY writer"
        ))
        .await?;
    for (writer, count, min, max) in writers {
        if min != 1 || count != max {
            violations.push(format!("writer {writer}: {count} serials from {min} to {max}"));
        }
    }
    conn.disconnect().await?;
    Ok(violations)
}

async fn create_tables(source: &Opts, options: &WorkloadOptions) -> Result<()> {
    let schema = &options.schema;
    let mut conn = Conn::new(source.clone()).await?;
    conn.query_drop(format!("CREATE DATABASE IF NOT EXISTS {schema}")).await?;
    for table in [
        "accounts (id INT UNSIGNED PRIMARY KEY, balance BIGINT NOT NULL)",
        if options.keyless {
            "ledger (writer INT UNSIGNED, serial BIGINT UNSIGNED, note VARCHAR(64), KEY (writer, serial))"
        } else {
            "ledger (writer INT UNSIGNED, serial BIGINT UNSIGNED, note VARCHAR(64), PRIMARY KEY (writer, serial))"
        },
        "items (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, code BIGINT UNSIGNED NOT NULL, name VARCHAR(64), \
         price DECIMAL(12,3), ratio DOUBLE, small FLOAT, made DATETIME(3), seen TIMESTAMP(6) NULL, raw VARBINARY(40), \
         long_text TEXT, UNIQUE KEY (code))",
        "heap (a INT, b VARCHAR(32), c DATETIME(6) NULL, KEY (a))",
    ] {
        conn.query_drop(format!("CREATE TABLE IF NOT EXISTS {schema}.{table} CHARSET=utf8mb4")).await?;
    }
    let accounts: Vec<String> = (0..ACCOUNTS).map(|id| format!("({id},{INITIAL_BALANCE})")).collect();
    conn.query_drop(format!("INSERT IGNORE INTO {schema}.accounts VALUES {}", accounts.join(","))).await?;
    conn.disconnect().await?;
    Ok(())
}

/// Runs one writer until `stopped` is set, reconnecting after transient errors. Returns that writer's totals.
async fn run_writer(
    source: Opts,
    options: &WorkloadOptions,
    writer: u32,
    mut stopped: watch::Receiver<bool>,
    held: &AtomicBool,
    slow_from: &AtomicU64,
    count: watch::Sender<u64>,
) -> Result<WorkloadCounts> {
    let mut random = StdRng::seed_from_u64(options.seed ^ (u64::from(writer) << 32));
    let mut counts = WorkloadCounts::default();
    let period = Duration::from_secs_f64(f64::from(options.connections) / f64::from(options.tps.max(1)));
    let mut clock = tokio::time::interval(period);
    clock.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut connected: Option<(Conn, u64)> = None;
    for tick in 0_u64.. {
        tokio::select! {
            biased;
            _ = stopped.wait_for(|s| *s) => break,
            _ = clock.tick() => {}
        }
        let slow = *count.borrow() >= slow_from.load(Ordering::Relaxed);
        if held.load(Ordering::Relaxed) || (slow && !tick.is_multiple_of(10)) {
            continue;
        }
        let (mut conn, serial) = match connected.take() {
            Some(pair) => pair,
            None => match connect(&source, &options.schema, writer).await {
                Ok(pair) => pair,
                // The test may have stopped the source deliberately, so retry at the next tick.
                Err(_) => {
                    counts.retries += 1;
                    continue;
                }
            },
        };
        let written = conn.query_drop(random_transaction(&mut random, options, writer, serial + 1));
        let Ok(written) = timeout(QUERY_TIMEOUT, written).await else {
            bail!("a workload transaction timed out on the source after {QUERY_TIMEOUT:?}");
        };
        match written {
            Ok(()) => {
                counts.transactions += 1;
                count.send_modify(|n| *n += 1);
                connected = Some((conn, serial + 1));
            }
            // After a transient error, the next connection reads the ledger to learn whether the transaction
            // committed.
            Err(mysql_async::Error::Server(e))
                if !is_interruption(&e) && !matches!(e.code, 1205 | 1213 | 1290) =>
            {
                return Err(mysql_async::Error::Server(e).into());
            }
            Err(_) => {
                counts.retries += 1;
                drop(conn);
            }
        }
    }
    let serial = match connected {
        Some((conn, serial)) => {
            conn.disconnect().await?;
            serial
        }
        None => {
            connect(&source, &options.schema, writer).await.context("cannot read the writer's last serial")?.1
        }
    };
    counts.ledger = vec![serial];
    Ok(counts)
}

/// Connects to the source with a timeout, and returns the connection and the writer's last committed serial.
async fn connect(source: &Opts, schema: &str, writer: u32) -> Result<(Conn, u64)> {
    let connecting = connect_and_read_serial(source, schema, writer);
    timeout(QUERY_TIMEOUT, connecting).await.context("timed out connecting to the source")?
}

async fn connect_and_read_serial(source: &Opts, schema: &str, writer: u32) -> Result<(Conn, u64)> {
    let mut conn = Conn::new(source.clone()).await?;
    conn.query_drop("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
    // FOR UPDATE waits for any transaction that is still running on this writer's previous connection.
    let sql =
        format!("SELECT COALESCE(MAX(serial), 0) FROM {schema}.ledger WHERE writer = {writer} FOR UPDATE");
    let serial: Option<u64> = conn.query_first(sql).await?;
    Ok((conn, serial.unwrap_or_default()))
}

/// Generates a random transaction as one multi-statement request.
fn random_transaction(random: &mut StdRng, options: &WorkloadOptions, writer: u32, serial: u64) -> String {
    let s = &options.schema;
    let mut sql = format!("BEGIN; INSERT INTO {s}.ledger VALUES ({writer}, {serial}, 'n{serial}');");
    let (a, b) = (random.random_range(0..ACCOUNTS), random.random_range(0..ACCOUNTS));
    if a != b {
        // Lock the accounts in ascending order, so that transfers cannot deadlock.
        let (low, high, amount) = (a.min(b), a.max(b), random.random_range(-9..10));
        sql += &format!(
            "UPDATE {s}.accounts SET balance=balance-({amount}) WHERE id={low};\
             UPDATE {s}.accounts SET balance=balance+({amount}) WHERE id={high};"
        );
    }
    if options.keyless {
        return sql + "COMMIT";
    }
    // Each writer has its own codes and key values, so that writers conflict only on `accounts`.
    let code = |n: u32| u64::from(writer) * 1_000_000 + u64::from(n);
    let n = random.random_range(0..5000);
    let name = ["a", "A", "é", "e", "ä ", "😀", "x'y\\\\z"][random.random_range(0..7)];
    sql += &match random.random_range(0..10) {
        0..6 => format!(
            "INSERT INTO {s}.items (code, name, price, ratio, small, made, seen, raw, long_text) VALUES \
             ({}, '{}', {}.125, {}/7, {}/3, NOW(3), NOW(6), UNHEX('00FF27{:04X}'), REPEAT('{}', {})) \
             ON DUPLICATE KEY UPDATE price=price+1, name=VALUES(name), ratio=ratio*1.1;",
            code(n),
            name.replace('\'', "''"),
            n % 1000,
            n,
            n,
            n,
            char::from(b'a' + u8::try_from(n % 26).unwrap_or(0)),
            n % 300
        ),
        6..8 => format!("UPDATE {s}.items SET small=small+1, seen=NULL WHERE code={};", code(n)),
        8 => format!("UPDATE IGNORE {s}.items SET code={} WHERE code={};", code(n + 5000), code(n)),
        _ => format!("DELETE FROM {s}.items WHERE code={};", code(n)),
    };
    if !serial.is_multiple_of(options.heap_one_in.max(1)) {
        return sql + "COMMIT";
    }
    let key = writer * 100 + random.random_range(0..20);
    sql += &match random.random_range(0..4) {
        0 | 1 => format!("INSERT INTO {s}.heap VALUES ({key}, 'h', NULL), ({key}, 'H', NULL);"),
        2 => format!("UPDATE {s}.heap SET b='é' WHERE a={key} LIMIT 1;"),
        _ => format!("DELETE FROM {s}.heap WHERE a={key} LIMIT 2;"),
    };
    sql + "COMMIT"
}
