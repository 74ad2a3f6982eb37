//! Measures failover from outside the cluster, as the time until a row inserted after a fault appears on the
//! target.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use dm_tests::within;
use mysql_async::{Conn, Opts, prelude::Queryable};
use parking_lot::{Mutex, MutexGuard};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

/// The pause between inserts and between polls of the target, which limits the resolution of all
/// measurements.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Observed {
    /// Element `i` is the time at which the INSERT of row `i + 1` started. It is added after the source
    /// commits the row.
    began: Vec<Instant>,
    /// The highest row number on the target and when it was seen, with one entry per change.
    seen: Vec<(u64, Instant)>,
    /// The last error of the writer or the reader.
    last_error: Option<String>,
}

/// Inserts numbered rows on the source and polls the highest number on the target. Both tasks reconnect after
/// errors, and stop when the probe is dropped.
pub struct Probe {
    observed: Arc<Mutex<Observed>>,
    stop: CancellationToken,
    writer: AbortOnDropHandle<Result<()>>,
    reader: AbortOnDropHandle<Result<()>>,
}

/// Creates the probe's table; call it before the task starts, or the DDL is replicated.
pub async fn create_table(source: &mut Conn, schema: &str) -> Result<()> {
    let sql = format!(
        "CREATE TABLE IF NOT EXISTS {schema}.failover_probe (id BIGINT UNSIGNED NOT NULL PRIMARY KEY) ENGINE=InnoDB"
    );
    within(QUERY_TIMEOUT, "create the probe table", source.query_drop(sql)).await
}

impl Probe {
    /// Starts writing and polling. Row numbers continue after the existing rows.
    pub async fn start(source: Opts, target: Opts, schema: &str) -> Result<Self> {
        let table = format!("{schema}.failover_probe");
        let mut conn =
            within(QUERY_TIMEOUT, "probe: connect to the source", Conn::new(source.clone())).await?;
        let newest = conn.query_first(format!("SELECT COALESCE(MAX(id), 0) FROM {table}"));
        let first: Option<u64> = within(QUERY_TIMEOUT, "probe: read the newest row", newest).await?;
        within(QUERY_TIMEOUT, "probe: close the source connection", conn.disconnect()).await?;
        let first = first.unwrap_or(0);

        let observed = Arc::new(Mutex::new(Observed::default()));
        let stop = CancellationToken::new();
        let writer = write_rows(source, table.clone(), first, Arc::clone(&observed), stop.clone());
        let reader = poll_target(target, table, first, Arc::clone(&observed), stop.clone());
        let writer = spawn(Arc::clone(&observed), writer);
        let reader = spawn(Arc::clone(&observed), reader);
        Ok(Self { observed, stop, writer, reader })
    }

    /// Waits until a row whose INSERT started after `fault` is on the target, and returns the time from
    /// `fault` to its arrival.
    pub async fn measure_failover(&self, fault: Instant, timeout: Duration) -> Result<Duration> {
        loop {
            if let Some(found) = lock(&self.observed).failover(fault) {
                return Ok(found);
            }

            if self.writer.is_finished() || self.reader.is_finished() {
                let reason = lock(&self.observed).last_error.take();
                bail!("the failover probe stopped: {}", reason.unwrap_or_else(|| "unknown error".to_owned()));
            }
            if fault.elapsed() > timeout {
                let last_error = lock(&self.observed).last_error.clone();
                let reason =
                    last_error.map_or_else(String::new, |error| format!(" (last probe error: {error})"));
                bail!("no row committed after the fault reached the target within {timeout:?}{reason}");
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    /// Returns a handle for sampling the probe's row counts and lag.
    pub fn gauge(&self) -> Gauge {
        Gauge(Arc::clone(&self.observed))
    }

    /// Returns the longest time between `from` and `to` in which no new probe row reached the target.
    pub fn longest_gap(&self, from: Instant, to: Instant) -> Duration {
        lock(&self.observed).longest_gap(from, to)
    }

    /// Returns the start and the length of the longest gap between the arrival of the first row and now.
    pub fn longest_pause(&self) -> Option<(Instant, Duration)> {
        let observed = lock(&self.observed);
        let arrivals = observed.seen.iter().map(|(_, at)| *at);
        let ends = arrivals.clone().skip(1).chain([Instant::now()]);
        arrivals.zip(ends).map(|(start, end)| (start, end - start)).max_by_key(|(_, length)| *length)
    }

    /// Stops the probe and returns the number of rows written.
    pub async fn stop(self) -> Result<u64> {
        self.stop.cancel();
        within(2 * QUERY_TIMEOUT, "probe: stop the writer", self.writer).await??;
        within(2 * QUERY_TIMEOUT, "probe: stop the reader", self.reader).await??;
        let rows = lock(&self.observed).began.len();
        Ok(rows as u64)
    }
}

/// A read-only view of a probe's progress.
pub struct Gauge(Arc<Mutex<Observed>>);

impl Gauge {
    /// Returns the number of probe rows written on the source.
    pub fn written(&self) -> u64 {
        lock(&self.0).began.len() as u64
    }

    /// Returns the number of probe rows seen on the target.
    pub fn seen(&self) -> u64 {
        lock(&self.0).seen.last().map_or(0, |(highest, _)| *highest)
    }

    /// Returns the age of the oldest row that has not reached the target.
    pub fn lag(&self, now: Instant) -> Duration {
        let observed = lock(&self.0);
        let seen = observed.seen.last().map_or(0, |(highest, _)| *highest);
        let oldest = usize::try_from(seen).ok().and_then(|n| observed.began.get(n));
        oldest.map_or(Duration::ZERO, |began| now.saturating_duration_since(*began))
    }
}

impl Observed {
    fn failover(&self, fault: Instant) -> Option<Duration> {
        // Row numbers are consecutive, so the index identifies the row.
        let first_after = self.began.partition_point(|b| *b < fault);
        if first_after == self.began.len() {
            return None;
        }

        let number = first_after as u64 + 1;
        let (_, arrived) = self.seen.iter().find(|(highest, at)| *highest >= number && *at > fault)?;
        Some(*arrived - fault)
    }

    fn longest_gap(&self, from: Instant, to: Instant) -> Duration {
        let mut last = from;
        let mut longest = Duration::ZERO;
        for at in self.seen.iter().map(|(_, at)| *at).filter(|at| *at > from && *at < to).chain([to]) {
            longest = longest.max(at - last);
            last = at;
        }
        longest
    }
}

/// Spawns `task` and records its error in `observed`, so that a caller waiting for a row can report the
/// cause.
fn spawn(
    observed: Arc<Mutex<Observed>>,
    task: impl Future<Output = Result<()>> + Send + 'static,
) -> AbortOnDropHandle<Result<()>> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        let ended = task.await;
        if let Err(e) = &ended {
            lock(&observed).last_error.get_or_insert(format!("{e:#}"));
        }
        ended
    }))
}

