//! Reads the pages of the oldest batches on extra connections, while the target waits for its disk.
//!
//! A lane reads one page at a time, and conflicts often leave only one lane at work. These queries are autocommitted,
//! lock no row, and their results are discarded. They belong to batches in flight, so they end wherever the stream
//! drains: before DDL on their tables, and at a switch.
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{ConnectionRole, TargetError, link::Link, shared::Shared};

/// Smaller batches mean that the task keeps up.
const MIN_BATCH_ROWS: u64 = 16;
/// Pages that are read further ahead of the oldest batch could leave the buffer pool before they are used.
const MAX_ROWS_AHEAD: u64 = 256;
const MAX_READERS: u64 = 16;
/// The connections of an account's limit that remain for catalog queries, index builds and a diff.
const RESERVED_CONNECTIONS: u64 = 16;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
const WARM_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The target is cold after this many consecutive samples with a pending read, and warm after this many without.
const COLD_SAMPLES: u32 = 2;
const WARM_SAMPLES: u32 = 4;
/// The connections close after this time without a backlog.
const IDLE_TIME: Duration = Duration::from_secs(3);
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(60);
/// A query that misses its index must not scan a table, or delay DDL.
const TIME_LIMIT_SQL: &str =
    "SET SESSION autocommit = 1 /*!50708 , max_execution_time = 2000 */ /*M! , max_statement_time = 2 */";

struct PendingReads {
    rows: u64,
    queries: VecDeque<Vec<u8>>,
}

/// The queries of the batches in flight.
#[derive(Default)]
pub(crate) struct ReadQueue {
    batches: Mutex<BTreeMap<u64, PendingReads>>,
    changed: Notify,
    /// Set while writing the queries would only cost CPU time.
    is_unwanted: AtomicBool,
}

impl ReadQueue {
    pub(crate) fn wants_reads(&self, rows: u64) -> bool {
        rows >= MIN_BATCH_ROWS && !self.is_unwanted.load(Ordering::Relaxed)
    }

    pub(crate) fn add_batch(&self, number: u64, rows: u64, queries: Vec<Vec<u8>>) {
        // A batch without queries keeps the sampling alive, so that a target which becomes cold is noticed.
        if !queries.is_empty() || (rows >= MIN_BATCH_ROWS && !self.wants_reads(rows)) {
            self.batches.lock().insert(number, PendingReads { rows, queries: queries.into() });
            self.changed.notify_waiters();
        }
    }

    pub(crate) fn remove_batch(&self, number: u64) {
        if self.batches.lock().remove(&number).is_some() {
            self.changed.notify_waiters();
        }
    }

    fn oldest_batch(&self) -> Option<u64> {
        self.batches.lock().keys().next().copied()
    }

    fn pop_query(&self) -> Option<Vec<u8>> {
        let mut rows_ahead = 0;
        for batch in self.batches.lock().values_mut() {
            rows_ahead += batch.rows;
            if !batch.queries.is_empty() || rows_ahead > MAX_ROWS_AHEAD {
                return batch.queries.pop_front();
            }
        }
        None
    }

    async fn wait_for<T>(&self, find: impl Fn(&Self) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = find(self) {
                return found;
            }
            changed.await;
        }
    }
}

/// Serves the queue until the attachment ends. No error affects the attachment.
pub(crate) async fn run(shared: Arc<Shared>) {
    let queue = &shared.read_ahead;
    let serving = async {
        loop {
            let oldest = queue.wait_for(ReadQueue::oldest_batch).await;
            sleep(SAMPLE_INTERVAL + 2 * shared.round_trip_time.0).await;
            if queue.oldest_batch() == Some(oldest)
                && let Err(error) = Box::pin(serve_backlog(&shared)).await
            {
                tracing::info!(%error, "pausing the read-ahead on the target");
                queue.is_unwanted.store(true, Ordering::Relaxed);
                sleep(PAUSE_AFTER_ERROR).await;
            }
            queue.is_unwanted.store(false, Ordering::Relaxed);
        }
    };
    shared.dead.run_until_cancelled(serving).await;
}

/// Runs the readers whenever the target is cold, until the backlog has ended.
async fn serve_backlog(shared: &Shared) -> Result<(), TargetError> {
    let queries =
        ["SELECT @@max_connections, @@max_user_connections", "SHOW GLOBAL STATUS LIKE 'Threads_connected'"]
            .map(str::to_owned);
    let (mut link, mut results) =
        Link::open_with_queries(&shared.spec, ConnectionRole::ReadAhead, &queries).await?;
    let (server_limit, account_limit): (u64, i64) = results.first()?.unwrap_or_default();
    let (_, connected): (String, u64) = results.first()?.unwrap_or_default();
    let readers = reader_count(
        shared.spec.lanes.into(),
        server_limit.saturating_sub(connected),
        account_limit.unsigned_abs(),
    );
    if readers == 0 {
        link.close().await;
        return Err(TargetError::connection_unusable(
            ConnectionRole::ReadAhead,
            "too few connections are free",
        ));
    }
    while wait_until_cold(shared, &mut link).await? {
        tracing::debug!(readers, "reading ahead, because the target waits for its disk");
        let warm = CancellationToken::new();
        let reading = try_join_all((0..readers).map(|_| read_pages(shared, &warm)));
        tokio::try_join!(reading, cancel_when_warm(shared, &mut link, &warm))?;
    }
    link.close().await;
    Ok(())
}

