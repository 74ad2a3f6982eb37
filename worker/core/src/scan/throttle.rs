//! Throttles reading by the operator's rate limit, the target's latency and the source's InnoDB history list
//! length.
use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_proto::{
    error::{Code, Scope},
    worker::LoadLimit,
};
use dm_worker_db::{
    failure::{Failure, RetryPolicy, from_mysql},
    source,
};
use mysql_async::Conn;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use super::QUERY_TIMEOUT;
use crate::{context::SubtaskContext, target_server};

/// How often a waiting reader checks whether the rate limit has changed.
const LIMIT_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How often the source and the target are probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for the InnoDB purge before a new snapshot. Another client's transaction may block the
/// purge.
const PURGE_TIMEOUT: Duration = Duration::from_secs(600);

/// The rows and bytes that were sent ahead of the rate limit.
struct Debt {
    updated_at: Instant,
    rows: f64,
    bytes: f64,
}

impl Debt {
    /// Reduces the debt by what `limit` has allowed since the last call, and returns how long to wait before
    /// sending more.
    fn required_delay(&mut self, now: Instant, limit: &LoadLimit) -> Duration {
        let elapsed = now.saturating_duration_since(self.updated_at).as_secs_f64();
        self.updated_at = now;
        let remaining = |debt: f64, per_second: u64| match per_second {
            0 => (0.0, 0.0),
            per_second => {
                let debt = (debt - elapsed * per_second as f64).max(0.0);
                (debt, debt / per_second as f64)
            }
        };
        let (rows, for_rows) = remaining(self.rows, limit.rows_per_second);
        let (bytes, for_bytes) = remaining(self.bytes, limit.bytes_per_second);
        (self.rows, self.bytes) = (rows, bytes);
        Duration::try_from_secs_f64(for_rows.max(for_bytes)).unwrap_or(Duration::MAX)
    }
}

/// Returns the rate limit that the operator last set at run time, or else the limit in the task
/// configuration.
fn current_limit(context: &SubtaskContext) -> LoadLimit {
    let requested = context.desired.borrow().as_ref().and_then(|desired| desired.load_limit);
    requested.unwrap_or(LoadLimit {
        rows_per_second: context.subtask.loader.max_rows_per_second,
        bytes_per_second: context.subtask.loader.max_bytes_per_second,
    })
}

/// The throttle that all readers of a subtask share.
pub struct Throttle {
    context: SubtaskContext,
    debt: Mutex<Debt>,
    /// Whether the readers must wait because a server is above its limit.
    overloaded: watch::Sender<bool>,
    /// Whether the last probe of [`Self::pause_while_overloaded`] found the history list above its limit.
    history_too_long: AtomicBool,
    /// The rows that earlier attempts have copied, and that are not copied again.
    previous_rows: AtomicU64,
    /// Whether the rows come from a snapshot of the source rather than from files.
    uses_snapshot: bool,
}

impl Throttle {
    pub fn new(context: &SubtaskContext) -> Self {
        let debt = Mutex::new(Debt { updated_at: Instant::now(), rows: 0.0, bytes: 0.0 });
        let uses_snapshot = !context.subtask.task_mode.reads_files();
        Self {
            context: context.clone(),
            debt,
            overloaded: watch::Sender::new(false),
            history_too_long: AtomicBool::new(false),
            previous_rows: AtomicU64::new(0),
            uses_snapshot,
        }
    }

    /// Returns the current rate limit, and how long readers must wait under it.
    pub fn limit_and_delay(&self) -> (LoadLimit, Duration) {
        let limit = current_limit(&self.context);
        (limit, self.debt.lock().required_delay(Instant::now(), &limit))
    }

    /// Returns whether the operator has limited the rate or the target's latency.
    pub fn is_limited(&self) -> bool {
        let limit = current_limit(&self.context);
        limit.rows_per_second > 0
            || limit.bytes_per_second > 0
            || self.context.subtask.loader.max_target_latency.is_some()
    }

