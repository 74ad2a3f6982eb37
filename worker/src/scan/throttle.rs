//! How fast a load may go: bounds that a person sets, also while it runs, and what the databases can take.
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_proto::{
    error::{Code, Scope},
    worker::LoadLimit,
};
use mysql_async::Conn;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use super::QUERY_TIMEOUT;
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next, from_mysql},
    source, target,
};

/// How often a wait looks whether the bound is another one.
const LOOK: Duration = Duration::from_millis(200);
/// How often the databases are asked.
const ASK: Duration = Duration::from_secs(1);
/// Longest wait for the source to clean up before a new snapshot is opened: something else may keep it from that.
const PURGE: Duration = Duration::from_secs(600);

/// What was handed over and is not paid for by time yet.
struct Debt {
    at: Instant,
    rows: f64,
    bytes: f64,
}

impl Debt {
    /// How long nothing more may be handed over.
    fn wait(&mut self, now: Instant, limit: &LoadLimit) -> Duration {
        let passed = now.saturating_duration_since(self.at).as_secs_f64();
        self.at = now;
        let left = |owed: f64, per_second: u64| match per_second {
            0 => (0.0, 0.0),
            per_second => {
                let owed = (owed - passed * per_second as f64).max(0.0);
                (owed, owed / per_second as f64)
            }
        };
        let (rows, for_rows) = left(self.rows, limit.rows_per_second);
        let (bytes, for_bytes) = left(self.bytes, limit.bytes_per_second);
        (self.rows, self.bytes) = (rows, bytes);
        Duration::try_from_secs_f64(for_rows.max(for_bytes)).unwrap_or(Duration::MAX)
    }
}

/// What a person has said last; before, what the task file says.
fn limit(context: &SubtaskContext) -> LoadLimit {
    let said = context.desired.borrow().as_ref().and_then(|desired| desired.load_limit);
    said.unwrap_or(LoadLimit {
        rows_per_second: context.subtask.loader.max_rows_per_second,
        bytes_per_second: context.subtask.loader.max_bytes_per_second,
    })
}

/// Shared by the readers of one load.
pub struct Throttle<'a> {
    context: &'a SubtaskContext,
    owed: Mutex<Debt>,
    /// The target is slow for everybody.
    held: watch::Sender<bool>,
    /// Rows that this attempt began with: they are not copied again.
    kept: AtomicU64,
    /// Rows are read from a snapshot of the source.
    snapshot: bool,
}

impl<'a> Throttle<'a> {
    pub fn new(context: &'a SubtaskContext) -> Self {
        let owed = Mutex::new(Debt { at: Instant::now(), rows: 0.0, bytes: 0.0 });
        let snapshot = !context.subtask.task_mode.reads_files();
        Self { context, owed, held: watch::Sender::new(false), kept: AtomicU64::new(0), snapshot }
    }

    /// The limit, and how long nothing more may be handed over under it.
    pub fn state(&self) -> (LoadLimit, Duration) {
        let limit = limit(self.context);
        (limit, self.owed.lock().wait(Instant::now(), &limit))
    }

    /// Waits until so much more may be handed to the target.
    pub async fn pass(&self, rows: u64, bytes: u64) {
        // The sender lives as long as this.
        drop(self.held.subscribe().wait_for(|held| !held).await);
        loop {
            let (_, wait) = self.state();
            if wait.is_zero() {
                break;
            }
            tokio::time::sleep(wait.min(LOOK)).await;
        }
        let mut owed = self.owed.lock();
        owed.rows += rows as f64;
        owed.bytes += bytes as f64;
    }

    /// So many rows are at the target for good since earlier attempts.
    pub fn begins_with(&self, rows: u64) {
        self.kept.store(rows, Ordering::Release);
    }

