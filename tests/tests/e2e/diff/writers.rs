//! Continuous writers on the source. They wait when the target falls behind, so that a busy machine builds no backlog.

use std::time::Duration;

use anyhow::{Context as _, Result};
use dm_tests::{Migration, WriteId, Writer, Writers, wait_until, within};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::commands::TIMEOUT;
use super::sql::{count, execute, fill};

/// Returns a writer's next request. The number counts that writer's requests from 1.
pub(super) type Script = fn(&mut StdRng, u64) -> String;

const REQUEST_INTERVAL: Duration = Duration::from_millis(8);
/// A writer records its progress after this many requests.
const REQUESTS_PER_MARKER: u64 = 25;
const MAX_BACKLOG: u64 = 3 * REQUESTS_PER_MARKER;
const DEADLOCK: u16 = 1213;

/// Opens a session in `shop` that takes no gap locks.
pub(super) async fn connect(server: &dm_tests::Database) -> Result<Conn> {
    let mut conn = server.conn().await?;
    conn.query_drop("USE shop; SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
    Ok(conn)
}

/// Runs a transaction, and retries it after a deadlock.
pub(super) async fn commit(conn: &mut Conn, sql: &str) -> Result<()> {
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

/// Starts one writer for each script, and waits until changes of every writer have reached the target.
pub(super) async fn start_writers(m: &Migration, seed: u64, scripts: &[Script]) -> Result<Writers> {
    let rows = fill("progress", scripts.len() as u64, "n, 0");
    execute(&m.source, &format!("CREATE TABLE progress (id INT PRIMARY KEY, requests BIGINT); {rows}"))
        .await?;
    m.wait_synced().await?;
    let mut sessions = Vec::new();
    for (id, &script) in (1..).zip(scripts) {
        sessions.push(ScriptWriter {
            script,
            random: StdRng::seed_from_u64(seed ^ (id << 32)),
            source: connect(&m.source).await?,
            target: connect(&m.target).await?,
            applied: 0,
        });
    }
    let mut writers = Writers::start(REQUEST_INTERVAL, sessions);
    let started = wait_until(TIMEOUT, "changes of every writer on the target", async || {
        Ok(count(&m.target, "progress WHERE requests > 0").await? == scripts.len())
    })
    .await;
    writers.check()?;
    started.map(|()| writers)
}

/// Stops the writers, checks independently that the target then equals the source, and returns the number of
/// requests.
pub(super) async fn finish_writers(m: &Migration, mut writers: Writers) -> Result<usize> {
    let requests = writers.stop().await?.len();
    m.wait_synced().await?;
    m.assert_same_data().await?;
    Ok(requests)
}

struct ScriptWriter {
    script: Script,
    random: StdRng,
    source: Conn,
    target: Conn,
    /// The number of requests that the target is known to have.
    applied: u64,
}

impl Writer for ScriptWriter {
    async fn write(&mut self, WriteId { writer, serial }: WriteId) -> Result<bool> {
        let mut polls = tokio::time::interval(REQUEST_INTERVAL);
        while serial > self.applied + MAX_BACKLOG {
            polls.tick().await;
            let marker =
                self.target.query_first(format!("SELECT requests FROM progress WHERE id = {writer}"));
            self.applied = marker.await?.context("the marker is missing")?;
        }
        commit(&mut self.source, &(self.script)(&mut self.random, serial)).await?;
        if serial.is_multiple_of(REQUESTS_PER_MARKER) {
            commit(&mut self.source, &format!("UPDATE progress SET requests = {serial} WHERE id = {writer}"))
                .await?;
        }
        Ok(true)
    }
}
