//! Continuous writers on the source. They wait when the target falls behind, so that a busy machine builds no backlog.

use std::time::Duration;

use anyhow::{Context as _, Result};
use dm_tests::{wait_until, within};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::migration::{Migration, TIMEOUT};
use super::sql::{count, execute, fill};

/// Returns a writer's next request. The number counts that writer's requests from 1.
pub type Script = fn(&mut StdRng, u64) -> String;

const REQUEST_INTERVAL: Duration = Duration::from_millis(8);
/// A writer records its progress after this many requests.
const REQUESTS_PER_MARKER: u64 = 25;
const MAX_BACKLOG: u64 = 3 * REQUESTS_PER_MARKER;
const DEADLOCK: u16 = 1213;

pub struct Writers {
    stop: watch::Sender<bool>,
    tasks: JoinSet<Result<u64>>,
}

/// Opens a session in `shop` that takes no gap locks.
pub async fn connect(server: &dm_tests::Database) -> Result<Conn> {
    let mut conn = server.conn().await?;
    conn.query_drop("USE shop; SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
    Ok(conn)
}

/// Runs a transaction, and retries it after a deadlock.
pub async fn commit(conn: &mut Conn, sql: &str) -> Result<()> {
    let attempts = async {
        loop {
            match conn.query_drop(sql).await {
                Err(mysql_async::Error::Server(error)) if error.code == DEADLOCK => {}
                outcome => return outcome,
            }
        }
    };
    within(TIMEOUT, sql, attempts).await
}

impl Writers {
    /// Starts one writer for each script, and waits until changes of every writer have reached the target.
    pub async fn start(m: &Migration, seed: u64, scripts: &[Script]) -> Result<Self> {
        let rows = fill("progress", scripts.len() as u64, "n, 0");
        execute(&m.source, &format!("CREATE TABLE progress (id INT PRIMARY KEY, requests BIGINT); {rows}"))
            .await?;
        m.wait_synced().await?;
        let mut writers = Self { stop: watch::Sender::new(false), tasks: JoinSet::new() };
        for (id, script) in (1..).zip(scripts) {
            let (source, target) = (connect(&m.source).await?, connect(&m.target).await?);
            let random = StdRng::seed_from_u64(seed ^ (id << 32));
            writers.tasks.spawn(write(id, *script, random, (source, target), writers.stop.subscribe()));
        }
        let started = wait_until(TIMEOUT, "changes of every writer on the target", async || {
            Ok(count(&m.target, "progress WHERE requests > 0").await? == scripts.len())
        })
        .await;
        writers.check()?;
        started.map(|()| writers)
    }

    /// Returns the error of a writer that has failed.
    pub fn check(&mut self) -> Result<()> {
        self.tasks.try_join_next().map_or(Ok(()), |ended| ended?.map(drop))
    }

    /// Stops the writers, checks independently that the target then equals the source, and returns the number of
    /// requests.
    pub async fn finish(self, m: &Migration) -> Result<u64> {
        self.stop.send_replace(true);
        let requests = self.tasks.join_all().await.into_iter().sum::<Result<u64>>()?;
        m.wait_synced().await?;
        m.assert_same_data().await?;
        Ok(requests)
    }
}

async fn write(
    id: u64,
    script: Script,
    mut random: StdRng,
    (mut source, mut target): (Conn, Conn),
    stopped: watch::Receiver<bool>,
) -> Result<u64> {
    let mut clock = tokio::time::interval(REQUEST_INTERVAL);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut requests, mut applied) = (0_u64, 0_u64);
    while !*stopped.borrow() {
        clock.tick().await;
        if requests >= applied + MAX_BACKLOG {
            let marker = target.query_first(format!("SELECT requests FROM progress WHERE id = {id}"));
            applied =
                within(TIMEOUT, "the writer's marker", marker).await?.context("the marker is missing")?;
            continue;
        }
        requests += 1;
        commit(&mut source, &script(&mut random, requests)).await?;
        if requests.is_multiple_of(REQUESTS_PER_MARKER) {
            commit(&mut source, &format!("UPDATE progress SET requests = {requests} WHERE id = {id}"))
                .await?;
        }
    }
    Ok(requests)
}
