//! Reads the pages of the oldest batches on extra connections, while the target waits for its disk.
//!
//! A lane reads one page at a time, and conflicts often leave only one lane at work. These queries are autocommitted,
//! lock no row, and their results are discarded. They belong to batches in flight, so they end wherever the stream
//! drains: before DDL on their tables, and at a switch.
pub(crate) mod queue;

use std::{sync::Arc, time::Duration};

use futures::future::try_join_all;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::queue::{DiskState, ReadQueue};
use crate::{ConnectionRole, TargetError, link::Link, shared::Shared};

const MAX_READERS: u64 = 16;
/// The connections of an account's limit that remain for catalog queries, index builds and a diff.
const RESERVED_CONNECTIONS: u64 = 16;
/// The first samples of a backlog follow each other quickly, because its batches wait for the result.
const FIRST_SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
const COLD_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const WARM_SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The target is cold after this many consecutive samples with a pending read, and warm after this many without.
const COLD_SAMPLES: u32 = 2;
const WARM_SAMPLES: u32 = 6;
/// Running readers stop only after this many samples without a pending read, because they cause the pauses themselves.
const SAMPLES_TO_STOP: u32 = 20;
/// More than one new page per this many rows indicates page splits. Appended rows fill a new page less often, unless
/// they are very long.
const MAX_ROWS_PER_SPLIT: f64 = 8.0;
/// The weight that the earlier samples keep. A lane reports its rows only when it commits, so one sample is too uneven.
const SAMPLE_DECAY: f64 = 0.8;
/// The connections close after this time without a backlog.
const IDLE_TIME: Duration = Duration::from_secs(3);
/// The number of timeouts that a reader ignores, because it may wait behind the page splits of a lane. Only further
/// timeouts suggest that its queries scan.
const TOLERATED_TIMEOUTS: u32 = 2;
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(60);
/// Limits the time of each query, so that a query which misses its index cannot scan a whole table or delay DDL.
const TIME_LIMIT_SQL: &str =
    "SET SESSION autocommit = 1 /*!50708 , max_execution_time = 2000 */ /*M! , max_statement_time = 2 */";
/// The last value is whether FORCE INDEX skips the index dives, which would read ten more pages for each neighbour.
const SETTINGS_SQL: &str = "SELECT @@max_connections, @@max_user_connections, 0 /*!80003 + 1 */";

/// Serves the queue until the attachment ends. No error affects the attachment.
pub(crate) async fn run(shared: Arc<Shared>) {
    let queue = &shared.read_ahead;
    let serving = async {
        loop {
            queue.wait_for(ReadQueue::oldest_batch).await;
            sleep(FIRST_SAMPLE_INTERVAL + 2 * shared.round_trip_time.0).await;
            if queue.oldest_batch().is_some()
                && let Err(error) = Box::pin(serve_backlog(&shared)).await
            {
                tracing::info!(%error, "pausing the read-ahead on the target");
                queue.set_disk_state(DiskState::Warm);
                sleep(PAUSE_AFTER_ERROR).await;
            }
            queue.set_disk_state(DiskState::Cold);
        }
    };
    shared.dead.run_until_cancelled(serving).await;
}

/// Runs the readers whenever the target is cold, until the backlog has ended.
async fn serve_backlog(shared: &Shared) -> Result<(), TargetError> {
    let queries = [SETTINGS_SQL.to_owned(), status_query("Threads_connected")];
    let (mut link, mut results) =
        Link::open_with_queries(&shared.spec, ConnectionRole::ReadAhead, &queries).await?;
    let (server_limit, account_limit, finds_neighbours): (u64, i64, bool) =
        results.first()?.unwrap_or_default();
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
        let sampling = sample_until_warm(shared, &mut link, finds_neighbours, &warm);
        let repeating = async { Ok(warm.run_until_cancelled(repeat_late_batches(shared)).await) };
        tokio::try_join!(reading, sampling, repeating)?;
    }
    link.close().await;
    Ok(())
}

/// Returns the number of reader connections to open, which leaves most of the server's `free` connections to other
/// clients. An `account_limit` of 0 is no limit.
fn reader_count(lanes: u64, free: u64, account_limit: u64) -> u64 {
    let allowed = if account_limit == 0 {
        u64::MAX
    } else {
        account_limit.saturating_sub(lanes + RESERVED_CONNECTIONS)
    };
    MAX_READERS.min(lanes).min(free / 4).min(allowed)
}

fn status_query(variable: &str) -> String {
    format!("SHOW GLOBAL STATUS LIKE '{variable}'")
}

async fn read_status(shared: &Shared, link: &mut Link, variable: &str) -> Result<u64, TargetError> {
    let row: Option<(String, u64)> =
        link.first(&status_query(variable), shared.spec.limits.statement).await?;
    Ok(row.map_or(0, |(_, value)| value))
}

/// Returns whether InnoDB is waiting for a read. Unlike the number of reads, this sample ignores the reads that the
/// operating system's cache serves.
async fn has_pending_read(shared: &Shared, link: &mut Link) -> Result<bool, TargetError> {
    Ok(read_status(shared, link, "Innodb_data_pending_reads").await? > 0)
}

