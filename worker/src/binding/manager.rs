//! Reconciles the running sources with the leader's assignment.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_proto::worker::Assignment;
use dm_worker_core::context::Process;
use tokio::{sync::watch, time::MissedTickBehavior};
use tracing::{info, warn};

use super::source_actors::SourceActors;

/// How often the manager checks for lost masters and for unbound sources that have finished stopping.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(200);

/// Owns every bound source of this process.
pub(crate) struct SourceManager {
    process: Arc<Process>,
    assignment: watch::Receiver<Option<Arc<Assignment>>>,
    bound: BTreeMap<String, SourceActors>,
    leaving: BTreeMap<String, SourceActors>,
    masters_lost: bool,
}

impl SourceManager {
    pub(crate) fn new(process: Arc<Process>, assignment: watch::Receiver<Option<Arc<Assignment>>>) -> Self {
        Self { process, assignment, bound: BTreeMap::new(), leaving: BTreeMap::new(), masters_lost: false }
    }

    /// Reconciles until the process shuts down, then waits for all sources to drain.
    pub(crate) async fn run(mut self) {
        let mut tick = tokio::time::interval(RECONCILE_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let shutdown = self.process.shutdown.clone();

        loop {
            tokio::select! {
                changed = self.assignment.changed() => if changed.is_err() { break },
                _ = tick.tick() => {}
                () = shutdown.cancelled() => break,
            }
            self.check_master_contact();
            self.reconcile();
        }

        // The actors see the shutdown themselves, so the manager only waits for them.
        for (source_id, bound) in self.bound.into_iter().chain(self.leaving) {
            bound.join().await;
            info!(source = %source_id, "source released");
        }
    }

    /// Updates whether `master-loss-grace` has expired, and logs each change.
    fn check_master_contact(&mut self) {
        let lost = self.process.contact.is_lost();
        if lost && !self.masters_lost {
            warn!("stopping all subtasks: no contact with a master for longer than master-loss-grace");
        } else if !lost && self.masters_lost {
            info!("contact with a master is restored");
        }
        self.masters_lost = lost;
    }

    /// Starts, updates and stops sources to match the assignment. Stops all sources once no master has been
    /// in contact for `master-loss-grace`.
    fn reconcile(&mut self) {
        let Some(wanted) = self.assignment.borrow_and_update().clone() else { return };
        let sources: &[_] = if self.masters_lost { &[] } else { &wanted.sources };

        let gone: Vec<String> =
            self.bound.keys().filter(|id| !sources.iter().any(|s| s.source_id == **id)).cloned().collect();
        for source_id in gone {
            if let Some(bound) = self.bound.remove(&source_id) {
                info!(source = %source_id, "source is no longer bound to this worker");
                bound.withdraw();
                self.leaving.insert(source_id, bound);
            }
        }

        let statuses = &self.process.statuses;
        self.leaving.retain(|source_id, bound| {
            let released = bound.is_released();
            if released {
                statuses.release_source(source_id);
                info!(source = %source_id, "source released");
            }
            !released
        });

        for source in sources {
            // The subtasks of the source's previous binding must exit first. The next tick retries.
            if self.leaving.contains_key(&source.source_id) {
                continue;
            }
            let process = &self.process;
            self.bound
                .entry(source.source_id.clone())
                .or_insert_with(|| {
                    info!(source = %source.source_id, epoch = source.epoch, "source bound");
                    process.statuses.forget_source(&source.source_id);
                    SourceActors::new(Arc::clone(process), &source.source_id)
                })
                .update(source);
        }
    }
}
