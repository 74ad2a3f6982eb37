//! Decides when the target is inspected, and keeps a lock wait in the status across retries and attempts.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::pb::LockWait;
use dm_target::ConnectionActivity;
use dm_worker_core::{desired::DesiredSubtask, status::SubtaskStatus};
use tokio::{sync::watch, time::sleep};
use tracing::{info, warn};

use super::inspect::{Waiter, find_lock_wait};

/// A request of this age is overdue. It has then had a lock wait timeout if it waits for a row lock.
const OVERDUE_AFTER: Duration = Duration::from_secs(3);
/// How often the connections are checked in memory. An interval that divides the lock wait timeout could miss every wait.
const CHECK_INTERVAL: Duration = Duration::from_millis(700);
/// The delay between inspections grows to this limit, because a DDL statement can be slow for hours.
const MAX_INSPECTION_DELAY: Duration = Duration::from_secs(5);
/// How long a wait stays reported without confirmation. The next attempt needs this time to reach the lock again.
const MAX_UNCONFIRMED_TIME: Duration = Duration::from_secs(15);

/// The wait that the status shows.
struct ReportedWait {
    wait: LockWait,
    waiter: Waiter,
    since: Instant,
    confirmed_at: Instant,
}

impl ReportedWait {
    /// Returns false once the waiting request has succeeded. Closing its connection does not end the wait.
    fn persists(&self) -> bool {
        self.waiter.is_pending() && self.confirmed_at.elapsed() < MAX_UNCONFIRMED_TIME
    }
}

/// Keeps the lock wait in `status` current.
pub(crate) async fn watch_locks(
    status: Arc<SubtaskStatus>,
    desired: watch::Receiver<Option<DesiredSubtask>>,
) -> ! {
    let mut reported: Option<ReportedWait> = None;
    let mut next_inspection = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        let connections = status.target_activity.connections();
        let waiters = overdue_requests(&connections);

        if let Some(oldest) = waiters.first()
            && Instant::now() >= next_inspection
        {
            let Some(desired) = desired.borrow().clone() else { continue };
            let own = connections.iter().map(|connection| connection.id).collect();
            if let Some((waiter, wait)) =
                Box::pin(find_lock_wait(&desired, status.source_id(), &waiters, own)).await
            {
                reported = Some(confirm(reported, waiter, wait));
            }
            next_inspection =
                Instant::now() + (oldest.request.since.elapsed() / 20).min(MAX_INSPECTION_DELAY);
        }

        if reported.as_ref().is_some_and(|reported| !reported.persists()) {
            reported = None;
            info!("the task is no longer blocked by a lock on the target");
        }
        status.set_lock_wait(
            reported.as_ref().map(|r| LockWait { seconds: r.since.elapsed().as_secs(), ..r.wait.clone() }),
        );
    }
}

/// Returns the overdue requests, the oldest first.
fn overdue_requests(connections: &[ConnectionActivity]) -> Vec<Waiter> {
    let pending =
        connections.iter().filter_map(|c| Some(Waiter { request: c.pending()?, connection: c.clone() }));
    let mut waiters: Vec<Waiter> =
        pending.filter(|waiter| waiter.request.since.elapsed() >= OVERDUE_AFTER).collect();
    waiters.sort_by_key(|waiter| waiter.request.since);
    waiters
}

/// Replaces the reported wait but keeps its start, and logs a change of the blocking sessions.
fn confirm(previous: Option<ReportedWait>, waiter: Waiter, wait: LockWait) -> ReportedWait {
    let ids = |wait: &LockWait| wait.sessions.iter().map(|session| session.id).collect::<Vec<_>>();
    if previous.as_ref().is_none_or(|previous| ids(&previous.wait) != ids(&wait)) {
        warn!(lock = wait.lock, table = wait.table, sessions = ?ids(&wait), guessed = wait.sessions_guessed, "the task is blocked by a lock on the target");
    }
    let since = previous.map_or(waiter.request.since, |previous| previous.since);
    ReportedWait { wait, waiter, since, confirmed_at: Instant::now() }
}
