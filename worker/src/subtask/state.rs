//! The pure state machine of a subtask. The actor executes its decisions.
use std::time::Duration;

use dm_proto::worker::Stage;
use dm_worker_core::desired::DesiredSubtask;
use dm_worker_db::failure::Failure;
use tokio::time::Instant;

use super::{
    failures::{FailureHistory, RetryCondition},
    purpose::Purpose,
};

/// The state of a subtask on this worker. `A` is the handle of a running attempt.
#[derive(Debug, PartialEq)]
pub(super) enum State<A> {
    /// No attempt has been made for the desired state.
    New,
    /// Nothing has to run.
    Paused,
    Attempting(A),
    /// The last attempt has failed.
    Waiting(Waiting),
    /// The units have completed the work for `desired`. `paused` is set if the task was paused afterwards.
    Finished {
        desired: Box<DesiredSubtask>,
        paused: bool,
    },
}

/// The parameters of an attempt.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct AttemptPlan {
    pub purpose: Purpose,
    pub desired: DesiredSubtask,
    /// The failures of the preceding attempts.
    pub failures: FailureHistory,
    /// The stage to report until the attempt sets another one.
    pub stage: Stage,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Waiting {
    purpose: Purpose,
    failures: FailureHistory,
    pub until: RetryCondition,
    /// The stage to report while waiting.
    pub stage: Stage,
}

impl<A> State<A> {
    /// Plans the next attempt. Returns `None` if one is running, the retry condition is not met, or the work
    /// is finished.
    pub(super) fn plan(
        &self,
        desired: &DesiredSubtask,
        purpose: Purpose,
        now: Instant,
    ) -> Option<AttemptPlan> {
        let is_stopping = desired.stage == Stage::Stopped;
        let failures = match self {
            Self::New | Self::Paused => FailureHistory::default(),
            Self::Attempting(_) => return None,
            Self::Finished { desired: previous, .. } => {
                if purpose == Purpose::Units && previous.allows_same_attempt(desired) {
                    return None;
                }
                FailureHistory::default()
            }
            Self::Waiting(waiting) if waiting.purpose != purpose => FailureHistory::default(),
            // An operator who stops the task will not fix the failed takeover, so do not wait.
            Self::Waiting(Waiting {
                until: RetryCondition::Resume(_) | RetryCondition::Epoch(_), ..
            }) if is_stopping => FailureHistory::default(),
            Self::Waiting(waiting) if waiting.outlasts_new_logins(desired) => return None,
            Self::Waiting(waiting) if !waiting.until.is_met(desired, now) => return None,
            Self::Waiting(Waiting { until: RetryCondition::Resume(_), .. }) => FailureHistory::default(),
            Self::Waiting(waiting) => waiting.failures.clone(),
        };

        let stage = self.initial_stage(purpose, is_stopping, &failures);
        Some(AttemptPlan { purpose, desired: desired.clone(), failures, stage })
    }

    /// Returns the stage to report when the next attempt starts. `Running` is reported only once a unit runs,
    /// but is kept, with its error, across retries.
    fn initial_stage(&self, purpose: Purpose, is_stopping: bool, failures: &FailureHistory) -> Stage {
        let current = match self {
            Self::Paused | Self::Finished { paused: true, .. } => Stage::Paused,
            Self::Waiting(waiting) => waiting.stage,
            Self::New | Self::Attempting(_) | Self::Finished { .. } => Stage::New,
        };

        match (purpose, current) {
            // `Paused` is reported only after fencing, or after repeated failures to fence.
            (Purpose::Fence, Stage::Paused) if failures.any() => Stage::Paused,
            (Purpose::Fence, _) if is_stopping => Stage::Stopping,
            (Purpose::Fence, _) => Stage::Pausing,
            (Purpose::Units, Stage::Running) => Stage::Running,
            (Purpose::Units, Stage::Paused) => Stage::Resuming,
            (Purpose::Units, _) => Stage::New,
        }
    }

    /// Enters the paused state, but remembers if the subtask has finished.
    pub(super) fn pause(&mut self) {
        match self {
            Self::Finished { paused, .. } => *paused = true,
            state => *state = Self::Paused,
        }
    }
}

impl AttemptPlan {
    /// Returns whether the attempt can continue unchanged under a new desired state and purpose.
    pub(super) fn is_valid_for(&self, desired: &DesiredSubtask, purpose: Option<Purpose>) -> bool {
        purpose == Some(self.purpose) && desired.allows_same_attempt(&self.desired)
    }

    /// Returns the waiting state after this attempt has failed. Returns `None` to give up, if the task is
    /// being stopped and its target cannot be taken over.
    pub(super) fn after_failure(
        mut self,
        failure: &Failure,
        ran_for: Duration,
        is_stopping: bool,
        now: Instant,
    ) -> Option<Waiting> {
        let next = self.purpose.adjust_retry_policy(failure.retry_policy, is_stopping, &self.desired);
        let (until, stage) =
            self.failures.add(&failure.clone().retry_policy(next), ran_for, &self.desired, now);

        let stage = match self.purpose {
            Purpose::Fence
                if is_stopping && (stage == Stage::Paused || matches!(until, RetryCondition::Epoch(_))) =>
            {
                return None;
            }
            Purpose::Fence if is_stopping => Stage::Stopping,
            // Stay in `Pausing` while retrying, because a previous owner can write until a takeover succeeds.
            Purpose::Fence if stage != Stage::Paused => Stage::Pausing,
            _ => stage,
        };
        Some(Waiting { purpose: self.purpose, failures: self.failures, until, stage })
    }
}

