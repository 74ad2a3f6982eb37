//! Measures replication lag: the time from a commit on the source until the row is visible on the target.
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_tests::Database;
use futures::future::try_join_all;
use mysql_async::{Conn, prelude::Queryable};

use super::workload::{SCHEMA, WRITERS};

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Lag samples in ascending order.
pub(super) struct Lags(Vec<Duration>);

impl Lags {
    /// Returns the lag at the given percentile, or zero without samples.
    pub(super) fn percentile(&self, percent: usize) -> Duration {
        let last = self.0.len().saturating_sub(1);
        self.0.get((self.0.len() * percent / 100).min(last)).copied().unwrap_or_default()
    }
}

/// Writes `tps` single-row transactions per second for `time`, and returns the lag of each row.
pub(super) async fn measure(source: &Database, target: &Database, tps: u32, time: Duration) -> Result<Lags> {
    let mut reader = target.conn().await?;
    let first: i64 = reader
        .query_first(format!("SELECT COALESCE(MAX(id), 0) FROM {SCHEMA}.lag"))
        .await?
        .context("no highest id")?;

    let each = tps / WRITERS;
    let count = i64::from(each) * i64::try_from(time.as_secs())?;
    let last = first + count;

    let began = Instant::now();
    let writers = (0..WRITERS).map(|writer| async move {
        let mut conn = source.conn().await?;
        let mut acknowledged = Vec::new();
        for id in first + 1..=last {
            let due = began + Duration::from_secs_f64((id - first) as f64 / f64::from(each));
            // Keep a steady rate by never running ahead of the schedule.
            tokio::time::sleep_until(due.into()).await;
            conn.query_drop(format!("INSERT INTO {SCHEMA}.lag VALUES ({writer}, {id}, REPEAT('x', 60))"))
                .await?;
            acknowledged.push(((writer, id), Instant::now()));
        }
        conn.disconnect().await?;
        anyhow::Ok(acknowledged)
    });
    let (written, seen) = tokio::try_join!(
        try_join_all(writers),
        poll_arrival_times(&mut reader, first, last, time + Duration::from_secs(60))
    )?;
    reader.disconnect().await?;

    let mut lags = Vec::new();
    for (row, at) in written.into_iter().flatten() {
        let visible = seen.get(&row).with_context(|| format!("row {row:?} was never seen"))?;
        lags.push(visible.saturating_duration_since(at));
    }
    lags.sort();
    Ok(Lags(lags))
}

/// Polls the target until every writer's rows after `first` and up to `last` are visible. Returns when each
/// (writer, id) was first seen.
async fn poll_arrival_times(
    conn: &mut Conn,
    first: i64,
    last: i64,
    timeout: Duration,
) -> Result<HashMap<(u32, i64), Instant>> {
    let mut seen = HashMap::new();
    // For each writer, the id up to which every row was seen. Rows may become visible out of order.
    let mut complete = vec![first; WRITERS as usize];
    let began = Instant::now();
    while complete.iter().any(|id| *id < last) {
        ensure!(
            began.elapsed() < timeout,
            "timed out waiting for rows up to id {last} on the target; the writers' rows are complete up to \
         {complete:?}"
        );

        let wanted: Vec<String> = complete
            .iter()
            .enumerate()
            .map(|(writer, id)| format!("(writer = {writer} AND id > {id})"))
            .collect();
        let rows: Vec<(u32, i64)> =
            conn.query(format!("SELECT writer, id FROM {SCHEMA}.lag WHERE {}", wanted.join(" OR "))).await?;
        let now = Instant::now();
        for (writer, id) in rows {
            seen.entry((writer, id)).or_insert(now);
        }

        for (writer, complete) in (0..).zip(&mut complete) {
            while seen.contains_key(&(writer, *complete + 1)) {
                *complete += 1;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(seen)
}