    /// Waits until the target's latency and the rate limit allow another batch, then counts the batch against
    /// the limit.
    pub async fn acquire(&self, rows: u64, bytes: u64) {
        self.wait().await;
        self.count(rows, bytes);
    }

    /// Waits until the servers' load and the rate limit allow another batch.
    pub async fn wait(&self) {
        // The wait cannot fail, because `self` owns the sender.
        drop(self.overloaded.subscribe().wait_for(|held| !held).await);
        loop {
            let (_, wait) = self.limit_and_delay();
            if wait.is_zero() {
                break;
            }
            tokio::time::sleep(wait.min(LIMIT_CHECK_INTERVAL)).await;
        }
    }

    /// Counts a batch against the rate limit.
    pub fn count(&self, rows: u64, bytes: u64) {
        let mut debt = self.debt.lock();
        debt.rows += rows as f64;
        debt.bytes += bytes as f64;
    }

    /// Records how many rows earlier attempts have copied, so that [`Self::monitor`] can detect retries
    /// without progress.
    pub fn set_previous_rows(&self, rows: u64) {
        self.previous_rows.store(rows, Ordering::Release);
    }

    /// Probes both servers, and blocks the readers while the target responds slowly.
    ///
    /// Returns a failure if the source's history list exceeds its limit, because only closing the snapshot
    /// lets the source purge it. Also returns the failure of a probe, unless the server is merely
    /// unreachable. Never returns if the task sets neither limit.
    pub async fn monitor(&self) -> Failure {
        let settings = &self.context.subtask.loader;
        if settings.max_target_latency.is_none() && settings.max_history_length == 0 {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            if let Some(maximum) = settings.max_target_latency {
                let slow = match self.target_responds_within(maximum).await {
                    Ok(responsive) => !responsive,
                    Err(failure) => return failure,
                };
                if self.overloaded.send_replace(slow) != slow {
                    warn!(slow, bound = ?maximum, "the target's latency crossed `max-target-latency`; the load waits while the latency \
                     is higher");
                }
            }
            match self.history_list_length().await {
                Ok(length) if settings.max_history_length > 0 && length > settings.max_history_length => {
                    let message = format!(
                        "the source's InnoDB history list has {length} entries, more than \
                         `max-history-length`, so the load closes its snapshot to resume from a new one"
                    );
                    let failure = Failure::new(Code::LoadFailed, message)
                        .workaround(
                            "If this happens often, raise `max-history-length`, or load when the source \
                             has fewer writes.",
                        )
                        .scope(Scope::Upstream);
                    if !self
                        .context
                        .retry_hints
                        .record_abandoned_snapshot(self.previous_rows.load(Ordering::Acquire))
                    {
                        return failure.retry_policy(RetryPolicy::Retry);
                    }
                    // The previous attempt made no progress, so another retry would make none either.
                    return failure.retry_policy(RetryPolicy::Manual).workaround(
                        "A table or chunk takes longer to read than the limit allows, so raise \
                         `max-history-length`. Then run `resume-task`.",
                    );
                }
                Ok(_) => {}
                // The readers' own connections decide whether the source is still reachable.
                Err(failure) if failure.retry_policy == RetryPolicy::Unreachable => {
                    warn!(%failure, "cannot read the InnoDB history list length from the source");
                }
                Err(failure) => return failure,
            }
        }
    }