impl Waiting {
    /// Returns whether the subtask keeps waiting for the operator although it has new passwords. They fix only
    /// a login, and the operator may be in the middle of repairing any other error.
    fn outlasts_new_logins(&self, desired: &DesiredSubtask) -> bool {
        let RetryCondition::Resume(previous) = &self.until else { return false };
        !self.failures.last_concerns_login()
            && previous.resume_serial == desired.resume_serial
            && previous.differs_only_in_logins(desired)
    }

    /// Returns whether the subtask is reported as paused but retries automatically.
    pub(super) fn resumes_automatically(&self) -> bool {
        self.stage == Stage::Paused && matches!(self.until, RetryCondition::Time(_))
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::error::Code;

    use super::*;
    use dm_worker_db::failure::RetryPolicy;

    fn desired(stage: Stage, epoch: u64, resume_serial: u64) -> DesiredSubtask {
        DesiredSubtask { stage, epoch, resume_serial, ..DesiredSubtask::default() }
    }

    /// Returns the state after an attempt in epoch 1 has failed with the retry policy `next`.
    fn waiting(purpose: Purpose, next: RetryPolicy, now: Instant) -> State<()> {
        let desired = desired(Stage::Running, 1, 0);
        let plan = AttemptPlan { purpose, desired, failures: FailureHistory::default(), stage: Stage::New };
        let failure = Failure::new(Code::BinlogRead, "broken").retry_policy(next);
        State::Waiting(plan.after_failure(&failure, Duration::ZERO, false, now).unwrap())
    }

    #[test]
    fn each_state_plans_the_expected_attempt_and_stage() {
        use Purpose::{Fence, Units};
        let (now, later) = (Instant::now(), Instant::now() + Duration::from_secs(9));
        let finished = |paused| State::Finished { desired: Box::new(desired(Stage::Running, 1, 0)), paused };
        let (running, paused, stopped) = (Stage::Running, Stage::Paused, Stage::Stopped);
        // State, desired stage, epoch and resume serial, purpose, and the stage of the attempt that follows.
        let table = [
            (State::New, (running, 1, 0), Units, Some(Stage::New)),
            (State::New, (paused, 1, 0), Fence, Some(Stage::Pausing)),
            (State::New, (stopped, 1, 0), Fence, Some(Stage::Stopping)),
            (State::Paused, (running, 1, 0), Units, Some(Stage::Resuming)),
            (State::Attempting(()), (running, 1, 0), Units, None),
            (finished(false), (running, 1, 0), Units, None),
            (finished(false), (running, 2, 0), Units, Some(Stage::New)),
            (finished(true), (running, 2, 0), Units, Some(Stage::Resuming)),
            // A failure that needs the operator waits for a resume, a new binding or a stop.
            (waiting(Units, RetryPolicy::Manual, now), (running, 1, 0), Units, None),
            (waiting(Units, RetryPolicy::Manual, now), (running, 1, 1), Units, Some(Stage::Resuming)),
            (waiting(Units, RetryPolicy::Manual, now), (running, 2, 0), Units, Some(Stage::Resuming)),
            (waiting(Fence, RetryPolicy::Manual, now), (paused, 1, 0), Fence, None),
            (waiting(Fence, RetryPolicy::Manual, now), (stopped, 1, 0), Fence, Some(Stage::Stopping)),
            // The target has another owner.
            (waiting(Units, RetryPolicy::Fenced(7), now), (running, 7, 1), Units, None),
            (waiting(Units, RetryPolicy::Fenced(7), now), (running, 8, 0), Units, Some(Stage::New)),
            // The purpose has changed.
            (waiting(Units, RetryPolicy::Fenced(7), now), (paused, 1, 0), Fence, Some(Stage::Pausing)),
            // A backoff ends without intervention.
            (waiting(Units, RetryPolicy::Unreachable, later), (running, 1, 0), Units, None),
            (
                waiting(Units, RetryPolicy::Unreachable, now - Duration::from_secs(1)),
                (running, 1, 0),
                Units,
                Some(Stage::Running),
            ),
            // Only the leader's confirmation ends this wait.
            (
                waiting(Units, RetryPolicy::Displaced, now - Duration::from_secs(9)),
                (running, 1, 0),
                Units,
                None,
            ),
        ];
        for (state, (stage, epoch, serial), purpose, expected) in table {
            let plan = state.plan(&desired(stage, epoch, serial), purpose, now);
            assert_eq!(plan.map(|p| p.stage), expected, "{state:?} {stage:?} {epoch} {serial}");
        }
    }

    #[test]
    fn a_stopped_task_does_not_wait_for_a_target_that_cannot_be_taken_over() {
        let plan = AttemptPlan {
            purpose: Purpose::Fence,
            desired: desired(Stage::Stopped, 1, 0),
            failures: FailureHistory::default(),
            stage: Stage::Stopping,
        };
        let failed = |next| {
            let failure = Failure::new(Code::DatabaseOpen, "refused").retry_policy(next);
            plan.clone().after_failure(&failure, Duration::ZERO, true, Instant::now())
        };
        assert_eq!(failed(RetryPolicy::Fenced(3)), None);
        assert_eq!(
            failed(RetryPolicy::Manual).map(|w| w.stage),
            Some(Stage::Stopping),
            "the takeover is retried a few times"
        );
    }

    #[test]
    fn a_finished_subtask_stays_finished_through_a_pause() {
        let mut state: State<()> = State::Finished { desired: Box::default(), paused: false };
        state.pause();
        assert_eq!(state, State::Finished { desired: Box::default(), paused: true });
        let mut state: State<()> = State::New;
        state.pause();
        assert_eq!(state, State::Paused);
    }
}
