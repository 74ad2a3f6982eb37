//! The demo's application, which continuously inserts, updates and deletes rows on the server that accepts it.
use std::time::Duration;

use anyhow::Result;
use dm_tests::{WriteId, Writer, Writers, wait_until_value};
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

const WRITERS: u32 = 4;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);

/// Starts the writers, which together commit at most `per_second` transactions per second.
pub(super) async fn start_writers(servers: &[Opts; 2], per_second: u32) -> Result<Writers> {
    let mut writers = Vec::new();
    for number in 1..=WRITERS {
        let rng = StdRng::seed_from_u64(number.into());
        writers.push(ShopWriter { servers: servers.clone(), conn: connect(servers).await?, rng });
    }
    Ok(Writers::start(Duration::from_secs(WRITERS.into()) / per_second, writers))
}

/// Connects to the server on which the application's account is not locked.
async fn connect([source, target]: &[Opts; 2]) -> Result<Conn> {
    wait_until_value(CONNECT_TIMEOUT, "a server that accepts the application", || async {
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

struct ShopWriter {
    servers: [Opts; 2],
    conn: Conn,
    rng: StdRng,
}

impl Writer for ShopWriter {
    async fn write(&mut self, id: WriteId) -> Result<bool> {
        match commit_random_transaction(&mut self.conn, &mut self.rng, id.writer, id.serial).await {
            Ok(()) => Ok(true),
            Err(error) if is_server_closed(&error) => {
                self.conn = connect(&self.servers).await?;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

/// Commits a random change together with a numbered row in `audit.entry`.
async fn commit_random_transaction(
    conn: &mut Conn,
    rng: &mut StdRng,
    writer: u64,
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
            writer * 1_000_000_000 + serial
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
    writer: u64,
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