    /// Probes both servers, and blocks the readers while either is above its limit. This suits readers whose snapshots
    /// are short. Passes the reason for each wait to `on_change`, and an empty text when the wait ends.
    pub async fn pause_while_overloaded(&self, on_change: impl Fn(&str)) -> Failure {
        loop {
            let reason = match self.exceeded_limit().await {
                Ok(reason) => reason,
                Err(failure) => return failure,
            };
            if self.overloaded.send_replace(reason.is_some()) != reason.is_some() {
                on_change(reason.unwrap_or_default());
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    /// Returns whether readers are paused for the source's history list, which cannot shrink while a snapshot is open.
    pub fn is_history_too_long(&self) -> bool {
        self.history_too_long.load(Ordering::Relaxed)
    }

    /// Describes the limit that a server currently exceeds, if any.
    async fn exceeded_limit(&self) -> Result<Option<&'static str>, Failure> {
        let settings = &self.context.subtask.loader;
        let is_too_long = self.history_list_length().await? > settings.max_history_length;
        self.history_too_long.store(is_too_long, Ordering::Relaxed);
        if let Some(maximum) = settings.max_target_latency
            && !self.target_responds_within(maximum).await?
        {
            return Ok(Some("the target's latency is above max-target-latency"));
        }

        Ok(is_too_long.then_some("the source's InnoDB history list is above max-history-length"))
    }

    /// Returns whether the target responds to `SELECT 1` in time on a new connection, as another client would
    /// experience it. Fails on connection errors that waiting cannot fix.
    async fn target_responds_within(&self, maximum: Duration) -> Result<bool, Failure> {
        let mut conn = match target_server::connect(&self.context.subtask).await {
            Err(failure) if failure.retry_policy == RetryPolicy::Unreachable => return Ok(false),
            conn => conn?,
        };
        let response = tokio::time::timeout(maximum, conn.query_drop("SELECT 1")).await;
        drop(tokio::time::timeout(maximum, conn.disconnect()).await);
        Ok(matches!(response, Ok(Ok(()))))
    }

    /// Waits until the source's InnoDB history list is at most half of `max-history-length`, if that is set.
    /// Stops waiting without an error after [`PURGE_TIMEOUT`].
    pub async fn wait_for_purge(&self) -> Result<(), Failure> {
        let maximum = self.context.subtask.loader.max_history_length;
        if maximum == 0 {
            return Ok(());
        }
        let started_at = Instant::now();
        while started_at.elapsed() < PURGE_TIMEOUT {
            let length = self.history_list_length().await?;
            if length <= maximum / 2 {
                return Ok(());
            }
            info!(length, "waiting for the source to purge its InnoDB history list");
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the length of the source's InnoDB history list, which holds old row versions for open
    /// snapshots. Returns 0 if no limit applies.
    async fn history_list_length(&self) -> Result<u64, Failure> {
        if self.context.subtask.loader.max_history_length == 0 || !self.uses_snapshot {
            return Ok(0);
        }
        let message = "cannot read the InnoDB history list length from the source";
        let sql = match self.context.identity.flavor {
            Flavor::MariaDb => "SHOW GLOBAL STATUS LIKE 'Innodb_history_list_length'",
            Flavor::MySql => {
                "SELECT NAME, COUNT FROM information_schema.INNODB_METRICS WHERE NAME = 'trx_rseg_history_len'"
            }
        };
        let query = async {
            let mut conn: Conn = source::connect(&self.context.source).await?;
            let found: Result<Option<(String, u64)>, _> = conn.query_first(sql).await;
            // The connection only read, so an error on disconnect does not matter.
            drop(conn.disconnect().await);
            found.map_err(|e| from_mysql(&e, Scope::Upstream, message))
        };
        Ok(QUERY_TIMEOUT.run(message, query).await?.map_or(0, |(_, length)| length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debt_decreases_with_time() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let limit = |rows_per_second, bytes_per_second| LoadLimit { rows_per_second, bytes_per_second };
        let mut debt = Debt { updated_at: start, rows: 1000.0, bytes: 6000.0 };
        assert_eq!(debt.required_delay(after(0), &limit(100, 0)), Duration::from_secs(10));
        // No debt remains for the bytes, which had no limit.
        assert_eq!(debt.required_delay(after(4), &limit(100, 1000)), Duration::from_secs(6));
        // A new limit applies immediately.
        assert_eq!(debt.required_delay(after(4), &limit(600, 0)), Duration::from_secs(1));
        assert_eq!(debt.required_delay(after(5), &limit(600, 0)), Duration::ZERO);
    }
}
