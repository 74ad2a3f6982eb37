//! Reconciles a source's relay log with its desired state.
use std::{sync::Arc, time::Duration};

use dm_proto::{config::SourceConfig, worker::Stage};
use dm_relay::RelayAvailability;
use dm_worker_core::{
    context::{Backoff, Process},
    status::RelayStatus,
};
use dm_worker_db::failure::{Failure, RetryPolicy};
use tokio::{sync::watch, time::Instant};
use tracing::warn;

use super::{
    desired::DesiredRelay,
    interruption::{Interruption, InterruptionKind},
    retention::purge_periodically,
    shared_writer::SharedWriter,
};
use crate::resumes::Resumes;

/// The retry delay on a full disk. It is long because reopening the log reads a whole file.
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Owns the only writer of the log.
pub(crate) struct RelayActor {
    pub(super) process: Arc<Process>,
    pub(super) source_id: String,
    pub(super) status: Arc<RelayStatus>,
    desired: watch::Receiver<Option<DesiredRelay>>,
    /// The writer is kept across reconnects to the source.
    pub(super) writer: Option<SharedWriter>,
}

impl RelayActor {
    pub(crate) fn new(
        process: Arc<Process>,
        source_id: &str,
        desired: watch::Receiver<Option<DesiredRelay>>,
        status: Arc<RelayStatus>,
    ) -> Self {
        Self { process, source_id: source_id.to_owned(), status, desired, writer: None }
    }

    /// Writes and purges the relay log until the desired state is withdrawn or the process shuts down. No
    /// write is in progress afterwards.
    pub(crate) async fn run(mut self) {
        let process = Arc::clone(&self.process);
        let source_id = self.source_id.clone();
        let status = Arc::clone(&self.status);
        let desired = self.desired.clone();

        tokio::select! {
            () = self.reconcile() => {}
            never = purge_periodically(&process, &source_id, &status, desired) => never,
        }
        self.process.metrics.relay.forget(&self.source_id);
    }

    /// Starts, stops and retries the relay stream according to the desired state, until it is withdrawn or
    /// the process shuts down.
    async fn reconcile(&mut self) {
        let mut backoff = Backoff::default();
        let mut tried = None;
        let mut resumes = Resumes::new(format!("relay {}", self.source_id));
        let shutdown = self.process.shutdown.clone();
        loop {
            let Some(desired) = self.desired.borrow_and_update().clone() else { break };
            if shutdown.is_cancelled() {
                break;
            }

            resumes.observe(desired.resume_serial);
            let (interruption, ran_for) = match desired.resolve() {
                Ok((Stage::Running, source)) => {
                    // An error stays visible during retries with the same desired state.
                    if tried.as_ref() != Some(&desired) {
                        tried = Some(desired.clone());
                        self.status.set_stage(Stage::New, desired.resume_serial, None);
                        backoff = Backoff::default();
                    }
                    let began = Instant::now();
                    (resumes.scope(Box::pin(self.attempt(&desired, source))).await, began.elapsed())
                }
                Ok((stage, _)) => {
                    tried = None;
                    self.stop_writing(stage, desired.resume_serial, None).await;
                    (None, Duration::ZERO)
                }
                Err(error) => (Some(Failure::from(error).into()), Duration::ZERO),
            };

            let retry_delay = match interruption {
                // The desired state has changed, or the process is shutting down.
                None if self.desired.has_changed().unwrap_or(true) || shutdown.is_cancelled() => continue,
                None => None,
                Some(interruption) => {
                    self.handle_failure(&desired, interruption, backoff.next_delay(ran_for)).await
                }
            };

            let pause = async {
                match retry_delay {
                    Some(pause) => tokio::time::sleep(pause).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = self.desired.changed() => {}
                () = shutdown.cancelled() => {}
                () = pause => {}
            }
        }
        self.stop_writing(Stage::Stopped, 0, None).await;
    }

    /// Relays the source's binlog and returns the error that ends it, or `None` if the desired state changes
    /// or the process shuts down.
    async fn attempt(&mut self, desired: &DesiredRelay, source: Arc<SourceConfig>) -> Option<Interruption> {
        let mut changes = self.desired.clone();
        let shutdown = self.process.shutdown.clone();
        tokio::select! {
            interruption = self.follow(source, desired.resume_serial) => Some(interruption),
            _ = changes.changed() => None,
            () = shutdown.cancelled() => None,
        }
    }

    /// Closes the writer, tells readers that the log has stopped growing, and reports `stage`.
    async fn stop_writing(&mut self, stage: Stage, resume_serial: u64, failure: Option<&Failure>) {
        let stop_readers =
            || self.status.log().inspect(|log| log.set_availability(RelayAvailability::Inactive));

        // Readers are stopped before the writer is closed, so that they need not wait for a slow disk.
        stop_readers();

        if let Some(writer) = self.writer.take()
            && let Err(interruption) = writer.close().await
        {
            warn!(error = %interruption.failure, "cannot update relay.meta");
        }

        // A write that was in progress may have marked the log as growing again. Readers would then wait for more
        // events forever, so they are stopped once more.
        stop_readers();
        self.status.set_stage(stage, resume_serial, failure);
    }

    /// Reports an interruption and pauses the relay log, unless the writer is open and the source is merely
    /// unreachable. Returns the retry delay (`pause`, or a fixed delay on a full disk), or `None` if the
    /// operator must intervene.
    async fn handle_failure(
        &mut self,
        desired: &DesiredRelay,
        interruption: Interruption,
        pause: Duration,
    ) -> Option<Duration> {
        let failure = &interruption.failure;
        let unreachable = failure.retry_policy == RetryPolicy::Unreachable && self.writer.is_some();
        warn!(error = %failure, "relay log interrupted");
        self.process.metrics.relay.count_exit(failure);

        if unreachable {
            // Readers can continue with the events that are already stored.
            if let Some(log) = self.status.log() {
                log.set_availability(RelayAvailability::SourceUnreachable);
            }
            self.status.set_stage(Stage::Running, desired.resume_serial, Some(failure));
            return Some(pause);
        }

        self.stop_writing(Stage::Paused, desired.resume_serial, Some(failure)).await;
        match failure.retry_policy {
            RetryPolicy::Manual => None,
            _ if interruption.kind == InterruptionKind::DiskFull => Some(DISK_FULL_RETRY_DELAY),
            _ => Some(pause),
        }
    }
}
