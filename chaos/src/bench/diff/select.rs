//! The baseline of the diff benchmark: reading every row, without hashing or comparing anything.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use mysql_async::{Conn, Opts, prelude::Queryable};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::bench::load::shape::Table;

/// The number of connections to each server, for the baseline and for the diff.
pub(super) const CONNECTIONS: u32 = 4;

/// Times `SELECT *` of all tables on both servers concurrently, including the time to connect. The tables must be
/// of one size and their number a multiple of [`CONNECTIONS`], so that all connections stay busy.
pub(super) async fn time_select_all(servers: [Opts; 2], tables: &[Table]) -> Result<Duration> {
    let began = Instant::now();
    let mut readers = JoinSet::new();
    for server in servers {
        let queue =
            Arc::new(Mutex::new(tables.iter().map(|table| (table.qualified_name(), table.rows)).collect()));
        for _ in 0..CONNECTIONS {
            // Each reader is a task, so that one thread does not limit the baseline.
            readers.spawn(read_tables(server.clone(), Arc::clone(&queue)));
        }
    }
    while let Some(outcome) = readers.join_next().await {
        outcome??;
    }
    Ok(began.elapsed())
}

/// Streams tables from a queue of names and row counts until it is empty.
async fn read_tables(server: Opts, queue: Arc<Mutex<Vec<(String, u32)>>>) -> Result<()> {
    let mut conn = Conn::new(server).await?;
    let next_table = || queue.lock().pop();
    while let Some((name, expected)) = next_table() {
        let mut result = conn.query_iter(format!("SELECT * FROM {name}")).await?;
        let mut rows = 0;
        while result.next().await?.is_some() {
            rows += 1;
        }
        ensure!(rows == expected, "SELECT * returned {rows} of the {expected} rows of {name}");
    }
    Ok(conn.disconnect().await?)
}