async fn write_rows(
    source: Opts,
    table: String,
    first: u64,
    observed: Arc<Mutex<Observed>>,
    stop: CancellationToken,
) -> Result<()> {
    let mut conn = None;
    let mut number = first;
    let mut begun: Option<Instant> = None;
    while stop.run_until_cancelled(tokio::time::sleep(PROBE_INTERVAL)).await.is_some() {
        // Keep the time of the first attempt, which may have committed before it lost its connection.
        let began = *begun.get_or_insert_with(Instant::now);
        let insert = format!("INSERT IGNORE INTO {table} VALUES ({})", number + 1);
        let written = async |conn: &mut Conn| conn.query_drop(insert).await;
        match query_reconnecting(&mut conn, &source, written).await {
            Ok(()) => {
                number += 1;
                begun = None;
                lock(&observed).began.push(began);
            }
            Err(e) => lock(&observed).last_error = Some(format!("on the source: {e:#}")),
        }
    }
    close(conn).await
}

async fn poll_target(
    target: Opts,
    table: String,
    first: u64,
    observed: Arc<Mutex<Observed>>,
    stop: CancellationToken,
) -> Result<()> {
    let mut conn = None;
    let mut highest = 0;
    while stop.run_until_cancelled(tokio::time::sleep(PROBE_INTERVAL)).await.is_some() {
        let newest = format!("SELECT COALESCE(MAX(id), 0) FROM {table}");
        let newest = async |conn: &mut Conn| conn.query_first::<u64, _>(newest).await;
        let found = query_reconnecting(&mut conn, &target, newest).await;
        let now = Instant::now();

        match found {
            Ok(found) => {
                let found = found.unwrap_or(0).saturating_sub(first);
                if found > highest {
                    highest = found;
                    lock(&observed).seen.push((found, now));
                }
            }
            Err(e) => lock(&observed).last_error = Some(format!("on the target: {e:#}")),
        }
    }
    close(conn).await
}

/// Runs `statement`, connecting first if necessary. An error discards the connection, because a fault may
/// have stopped the server.
async fn query_reconnecting<T>(
    conn: &mut Option<Conn>,
    server: &Opts,
    statement: impl AsyncFnOnce(&mut Conn) -> mysql_async::Result<T>,
) -> Result<T> {
    let mut used = match conn.take() {
        Some(conn) => conn,
        None => within(QUERY_TIMEOUT, "probe: connect", Conn::new(server.clone())).await?,
    };
    let result = within(QUERY_TIMEOUT, "probe: a statement", statement(&mut used)).await?;
    *conn = Some(used);
    Ok(result)
}

async fn close(conn: Option<Conn>) -> Result<()> {
    match conn {
        Some(conn) => within(QUERY_TIMEOUT, "probe: close a connection", conn.disconnect()).await,
        None => Ok(()),
    }
}

fn lock(observed: &Mutex<Observed>) -> MutexGuard<'_, Observed> {
    observed.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_begun_after_the_fault_count() {
        let t = Instant::now();
        let ms = |n| t + Duration::from_millis(n);
        let observed = Observed {
            began: vec![ms(0), ms(10), ms(30)],
            // Row 2 arrives after the fault but started before it, so it does not show recovery.
            seen: vec![(1, ms(5)), (2, ms(25)), (3, ms(90))],
            last_error: None,
        };
        assert_eq!(observed.failover(ms(20)), Some(Duration::from_millis(70)));
        assert_eq!(observed.failover(ms(40)), None);
        assert_eq!(observed.longest_gap(ms(0), ms(100)), Duration::from_millis(65));
    }
}