    /// Lets go of the load while the target answers slowly. Ends with a failure where the source keeps too much for the load's
    /// snapshot: only closing it helps, and the load goes on from another one. For ever, where the task sets no bound.
    pub async fn watch(&self) -> Failure {
        let settings = &self.context.subtask.loader;
        if settings.max_target_latency.is_none() && settings.max_history_length == 0 {
            return std::future::pending().await;
        }
        loop {
            tokio::time::sleep(ASK).await;
            if let Some(most) = settings.max_target_latency {
                let slow = match self.answers_within(most).await {
                    Ok(answers) => !answers,
                    Err(failure) => return failure,
                };
                if self.held.send_replace(slow) != slow {
                    warn!(slow, bound = ?most, "the target's latency has crossed its bound: above it the load is held back");
                }
            }
            match self.history().await {
                Ok(length) if settings.max_history_length > 0 && length > settings.max_history_length => {
                    let message = format!(
                        "the source's history list has {length} entries, more than `max-history-length`: the load closes its \
                         snapshot, and goes on from a new one"
                    );
                    let failure = Failure::new(Code::LoadFailed, message).scope(Scope::Upstream);
                    if !self.context.lessons.gives_up_snapshot(self.kept.load(Ordering::Acquire)) {
                        return failure.next(Next::Retry);
                    }
                    // The attempt before came no further, and neither would the next one.
                    return failure.next(Next::Person).workaround(
                        "Please raise `max-history-length`: a table, or a part of it, takes longer to read than it allows. Then execute `resume-task`.",
                    );
                }
                Ok(_) => {}
                // Its own connections say whether the load can go on.
                Err(failure) if failure.next == Next::Unreachable => {
                    warn!(%failure, "the length of the source's history list can't be read");
                }
                Err(failure) => return failure,
            }
        }
    }

    /// On a connection of its own, as another client of the target would see it. An error where it would never answer.
    async fn answers_within(&self, most: Duration) -> Result<bool, Failure> {
        let mut conn = match target::connect(&self.context.subtask).await {
            Err(failure) if failure.next == Next::Unreachable => return Ok(false),
            conn => conn?,
        };
        let answer = tokio::time::timeout(most, conn.query_drop("SELECT 1")).await;
        drop(tokio::time::timeout(most, conn.disconnect()).await);
        Ok(matches!(answer, Ok(Ok(()))))
    }

    /// Waits until the source has cleaned up behind a former snapshot.
    pub async fn purged(&self) -> Result<(), Failure> {
        let most = self.context.subtask.loader.max_history_length;
        if most == 0 {
            return Ok(());
        }
        let begun = Instant::now();
        while begun.elapsed() < PURGE {
            let length = self.history().await?;
            if length <= most / 2 {
                return Ok(());
            }
            info!(length, "waiting for the source to shorten its history list");
            tokio::time::sleep(ASK).await;
        }
        Ok(())
    }

    /// Old versions of rows that the source keeps for open snapshots; 0 where nobody wants to know.
    async fn history(&self) -> Result<u64, Failure> {
        if self.context.subtask.loader.max_history_length == 0 || !self.snapshot {
            return Ok(0);
        }
        let doing = "read the length of the source's history list";
        let sql = match self.context.identity.flavor {
            Flavor::MariaDb => "SHOW GLOBAL STATUS LIKE 'Innodb_history_list_length'",
            Flavor::MySql => {
                "SELECT NAME, COUNT FROM information_schema.INNODB_METRICS WHERE NAME = 'trx_rseg_history_len'"
            }
        };
        let asking = async {
            let mut conn: Conn = source::connect(&self.context.source).await?;
            let found: Result<Option<(String, u64)>, _> = conn.query_first(sql).await;
            // It was only read from.
            drop(conn.disconnect().await);
            found.map_err(|e| from_mysql(&e, Scope::Upstream, doing))
        };
        Ok(QUERY_TIMEOUT.run(doing, asking).await?.map_or(0, |(_, length)| length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_pays_for_what_was_handed_over() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let limit = |rows_per_second, bytes_per_second| LoadLimit { rows_per_second, bytes_per_second };
        let mut owed = Debt { at: start, rows: 1000.0, bytes: 6000.0 };
        assert_eq!(owed.wait(after(0), &limit(100, 0)), Duration::from_secs(10));
        // Nothing is owed for what had no bound.
        assert_eq!(owed.wait(after(4), &limit(100, 1000)), Duration::from_secs(6));
        // Another bound counts at once.
        assert_eq!(owed.wait(after(4), &limit(600, 0)), Duration::from_secs(1));
        assert_eq!(owed.wait(after(5), &limit(600, 0)), Duration::ZERO);
    }
}
