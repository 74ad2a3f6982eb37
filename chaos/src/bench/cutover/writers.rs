//! An application that inserts rows at a fixed rate, and changes to the other server after any error.
use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use dm_tests::{Database, wait_until_value};
use mysql_async::{Conn, Opts, prelude::Queryable as _};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use tokio::task::JoinSet;

use super::Options;
use crate::{
    cutover::{STEP_TIMEOUT, Side},
    deployment::Deployment,
};

pub const SCHEMA: &str = "shop";
/// A table with a trigger and without writes, so that a lock on it blocks a switch but not replication.
pub const IDLE_TABLE: &str = "idle";
const CONNECTIONS: u32 = 4;
const RECONNECT_DELAY: Duration = Duration::from_millis(10);

/// Creates the application's account, tables and triggers.
pub async fn install(server: &Database, options: &Options) -> Result<()> {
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

/// The time and the token of each acknowledged write, in order of time.
type Acknowledged = Arc<Mutex<Vec<(Instant, u64)>>>;

pub struct Writers {
    acknowledged: Acknowledged,
    tasks: JoinSet<()>,
    tables: u32,
}

impl Writers {
    pub fn start(deployment: &Deployment, options: &Options) -> Self {
        let (acknowledged, mut tasks) = (Acknowledged::default(), JoinSet::new());
        let servers = Side::BOTH.map(|side| side.server(deployment)).map(|s| s.opts_for("app", s.password()));
        for number in 0..CONNECTIONS {
            tasks.spawn(write_rows(servers.clone(), *options, number, Arc::clone(&acknowledged)));
        }
        Self { acknowledged, tasks, tables: options.tables }
    }

    /// Returns the number of acknowledged writes.
    pub fn count(&self) -> usize {
        self.acknowledged.lock().len()
    }

    /// Waits for the write with this index, and returns when it was acknowledged.
    pub async fn wait_for_write(&self, index: usize) -> Result<Instant> {
        wait_until_value(STEP_TIMEOUT, "the application's writes", || {
            std::future::ready(Ok(self.acknowledged.lock().get(index).map(|(at, _)| *at)))
        })
        .await
    }

    /// Returns the longest time between two writes, starting with the gap before the write with the index `first`.
    pub fn longest_gap(&self, first: usize) -> Duration {
        let writes = self.acknowledged.lock();
        writes[first.saturating_sub(1)..]
            .windows(2)
            .map(|pair| pair[1].0 - pair[0].0)
            .max()
            .unwrap_or_default()
    }

    /// Stops the writers, and fails unless `server` has every acknowledged write.
    pub async fn stop_and_verify(&mut self, server: &Database) -> Result<()> {
        self.tasks.shutdown().await;
        let (mut conn, mut found) = (server.conn().await?, HashSet::new());
        for table in 0..self.tables {
            found.extend(conn.query::<u64, _>(format!("SELECT token FROM {SCHEMA}.t{table}")).await?);
        }
        let lost = self.acknowledged.lock().iter().filter(|(_, token)| !found.contains(token)).count();
        ensure!(lost == 0, "{lost} acknowledged writes are missing on the side in charge");
        Ok(())
    }
}

async fn write_rows(servers: [Opts; 2], options: Options, number: u32, acknowledged: Acknowledged) {
    let (mut random, mut token) = (StdRng::seed_from_u64(number.into()), u64::from(number));
    for server in servers.iter().cycle() {
        tokio::time::sleep(RECONNECT_DELAY).await;
        let Ok(mut conn) = Conn::new(server.clone()).await else { continue };
        // Each connection has a new schedule, so the writes that the pause has prevented do not follow as a burst.
        let mut schedule = tokio::time::interval(Duration::from_secs(CONNECTIONS.into()) / options.tps);
        loop {
            schedule.tick().await;
            token += u64::from(CONNECTIONS);
            let table = random.random_range(0..options.tables);
            if conn
                .query_drop(format!("INSERT INTO {SCHEMA}.t{table} (token) VALUES ({token})"))
                .await
                .is_err()
            {
                break;
            }
            acknowledged.lock().push((Instant::now(), token));
        }
    }
}
