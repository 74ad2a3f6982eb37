//! Brings the sync unit to a snapshot of the source, so that the window of a pair is as small as possible.
use std::time::{Duration, Instant};

use dm_binlog::BinlogPosition;
use dm_proto::worker::Stage;
use dm_worker_core::context::{HeldAt, Hold, SnapshotBounds, SubtaskContext};
use parking_lot::Mutex;

/// How long a snapshot stays open while the task catches up with it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// A running task that applies nothing for this long, although it is behind, is treated like a paused one.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a waiting diff checks that the task is still running.
const STAGE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Observes whether waiting for the sync unit is worthwhile.
#[derive(Default)]
pub(super) struct Alignment {
    /// Set once a wait for the sync unit has timed out.
    blocked: Mutex<Option<Blockage>>,
}

struct Blockage {
    /// The applied position at which waits have timed out.
    position: BinlogPosition,
    /// When the first of those waits began.
    since: Instant,
}

fn applied_position(context: &SubtaskContext) -> BinlogPosition {
    let (_source_end, applied) = context.status.sync.positions();
    applied
}

impl Alignment {
    /// Returns whether the task is applying the binlog, or is about to.
    pub(super) fn is_applying(&self, context: &SubtaskContext) -> bool {
        let is_stalled = |blockage: &Blockage| {
            blockage.since.elapsed() > STALL_TIMEOUT && blockage.position == applied_position(context)
        };
        context.subtask.task_mode.syncs()
            && matches!(context.status.stage(), Stage::New | Stage::Resuming | Stage::Running)
            && !self.blocked.lock().as_ref().is_some_and(is_stalled)
    }

    /// Stops the sync unit, immediately or `after` a snapshot. Returns `None` if it does not stop in time.
    pub(super) async fn stop(
        &self,
        context: &SubtaskContext,
        hold: &Hold<'_>,
        after: Option<SnapshotBounds>,
    ) -> Option<HeldAt> {
        let started = Instant::now();
        let catches_up = after.is_some();
        let mut stopping = std::pin::pin!(hold.stop(after));
        while started.elapsed() < CATCH_UP_TIMEOUT && self.is_applying(context) {
            if let Ok(held) = tokio::time::timeout(STAGE_POLL_INTERVAL, &mut stopping).await {
                if catches_up {
                    *self.blocked.lock() = None;
                }
                context.status.diff.update(|summary| summary.waiting.clear());
                return held;
            }
            context.status.diff.set_waiting("the task has not caught up with the source");
        }
        context.status.diff.update(|summary| summary.waiting.clear());

        let applied = applied_position(context);
        let mut blocked = self.blocked.lock();
        let is_new_position = blocked.as_ref().is_none_or(|blockage| blockage.position != applied);
        if started.elapsed() >= CATCH_UP_TIMEOUT && is_new_position {
            *blocked = Some(Blockage { position: applied, since: started });
        }
        None
    }
}
