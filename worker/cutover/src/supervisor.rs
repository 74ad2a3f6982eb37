//! Runs one coordinator for each switch and epoch that the leader assigns.
use std::sync::Arc;

use dm_proto::worker::AssignedCutover;
use dm_worker_core::context::Process;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::{journal::Journal, protocol::Coordinator, steps::Steps};

/// A cutover's part of an assignment.
#[derive(Clone, PartialEq)]
pub struct DesiredCutover {
    pub epoch: u64,
    pub assigned: AssignedCutover,
}

impl DesiredCutover {
    /// Returns the name of the cutover's task.
    pub fn task(&self) -> &str {
        self.status().map_or("", |cutover| &cutover.task)
    }

    fn status(&self) -> Option<&dm_proto::pb::Cutover> {
        self.assigned.record.as_ref()?.cutover.as_ref()
    }

    fn coordinator_key(&self) -> (u64, Option<u64>) {
        (self.epoch, self.status().map(|cutover| cutover.id))
    }
}

/// Coordinates a task's cutover until it is withdrawn or the process shuts down.
pub fn supervise_cutover(
    process: Arc<Process>,
    source_id: String,
    mut desired: watch::Receiver<Option<DesiredCutover>>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        while !process.stopping() {
            let Some(first) = desired.borrow_and_update().clone() else { return };

            let (records, record) = watch::channel(first.assigned.record.clone().unwrap_or_default());
            let (assignments, assigned) = watch::channel(first.assigned.clone());

            let reporter = Arc::clone(&process);
            let reported_source = source_id.clone();
            let epoch = first.epoch;
            let journal = Journal::new(record, move |report| {
                reporter.statuses.set_cutover(&reported_source, epoch, report)
            });

            // The coordinator receives the assignments of its own switch and epoch. Any other assignment stops it.
            let stop = process.shutdown.child_token();
            let forward_assignments = async {
                while let Some(Ok(())) = stop.run_until_cancelled(desired.changed()).await {
                    let Some(next) = desired.borrow().clone() else { break };
                    if next.coordinator_key() != first.coordinator_key() {
                        break;
                    }
                    let assigned = next.assigned;
                    records.send_replace(assigned.record.clone().unwrap_or_default());
                    assignments.send_replace(assigned);
                }
                stop.cancel();
            };

            let coordinator = Coordinator::new(journal, Steps::new(Arc::clone(&process), assigned));
            tokio::join!(Box::pin(coordinator.run(stop.clone())), forward_assignments);

            process.statuses.remove_cutover(&source_id, first.task());
            if desired.has_changed().is_err() {
                return;
            }
        }
    })
}
