//! An application that inserts rows at a fixed rate, and changes to the other server after any error.
use std::{collections::HashSet, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{Database, WriteId, Writer, Writers, within};
use mysql_async::{Conn, Opts, prelude::Queryable as _};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use tokio::time::MissedTickBehavior;

use super::Options;
use crate::{
    cutover::{STEP_TIMEOUT, Side},
    deployment::Deployment,
};

pub(super) const SCHEMA: &str = "shop";
/// A table with a trigger and without writes, so that a lock on it blocks a switch but not replication.
pub(super) const IDLE_TABLE: &str = "idle";
const CONNECTIONS: u32 = 4;
const RECONNECT_DELAY: Duration = Duration::from_millis(10);

/// Creates the application's account, tables and triggers.
pub(super) async fn install(server: &Database, options: &Options) -> Result<()> {
    let mut statements = vec![
        format!("CREATE DATABASE {SCHEMA}"),
        format!("USE {SCHEMA}"),
        format!("CREATE USER app IDENTIFIED BY '{}'", server.password()),
        format!("GRANT SELECT, INSERT ON {SCHEMA}.* TO app"),
    ];

    let tables = std::iter::once(IDLE_TABLE.to_owned()).chain((0..options.tables).map(|n| format!("t{n}")));
    let columns = "id BIGINT AUTO_INCREMENT PRIMARY KEY, token BIGINT NOT NULL, fired INT NOT NULL DEFAULT 0";
    statements.extend(tables.clone().map(|table| format!("CREATE TABLE {table} ({columns})")));
    statements.extend((0..options.triggers).zip(tables.cycle()).map(|(n, table)| {
        format!("CREATE TRIGGER count{n} BEFORE INSERT ON {table} FOR EACH ROW SET NEW.fired = NEW.fired + 1")
    }));
    server.run(&statements.iter().map(String::as_str).collect::<Vec<_>>()).await
}

/// Starts the application on the source.
pub(super) async fn start(deployment: &Deployment, options: &Options) -> Result<Writers> {
    let servers = Side::BOTH.map(|side| side.server(deployment)).map(|s| s.opts_for("app", s.password()));
    let mut writers = Vec::new();
    for number in 0..CONNECTIONS {
        writers.push(RowWriter {
            conn: within(STEP_TIMEOUT, "connect to the source", Conn::new(servers[0].clone())).await?,
            servers: servers.clone(),
            random: StdRng::seed_from_u64(number.into()),
            tables: options.tables,
        });
    }
    Ok(Writers::start(Duration::from_secs(CONNECTIONS.into()) / options.tps, writers))
}

/// Fails unless `server` has every acknowledged write.
pub(super) async fn verify(server: &Database, options: &Options, acknowledged: &[WriteId]) -> Result<()> {
    let mut conn = server.conn().await?;
    let mut found = HashSet::new();
    for table in 0..options.tables {
        found.extend(conn.query::<u64, _>(format!("SELECT token FROM {SCHEMA}.t{table}")).await?);
    }

    let lost = acknowledged.iter().filter(|id| !found.contains(&token(**id))).count();
    ensure!(lost == 0, "{lost} acknowledged writes are missing on the side in charge");
    Ok(())
}

fn token(id: WriteId) -> u64 {
    id.serial * u64::from(CONNECTIONS) + id.writer
}

struct RowWriter {
    conn: Conn,
    /// Both servers, beginning with the server of `conn`.
    servers: [Opts; 2],
    random: StdRng,
    tables: u32,
}

impl Writer for RowWriter {
    // The benchmark's results hold for a stated rate.
    const MISSED_WRITES: MissedTickBehavior = MissedTickBehavior::Burst;

    async fn write(&mut self, id: WriteId) -> Result<bool> {
        let table = self.random.random_range(0..self.tables);
        let insert = format!("INSERT INTO {SCHEMA}.t{table} (token) VALUES ({})", token(id));
        if self.conn.query_drop(insert).await.is_ok() {
            return Ok(true);
        }

        loop {
            self.servers.reverse();
            tokio::time::sleep(RECONNECT_DELAY).await;
            if let Ok(conn) = Conn::new(self.servers[0].clone()).await {
                self.conn = conn;
                return Ok(false);
            }
        }
    }
}