/// Waits until the target is cold, which means that it waits for its disk. Returns false if the backlog ends first.
async fn wait_until_cold(shared: &Shared, link: &mut Link) -> Result<bool, TargetError> {
    let queue = &shared.read_ahead;
    let mut cold_samples = 0;
    let mut warm_samples: u32 = 0;
    while timeout(IDLE_TIME, queue.wait_for(ReadQueue::oldest_batch)).await.is_ok() {
        let is_cold = has_pending_read(shared, link).await?;
        cold_samples = if is_cold { cold_samples + 1 } else { 0 };
        warm_samples = if is_cold { 0 } else { warm_samples.saturating_add(1) };

        let is_warm = warm_samples >= WARM_SAMPLES;
        queue.set_disk_state(if is_warm { DiskState::Warm } else { DiskState::Cold });
        if cold_samples >= COLD_SAMPLES {
            return Ok(true);
        }
        sleep(if is_warm { WARM_SAMPLE_INTERVAL } else { FIRST_SAMPLE_INTERVAL }).await;
    }
    Ok(false)
}

/// Tells the queue whether pages split, and cancels `warm` when the target no longer waits for its disk.
async fn sample_until_warm(
    shared: &Shared,
    link: &mut Link,
    finds_neighbours: bool,
    warm: &CancellationToken,
) -> Result<(), TargetError> {
    let queue = &shared.read_ahead;
    let mut splits = SplitRate::default();
    let mut warm_samples = 0;
    while warm_samples < SAMPLES_TO_STOP {
        if finds_neighbours {
            let created_pages = read_status(shared, link, "Innodb_pages_created").await?;
            splits.add_sample(created_pages, shared.state().stats.rows);
            queue.set_disk_state(if splits.is_high() { DiskState::Splitting } else { DiskState::Cold });
        }

        sleep(COLD_SAMPLE_INTERVAL).await;
        let is_cold = has_pending_read(shared, link).await? && queue.oldest_batch().is_some();
        warm_samples = if is_cold { 0 } else { warm_samples + 1 };
    }
    warm.cancel();
    Ok(())
}

/// Compares the pages that the target has recently created with the rows that the lanes have applied.
///
/// A new index has full pages, so after a load nearly every scattered insert splits one. InnoDB reads both neighbours
/// of such a page while it excludes all other splits in the index.
#[derive(Default)]
struct SplitRate {
    totals: Option<(u64, u64)>,
    recent_pages: f64,
    recent_rows: f64,
}

impl SplitRate {
    fn add_sample(&mut self, created_pages: u64, applied_rows: u64) {
        if let Some((pages, rows)) = self.totals.replace((created_pages, applied_rows)) {
            self.recent_pages = self.recent_pages * SAMPLE_DECAY + created_pages.saturating_sub(pages) as f64;
            self.recent_rows = self.recent_rows * SAMPLE_DECAY + applied_rows.saturating_sub(rows) as f64;
        }
    }

    fn is_high(&self) -> bool {
        // A few new pages, such as those of the undo log, prove nothing, so the threshold has a minimum.
        self.recent_pages > (self.recent_rows / MAX_ROWS_PER_SPLIT).max(MAX_ROWS_PER_SPLIT)
    }
}

/// Reads the pages of the oldest batch again if the batch is late. A server that is short of free pages evicts clean
/// pages first, and the lane would then read them one at a time while the readers idle.
async fn repeat_late_batches(shared: &Shared) {
    loop {
        let (number, expected) = shared.read_ahead.wait_for(ReadQueue::prepared_batch).await;
        let committed =
            shared.read_ahead.wait_for(|queue| (queue.oldest_batch() != Some(number)).then_some(()));
        if timeout(expected + shared.round_trip_time.0, committed).await.is_err() {
            shared.read_ahead.repeat_batch(number);
        }
    }
}

async fn read_pages(shared: &Shared, warm: &CancellationToken) -> Result<(), TargetError> {
    let limits = &shared.spec.limits;
    let (link, _) =
        Link::open_with_queries(&shared.spec, ConnectionRole::ReadAhead, &[TIME_LIMIT_SQL.to_owned()])
            .await?;
    let mut link = link.tolerating_errors();
    if shared.spec.breaks_read_autocommit() {
        link.execute(b"BEGIN", limits.statement).await?;
    }

    let mut timeouts = 0;
    while let Some(next) = warm
        .run_until_cancelled(timeout(limits.ping, shared.read_ahead.wait_for(ReadQueue::take_query)))
        .await
    {
        let Ok(sql) = next else {
            link.ping(limits.statement).await?;
            continue;
        };

        match link.execute(&sql, limits.statement).await {
            // The index may be invisible, or the account may not read a child table, so a rejected query is skipped.
            // Only the code is logged, because the message could quote a value.
            Err(TargetError::Sql { code, .. }) if !dm_dial::is_statement_timeout(code) => {
                tracing::debug!(code, "the target has rejected a query of the read-ahead")
            }
            Err(TargetError::Sql { code, .. }) if timeouts < TOLERATED_TIMEOUTS => {
                timeouts += 1;
                tracing::debug!(code, "a query for pages has timed out")
            }
            Err(error) => return Err(error),
            Ok(_) => {}
        }
    }
    link.close().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frequent_splits_count() {
        let is_high = |samples: &[(u64, u64)]| {
            let mut splits = SplitRate::default();
            samples.iter().for_each(|(pages, rows)| splits.add_sample(*pages, *rows));
            splits.is_high()
        };
        assert!(!is_high(&[(9000, 0)]), "the server's earlier pages do not count");
        assert!(!is_high(&[(0, 0), (3, 0)]));
        assert!(!is_high(&[(0, 0), (40, 1000)]));
        assert!(is_high(&[(0, 0), (25, 0)]));
        assert!(is_high(&[(0, 0), (400, 0), (500, 1000)]));
    }

    #[test]
    fn readers_leave_connections_free() {
        assert_eq!(reader_count(32, 1000, 0), 16);
        assert_eq!(reader_count(4, 1000, 0), 4);
        assert_eq!(reader_count(16, 20, 0), 5);
        assert_eq!(reader_count(16, 1000, 30), 0);
    }
}
