//! The background verification: a replicating task compares its tables again and again, and only reports.
//!
//! | module | job |
//! |---|---|
//! | this one | rests, gives way to other work, and asks the leader for a share of the servers' time |
//! | `pass` | compares the tables that are due, and stores their results and its progress in the ledger |
//! | `failures` | raises a finding while it keeps failing |
//!
//! The comparison itself needs two more parts, which are therefore outside this module: `crate::pacer` pauses between
//! reads, and `crate::exclusions` decides which tasks and tables are not verified by default.
mod failures;
mod pass;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_proto::{
    config::{BackgroundShare, SubtaskConfig},
    pb::DiffStage,
    worker::VerificationShares,
};
use dm_worker_core::{
    context::SubtaskContext,
    status::{BackgroundState, SubtaskStatus},
    verification,
};
use dm_worker_db::failure::Failure;
use futures::future::BoxFuture;
use tokio::time::sleep;
use tracing::{info, warn};

use self::{failures::FailureCount, pass::Pass};
use crate::{
    context::spawn,
    exclusions::{self, find_task_exclusion},
    pacer::Pacer,
};

const REST_BETWEEN_PASSES: Duration = Duration::from_secs(600);
/// Leaves a starting stream time to catch up, and a user's first diff time to begin. It is also the delay after an error.
const START_DELAY: Duration = Duration::from_secs(60);
/// The verification pauses while replication lags by more than this, because the stream then needs the servers more.
const MAX_LAG_SECONDS: u64 = 5;
const GIVE_WAY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the state to report until the subtask's sync unit runs.
pub fn initial_background_state(subtask: &SubtaskConfig) -> BackgroundState {
    match subtask.diff.background {
        BackgroundShare::Off => exclusions::turned_off(subtask),
        _ => BackgroundState::without_stream(),
    }
}

/// Verifies the subtask's tables until the future is dropped. Returns at once if the verification is off.
pub fn verify_in_background(context: &SubtaskContext) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let Some(share) = context.subtask.diff.background.per_mille() else { return };
        let _reset = ResetOnDrop(&context.status);

        let failures = Arc::new(FailureCount::new(Arc::clone(&context.status)));
        let verifier = BackgroundVerifier {
            context: context.clone(),
            pacer: Arc::new(Pacer::new(share)),
            failures: Arc::clone(&failures),
        };

        if let Err(failure) = spawn(verifier.run()).await {
            failures.report(&failure);
        }
    })
}

/// Withdraws the request for a share when the sync unit ends.
struct ResetOnDrop<'a>(&'a SubtaskStatus);

impl Drop for ResetOnDrop<'_> {
    fn drop(&mut self) {
        let is_off = matches!(*self.0.verification.background.lock(), Some(BackgroundState::Off { .. }));
        if !is_off {
            self.0.set_background(BackgroundState::without_stream());
        }
    }
}

struct BackgroundVerifier {
    context: SubtaskContext,
    pacer: Arc<Pacer>,
    failures: Arc<FailureCount>,
}

impl BackgroundVerifier {
    async fn run(self) {
        let status = &self.context.status;
        status.set_background(BackgroundState::Resting);
        if let Some(off) = self.retry(|| Box::pin(find_task_exclusion(&self.context))).await {
            return status.set_background(off);
        }

        sleep(rest_time(START_DELAY)).await;
        loop {
            self.retry(|| Box::pin(self.rest_and_run_pass())).await;
        }
    }

    /// Repeats a step until it succeeds, and raises a finding if it keeps failing.
    async fn retry<'a, T>(&self, step: impl Fn() -> BoxFuture<'a, Result<T, Failure>>) -> T {
        let status = &self.context.status;
        loop {
            let failure = match step().await {
                Ok(result) => {
                    self.failures.record_progress();
                    return result;
                }
                Err(failure) => failure,
            };

            warn!(%failure, "the background verification was interrupted and will resume; replication continues");
            status.set_background(BackgroundState::Waiting("it retries after an error".to_owned()));
            self.failures.record_failure(&failure);
            sleep(rest_time(START_DELAY)).await;
        }
    }

    /// Waits until a pass is due, and runs or resumes it until it ends.
    async fn rest_and_run_pass(&self) -> Result<(), Failure> {
        let context = &self.context;
        verification::current_serial(context).await?;

        if let Some(ended_at_ms) = context.status.verification.read(|ledger| ledger.passes().ended_at_ms) {
            context.status.set_background(BackgroundState::Resting);
            let rested = Duration::from_millis(verification::unix_time_ms().saturating_sub(ended_at_ms));
            sleep(rest_time(REST_BETWEEN_PASSES).saturating_sub(rested)).await;
        }

        loop {
            let source_files = self.wait_for_share().await;
            let mut pass =
                Pass::new(context, &source_files, Arc::clone(&self.pacer), Arc::clone(&self.failures))?;

            let outcome = tokio::select! {
                outcome = Box::pin(pass.run()) => Some(outcome),
                () = self.until_must_give_way() => None,
            };
            self.pacer.stop_working();

            let Some(outcome) = outcome else {
                pass.save().await?;
                continue;
            };
            outcome?;
            info!("a pass of the background verification has ended");
            return Ok(());
        }
    }

    /// Waits until nothing has priority and the leader has assigned a share. Returns the files of the task's sources.
    async fn wait_for_share(&self) -> BTreeMap<String, String> {
        let SubtaskContext { status, identity, profile, process, task, .. } = &self.context;
        loop {
            if let Some(reason) = self.reason_to_give_way() {
                status.set_background(BackgroundState::Waiting(reason.to_owned()));
            } else {
                let servers = [identity.server().text, profile.server.text.clone()];
                status.set_background(BackgroundState::Comparing { servers });
                let shares = process.verification_shares.borrow();
                if self.apply_share(&shares) {
                    let Some(sources) = shares.tasks.get(task) else { return BTreeMap::new() };
                    return sources.files.clone().into_iter().collect();
                }
            }
            sleep(GIVE_WAY_POLL_INTERVAL).await;
        }
    }

    async fn until_must_give_way(&self) {
        while self.reason_to_give_way().is_none() {
            // A new leader assigns the shares a moment after its election, so a missing share is ignored here. The
            // previous share holds until then.
            self.apply_share(&self.context.process.verification_shares.borrow());
            sleep(GIVE_WAY_POLL_INTERVAL).await;
        }
    }

    /// Passes this subtask's share to the pacer. Returns false if the leader has assigned none.
    fn apply_share(&self, shares: &VerificationShares) -> bool {
        let SubtaskContext { task, source_id, .. } = &self.context;
        let own = shares.shares.iter().find(|share| share.task == *task && share.source_id == *source_id);
        let Some(share) = own else { return false };
        self.pacer.divide_among(share.subtasks);
        true
    }

    fn reason_to_give_way(&self) -> Option<&'static str> {
        let status = &self.context.status;
        if self.context.desired.borrow().as_ref().is_none_or(|desired| desired.switching) {
            Some("a switch is in progress")
        } else if status.diff.stage() == DiffStage::DiffRunning {
            Some("a diff is in progress")
        } else if status.verification.read(|ledger| ledger.healing_tables().next().is_some()) {
            Some("the task is healing a table")
        } else if status.sync.lag_seconds() > MAX_LAG_SECONDS {
            Some("replication lags")
        } else {
            None
        }
    }
}

/// Returns `usual`, unless a test has set another time.
fn rest_time(usual: Duration) -> Duration {
    #[cfg(feature = "test-switches")]
    if let Some(time) = dm_worker_core::test_switches::background_rest() {
        return time;
    }
    usual
}
