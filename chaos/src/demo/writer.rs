//! The demo's application, which continuously inserts, updates and deletes rows on the server that accepts it.
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Result;
use dm_tests::{wait_until_value, within};
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use tokio::time::MissedTickBehavior;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

const WRITERS: i32 = 4;
/// Longer than the source's lock wait timeout of 50 s.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(120);

/// The key of a row in `audit.entry`, which identifies a transaction.
pub type EntryKey = (i32, u64);

/// Four concurrent writers, which stop when this value is dropped.
pub struct Writers {
    stop: CancellationToken,
    committed: Arc<AtomicU64>,
    tasks: Vec<AbortOnDropHandle<Result<Vec<EntryKey>>>>,
}

impl Writers {
    /// Starts the writers, which together commit at most `per_second` transactions per second.
    pub fn start(servers: &[Opts; 2], per_second: u32) -> Self {
        let stop = CancellationToken::new();
        let committed = Arc::new(AtomicU64::new(0));
        let pause = Duration::from_secs_f64(f64::from(WRITERS) / f64::from(per_second.max(1)));
        let mut tasks = Vec::new();
        for writer in 1..=WRITERS {
            let task =
                tokio::spawn(write(servers.clone(), writer, pause, Arc::clone(&committed), stop.clone()));
            tasks.push(AbortOnDropHandle::new(task));
        }
        Self { stop, committed, tasks }
    }

    /// Returns the number of transactions committed so far.
    pub fn committed(&self) -> u64 {
        self.committed.load(Ordering::Relaxed)
    }

    /// Stops the writers after their current transactions, and returns all acknowledged transactions.
    pub async fn stop(self) -> Result<Vec<EntryKey>> {
        self.stop.cancel();
        let mut acknowledged = Vec::new();
        for task in self.tasks {
            acknowledged.extend(within(2 * TRANSACTION_TIMEOUT, "stop a writer", task).await??);
        }
        Ok(acknowledged)
    }
}

/// Connects to the server on which the application's account is not locked.
async fn connect([source, target]: &[Opts; 2]) -> Result<Conn> {
    wait_until_value(TRANSACTION_TIMEOUT, "a server that accepts the application", || async {
        match Conn::new(source.clone()).await {
            Ok(conn) => Ok(Some(conn)),
            Err(_) => Ok(Some(Conn::new(target.clone()).await?)),
        }
    })
    .await
}

/// Returns true for the errors with which a cutover closes a server: a killed session, or `read_only`.
fn is_server_closed(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(mysql_async::Error::Server(error)) => matches!(error.code, 1290 | 1317 | 1927),
        other => other.is_some_and(mysql_async::Error::is_fatal),
    }
}

async fn write(
    servers: [Opts; 2],
    writer: i32,
    pause: Duration,
    committed: Arc<AtomicU64>,
    stop: CancellationToken,
) -> Result<Vec<EntryKey>> {
    let (mut conn, mut acknowledged) = (connect(&servers).await?, Vec::new());
    let mut rng = StdRng::seed_from_u64(writer.unsigned_abs().into());
    let mut ticks = tokio::time::interval(pause);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut serial: u64 = 0;
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        serial += 1;
        let transaction = commit_random_transaction(&mut conn, &mut rng, writer, serial);
        match within(TRANSACTION_TIMEOUT, "a writer's transaction", transaction).await {
            Ok(()) => {
                acknowledged.push((writer, serial));
                committed.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) if is_server_closed(&error) => conn = connect(&servers).await?,
            Err(error) => return Err(error),
        }
    }
    within(TRANSACTION_TIMEOUT, "close a writer's connection", conn.disconnect()).await?;
    Ok(acknowledged)
}

/// Commits a random change together with a numbered row in `audit.entry`.
async fn commit_random_transaction(
    conn: &mut Conn,
    rng: &mut StdRng,
    writer: i32,
    serial: u64,
) -> Result<()> {
    let customer = rng.random_range(1..=50_000);
    let statements: Vec<String> = match rng.random_range(0..6) {
        0 => {
            // Update the accounts in key order, so that two transfers cannot deadlock.
            let a = rng.random_range(1..=99);
            let b = rng.random_range(a + 1..=100);
            let amount = rng.random_range(-50..=50);
            vec![
                format!("UPDATE audit.account SET balance = balance - {amount} WHERE id = {a}"),
                format!("UPDATE audit.account SET balance = balance + {amount} WHERE id = {b}"),
            ]
        }
        1 => vec![format!(
            "UPDATE shop.customer SET credit = credit + 1, tags = {} WHERE id = {customer}",
            serial % 8
        )],
        2 => vec![format!(
            "INSERT INTO shop.purchase VALUES ({customer}, {}, 7, 0.1 * {serial}, 'open', 'écrit', NULL, NOW(6))",
            u64::from(writer.unsigned_abs()) * 1_000_000_000 + serial
        )],
        3 => vec![format!("DELETE FROM shop.purchase WHERE customer = {customer} LIMIT 1")],
        4 => {
            let who = ["'a'", "'A'", "'é'", "NULL"][rng.random_range(0..4)];
            vec![format!(
                "INSERT INTO shop.click VALUES ({who}, '/page/{}', 1 / 3), ({who}, '/home', 0.1)",
                serial % 50
            )]
        }
        _ => vec![format!(
            "DELETE FROM shop.click WHERE who = 'a' AND page = '/page/{}' ORDER BY weight LIMIT 1",
            serial % 50
        )],
    };
    // Retry after a deadlock or a lock wait timeout, as an application would.
    loop {
        match try_transaction(conn, &statements, writer, serial).await {
            Err(mysql_async::Error::Server(e)) if matches!(e.code, 1213 | 1205) => {
                conn.query_drop("ROLLBACK").await?
            }
            other => return other.map_err(Into::into),
        }
    }
}

async fn try_transaction(
    conn: &mut Conn,
    statements: &[String],
    writer: i32,
    serial: u64,
) -> Result<(), mysql_async::Error> {
    conn.query_drop("BEGIN").await?;
    for sql in statements {
        conn.query_drop(sql).await?;
    }
    conn.query_drop(format!(
        "INSERT INTO audit.entry VALUES ({writer}, {serial}, 'written while migrating', 1)"
    ))
    .await?;
    conn.query_drop("COMMIT").await
}
