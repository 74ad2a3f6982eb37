//! Decides from consecutive failures when a subtask retries.
use std::time::Duration;

use dm_proto::{error::Code, worker::Stage};
use dm_worker_core::{context::Backoff, desired::DesiredSubtask};
use dm_worker_db::failure::{Failure, RetryPolicy};
use tokio::time::Instant;

/// After this many identical consecutive failures, the subtask is reported as paused.
const MAX_IDENTICAL_FAILURES: u32 = 5;
/// An attempt that runs this long resets the failure count.
const HEALTHY_RUN_TIME: Duration = Duration::from_secs(60);

const CONNECTION_CODES: [Code; 3] =
    [Code::DatabaseOpen, Code::DatabaseBadConnection, Code::DatabaseInvalidConnection];

/// The condition for the next attempt.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum RetryCondition {
    /// The backoff ends at this time.
    Time(Instant),
    /// The operator resumes the task, or the configuration differs from this one.
    Resume(Box<DesiredSubtask>),
    /// The binding gets a higher epoch than this one, which was found on the target.
    Epoch(u64),
    /// Two more messages of a leader under the same binding.
    Confirmation,
}

impl RetryCondition {
    /// Returns whether the condition is met. It never is for `Confirmation`, which the actor awaits
    /// separately.
    pub(super) fn is_met(&self, desired: &DesiredSubtask, now: Instant) -> bool {
        match self {
            Self::Time(at) => now >= *at,
            Self::Resume(previous) => {
                !previous.allows_same_attempt(desired) || previous.resume_serial != desired.resume_serial
            }
            Self::Epoch(found) => desired.epoch > *found,
            Self::Confirmation => false,
        }
    }
}

/// Counts consecutive failures.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct FailureHistory {
    last: Option<Failure>,
    identical: u32,
    backoff: Backoff,
}

impl FailureHistory {
    /// Returns whether a failure has been recorded.
    pub(super) fn any(&self) -> bool {
        self.last.is_some()
    }

    /// Returns whether the last failure is about a login or a connection, which new login settings may repair.
    pub(super) fn last_concerns_login(&self) -> bool {
        self.last.as_ref().is_some_and(|last| {
            CONNECTION_CODES.iter().any(|code| last.error.is(*code)) || last.is_refused_login()
        })
    }

    /// Records a failure. Returns the condition for the retry and the stage to report until then.
    pub(super) fn add(
        &mut self,
        failure: &Failure,
        ran_for: Duration,
        desired: &DesiredSubtask,
        now: Instant,
    ) -> (RetryCondition, Stage) {
        if ran_for >= HEALTHY_RUN_TIME {
            *self = Self::default();
        }

        // An unreachable server yields different messages, depending on which connection notices first. So all such
        // failures count as identical.
        let is_unreachable = |f: &Failure| f.retry_policy == RetryPolicy::Unreachable;
        let is_repeat =
            |last: &Failure| last.is_same_error(failure) || (is_unreachable(last) && is_unreachable(failure));
        self.identical = if self.last.as_ref().is_some_and(is_repeat) { self.identical + 1 } else { 1 };
        self.last = Some(failure.clone());

        let pause = RetryCondition::Time(now + self.backoff.next_delay(ran_for));
        let manual = || RetryCondition::Resume(Box::new(desired.clone()));
        let stuck = self.identical >= MAX_IDENTICAL_FAILURES;
        match failure.retry_policy {
            RetryPolicy::Manual => (manual(), Stage::Paused),
            RetryPolicy::Fenced(epoch) => (RetryCondition::Epoch(epoch), Stage::New),
            RetryPolicy::Displaced => (RetryCondition::Confirmation, Stage::Running),
            RetryPolicy::Retry if stuck => (manual(), Stage::Paused),
            // The subtask is reported as paused, but resumes automatically when the server is back.
            RetryPolicy::Unreachable if stuck => (pause, Stage::Paused),
            RetryPolicy::Retry | RetryPolicy::Unreachable => (pause, Stage::Running),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desired(epoch: u64, resume_serial: u64) -> DesiredSubtask {
        DesiredSubtask { epoch, resume_serial, stage: Stage::Running, ..DesiredSubtask::default() }
    }

    fn add(failures: &mut FailureHistory, failure: &Failure, ran_for: u64) -> (RetryCondition, Stage) {
        failures.add(failure, Duration::from_secs(ran_for), &desired(1, 0), Instant::now())
    }

    #[test]
    fn identical_failures_stop_the_retrying_until_a_resume() {
        let (mut failures, now) = (FailureHistory::default(), Instant::now());
        let failure = Failure::new(Code::BinlogRead, "again").retry_policy(RetryPolicy::Retry);
        for _ in 1..MAX_IDENTICAL_FAILURES {
            let (until, stage) = add(&mut failures, &failure, 0);
            assert!(matches!(until, RetryCondition::Time(_)));
            assert_eq!(stage, Stage::Running);
        }
        let (until, stage) = add(&mut failures, &failure, 0);
        assert_eq!(stage, Stage::Paused);
        assert!(!until.is_met(&desired(1, 0), now));
        assert!(until.is_met(&desired(1, 1), now));
    }

    #[test]
    fn unreachable_server_is_retried_forever() {
        let mut failures = FailureHistory::default();
        for n in 0..100 {
            let failure = Failure::new(Code::DatabaseOpen, format!("lane {n} is gone"))
                .retry_policy(RetryPolicy::Unreachable);
            let (until, stage) = add(&mut failures, &failure, 0);
            assert!(matches!(until, RetryCondition::Time(_)));
            // The paused stage makes the outage visible to operators.
            assert_eq!(stage, if n < 4 { Stage::Running } else { Stage::Paused });
        }
    }

    #[test]
    fn only_a_failed_login_or_connection_is_repaired_by_a_new_password() {
        for (code, server_error, expected) in [
            (Code::DatabaseOpen, None, true),
            (Code::BinlogRead, Some(1045), true),
            (Code::DatabaseExecute, Some(1862), true),
            (Code::DatabaseExecute, Some(4150), true),
            (Code::DatabaseExecute, Some(1062), false),
            (Code::BinlogRead, None, false),
            (Code::DatabaseQuery, Some(1142), false),
            (Code::ForeignCluster, None, false),
        ] {
            let mut failure = Failure::new(code, "failed").retry_policy(RetryPolicy::Manual);
            failure.server_error = server_error;
            let mut failures = FailureHistory::default();
            add(&mut failures, &failure, 0);
            assert_eq!(failures.last_concerns_login(), expected, "{failure:?}");
        }
    }

    #[test]
    fn slowly_recurring_failure_is_counted() {
        let mut failures = FailureHistory::default();
        let poison = Failure::new(Code::BinlogRead, "again").retry_policy(RetryPolicy::Retry);
        for _ in 1..MAX_IDENTICAL_FAILURES {
            assert!(matches!(add(&mut failures, &poison, 30).0, RetryCondition::Time(_)));
        }
        assert_eq!(add(&mut failures, &poison, 30).1, Stage::Paused);
    }

    #[test]
    fn a_fenced_subtask_waits_for_a_higher_epoch() {
        let failure = Failure::new(Code::Fenced, "fenced").retry_policy(RetryPolicy::Fenced(7));
        let (until, _) = add(&mut FailureHistory::default(), &failure, 0);
        assert!(!until.is_met(&desired(7, 9), Instant::now()));
        assert!(until.is_met(&desired(8, 0), Instant::now()));
    }
}
