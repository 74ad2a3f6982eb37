//! Throttles reading by the operator's rate limit, and while a server is overloaded.
use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

use dm_proto::{config::Endpoint, worker::LoadLimit};
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{
    connection::read_spare_connections,
    failure::{Failure, RetryPolicy},
};
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use super::{
    MAX_SHORT_SNAPSHOT_BYTES, QUERY_TIMEOUT, ReaderCount,
    overload::{Overload, OverloadProbe},
};

/// How often a waiting reader checks whether the rate limit has changed.
const LIMIT_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How often the source and the target are probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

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

        // Returns the seconds that the remaining debt needs. A rate of 0 is unlimited.
        let pay_off = |debt: &mut f64, per_second: u64| {
            if per_second == 0 {
                *debt = 0.0;
                return 0.0;
            }
            *debt = (*debt - elapsed * per_second as f64).max(0.0);
            *debt / per_second as f64
        };
        let for_rows = pay_off(&mut self.rows, limit.rows_per_second);
        let for_bytes = pay_off(&mut self.bytes, limit.bytes_per_second);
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
    pub readers: Mutex<ReaderCount>,
    /// All bytes that were counted so far.
    bytes: AtomicU64,
    /// Whether the readers must wait because a server is above its limit.
    overloaded: watch::Sender<bool>,
    /// Whether the last probe of [`Self::pause_while_overloaded`] found the history list above its limit.
    history_too_long: AtomicBool,
    /// The overload that was last logged. One load can call [`Self::pause_while_overloaded`] several times.
    reported: Mutex<Option<Overload>>,
}

impl Throttle {
    pub fn new(context: &SubtaskContext) -> Self {
        let debt = Mutex::new(Debt { updated_at: Instant::now(), rows: 0.0, bytes: 0.0 });

        Self {
            context: context.clone(),
            debt,
            readers: Mutex::new(ReaderCount::new(
                context.subtask.mydumper.threads,
                context.subtask.max_readers(),
            )),
            bytes: AtomicU64::new(0),
            overloaded: watch::Sender::new(false),
            history_too_long: AtomicBool::new(false),
            reported: Mutex::default(),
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

    /// Waits until no server is overloaded and the rate limit allows another batch, then counts the batch against the
    /// limit.
    pub async fn acquire(&self, rows: u64, bytes: u64) {
        self.wait().await;
        self.count(rows, bytes);
    }

    /// Waits until the servers' load and the rate limit allow another batch.
    pub async fn wait(&self) {
        // The wait cannot fail, because `self` owns the sender.
        drop(self.overloaded.subscribe().wait_for(|held| !held).await);
        self.wait_for_rate().await;
    }

    /// Waits until the rate limit allows another batch.
    pub async fn wait_for_rate(&self) {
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
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Takes back an estimate that was passed to [`Self::count`].
    pub fn refund(&self, rows: u64, bytes: u64) {
        let mut debt = self.debt.lock();
        debt.rows -= rows as f64;
        debt.bytes -= bytes as f64;
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub fn counted_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adapts the number of readers to their `rate`. Each reader needs a connection to each of the `servers`.
    pub async fn adapt_readers(&self, rate: f64, servers: &[&Endpoint]) {
        if self.is_overloaded() {
            self.readers.lock().undo_trial();
            return;
        }

        let mut spare = 0;
        if self.readers.lock().is_searching() {
            let counting = try_join_all(servers.iter().map(|server| read_spare_connections(server)));
            match QUERY_TIMEOUT.query("cannot count the free connections", counting).await {
                Ok(counts) => spare = counts.into_iter().min().unwrap_or(0),
                Err(failure) => info!(%failure, "adding no readers"),
            }
        }
        self.readers.lock().record(rate, spare as usize);
    }

    /// Probes the servers, and blocks the readers while one is above its limit. Passes the reason for each wait to
    /// `on_change`, and an empty text when the wait ends. Returns the failure of a probe that waiting cannot fix.
    pub async fn pause_while_overloaded(&self, on_change: impl Fn(&str)) -> Failure {
        let mut probe = OverloadProbe::new(&self.context);
        loop {
            let readers = self.readers.lock().get();
            let overload = match probe.find_overload(readers as u64).await {
                Ok(overload) => overload,
                // Treat an unreachable server as not overloaded. The readers' own connections decide whether it is
                // still reachable.
                Err(failure) if failure.retry_policy == RetryPolicy::Unreachable => {
                    warn!(%failure, "cannot check whether a server is overloaded");
                    None
                }
                Err(failure) => return failure,
            };

            self.history_too_long.store(overload == Some(Overload::History), Ordering::Relaxed);
            self.overloaded.send_replace(overload.is_some());
            if self.reported.lock().clone() != overload {
                let reason = overload.as_ref().map(Overload::to_string).unwrap_or_default();
                info!(throttled = overload.is_some(), reason, "the throttle has changed");
                on_change(&reason);
                *self.reported.lock() = overload;
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    /// Blocks the readers until [`Self::pause_while_overloaded`] has probed the servers once.
    pub fn blocked_until_probed(self) -> Self {
        self.overloaded.send_replace(true);
        self
    }

    /// Runs `pause` before a batch of `bytes` that needs an open snapshot. The pause is skipped while the history list
    /// is too long, because only closing the snapshot can shorten that list. `overdraft` sums the bytes of the batches
    /// that have skipped their pause. Returns false once that sum exceeds `MAX_SHORT_SNAPSHOT_BYTES`, and the caller
    /// must then close the snapshot.
    pub async fn pause_in_snapshot(
        &self,
        pause: impl Future<Output = ()>,
        bytes: u64,
        overdraft: &AtomicU64,
    ) -> bool {
        tokio::select! {
            biased;
            () = self.wait_for_long_history() => {
                overdraft.fetch_add(bytes, Ordering::Relaxed) + bytes <= MAX_SHORT_SNAPSHOT_BYTES
            }
            () = pause => true,
        }
    }

    /// Waits until [`Self::is_history_too_long`].
    pub async fn wait_for_long_history(&self) {
        while !self.is_history_too_long() {
            tokio::time::sleep(LIMIT_CHECK_INTERVAL).await;
        }
    }

    /// Returns whether a server is above its limit.
    pub fn is_overloaded(&self) -> bool {
        *self.overloaded.borrow()
    }

    /// Returns whether readers are paused for the source's history list, which cannot shrink while a snapshot is open.
    pub fn is_history_too_long(&self) -> bool {
        self.history_too_long.load(Ordering::Relaxed)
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