/// Leaves most of the server's `free` connections to other clients. An `account_limit` of 0 is no limit.
fn reader_count(lanes: u64, free: u64, account_limit: u64) -> u64 {
    let allowed = if account_limit == 0 {
        u64::MAX
    } else {
        account_limit.saturating_sub(lanes + RESERVED_CONNECTIONS)
    };
    MAX_READERS.min(lanes).min(free / 4).min(allowed)
}

/// Unlike the number of reads, this sample ignores the reads that the operating system's cache serves.
async fn has_pending_read(shared: &Shared, link: &mut Link) -> Result<bool, TargetError> {
    let sql = "SHOW GLOBAL STATUS LIKE 'Innodb_data_pending_reads'";
    let row: Option<(String, String)> = link.first(sql, shared.spec.limits.statement).await?;
    Ok(row.is_some_and(|(_, reads)| reads != "0"))
}

/// Returns false if the backlog ends first.
async fn wait_until_cold(shared: &Shared, link: &mut Link) -> Result<bool, TargetError> {
    let queue = &shared.read_ahead;
    let mut cold_samples = 0;
    let mut warm_samples: u32 = 0;
    while timeout(IDLE_TIME, queue.wait_for(ReadQueue::oldest_batch)).await.is_ok() {
        let is_cold = has_pending_read(shared, link).await?;
        cold_samples = if is_cold { cold_samples + 1 } else { 0 };
        warm_samples = if is_cold { 0 } else { warm_samples.saturating_add(1) };
        let is_warm = warm_samples >= WARM_SAMPLES;
        queue.is_unwanted.store(is_warm, Ordering::Relaxed);
        if cold_samples >= COLD_SAMPLES {
            return Ok(true);
        }
        sleep(if is_warm { WARM_SAMPLE_INTERVAL } else { SAMPLE_INTERVAL }).await;
    }
    Ok(false)
}

async fn cancel_when_warm(
    shared: &Shared,
    link: &mut Link,
    warm: &CancellationToken,
) -> Result<(), TargetError> {
    let mut warm_samples = 0;
    while warm_samples < WARM_SAMPLES {
        sleep(WARM_SAMPLE_INTERVAL).await;
        let is_cold = has_pending_read(shared, link).await? && shared.read_ahead.oldest_batch().is_some();
        warm_samples = if is_cold { 0 } else { warm_samples + 1 };
    }
    warm.cancel();
    Ok(())
}

async fn read_pages(shared: &Shared, warm: &CancellationToken) -> Result<(), TargetError> {
    let limits = &shared.spec.limits;
    let opened =
        Link::open_with_queries(&shared.spec, ConnectionRole::ReadAhead, &[TIME_LIMIT_SQL.to_owned()])
            .await?;
    let mut link = opened.0.tolerating_errors();
    while let Some(next) =
        warm.run_until_cancelled(timeout(limits.ping, shared.read_ahead.wait_for(ReadQueue::pop_query))).await
    {
        let Ok(sql) = next else {
            link.ping(limits.statement).await?;
            continue;
        };
        match link.execute(&sql, limits.statement).await {
            // The index may be invisible, or the account may not read a child table. The message could quote a value.
            Err(TargetError::Sql { code, .. }) if !dm_dial::is_statement_timeout(code) => {
                tracing::debug!(code, "the target has rejected a query of the read-ahead")
            }
            executed => _ = executed?,
        }
    }
    link.close().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_stay_near_the_oldest_batch_and_end_with_their_batch() {
        let queue = ReadQueue::default();
        for (number, rows) in [(1, 20), (2, 1000), (3, 1000)] {
            queue.add_batch(number.into(), rows, vec![vec![number]; 2]);
        }
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.pop_query())).concat(), [1, 1, 2, 2]);
        queue.remove_batch(2);
        assert_eq!(queue.pop_query(), Some(vec![3]));
        queue.remove_batch(3);
        assert_eq!(queue.pop_query(), None);
    }

    #[test]
    fn readers_leave_connections_free() {
        assert_eq!(reader_count(32, 1000, 0), 16);
        assert_eq!(reader_count(4, 1000, 0), 4);
        assert_eq!(reader_count(16, 20, 0), 5);
        assert_eq!(reader_count(16, 1000, 30), 0);
    }
}
