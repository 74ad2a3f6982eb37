//! Decides from consecutive failures when a subtask retries.
use std::time::Duration;

use dm_proto::worker::Stage;
use tokio::time::Instant;

use crate::{
    context::Backoff,
    desired::Desired,
    failure::{Failure, Next},
};

/// After this many identical consecutive failures, the subtask is reported as paused.
const IDENTICAL_FAILURES: u32 = 5;
/// An attempt that runs this long resets the failure count.
const HEALTHY: Duration = Duration::from_secs(60);

/// The condition for the next attempt.
#[derive(Debug, Clone, PartialEq)]
pub enum Until {
    /// The backoff ends at this time.
    Time(Instant),
    /// The operator resumes the task, or the configuration differs from this one.
    Person(Box<Desired>),
    /// The binding gets a higher epoch than this one, which was found on the target.
    Epoch(u64),
    /// Two more messages of a leader under the same binding.
    Confirmation,
}

impl Until {
    /// Returns whether the condition is met. It never is for `Confirmation`, which the actor awaits
    /// separately.
    pub fn is_over(&self, desired: &Desired, now: Instant) -> bool {
        match self {
            Self::Time(at) => now >= *at,
            Self::Person(previous) => {
                !previous.same_run(desired) || previous.resume_serial != desired.resume_serial
            }
            Self::Epoch(found) => desired.epoch > *found,
            Self::Confirmation => false,
        }
    }
}

/// Counts consecutive failures.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Failures {
    last: Option<Failure>,
    identical: u32,
    backoff: Backoff,
}

impl Failures {
    /// Returns whether a failure has been recorded.
    pub fn any(&self) -> bool {
        self.last.is_some()
    }

    /// Records a failure. Returns the condition for the retry and the stage to report until then.
    pub fn add(
        &mut self,
        failure: &Failure,
        ran_for: Duration,
        desired: &Desired,
        now: Instant,
    ) -> (Until, Stage) {
        if ran_for >= HEALTHY {
            *self = Self::default();
        }
        // An unreachable server yields different messages, depending on which connection notices first.
        let is_unreachable = |f: &Failure| f.next == Next::Unreachable;
        let is_repeat =
            |last: &Failure| last.same_as(failure) || (is_unreachable(last) && is_unreachable(failure));
        self.identical = if self.last.as_ref().is_some_and(is_repeat) { self.identical + 1 } else { 1 };
        self.last = Some(failure.clone());
        let pause = Until::Time(now + self.backoff.pause(ran_for));
        let manual = || Until::Person(Box::new(desired.clone()));
        let stuck = self.identical >= IDENTICAL_FAILURES;
        match failure.next {
            Next::Person => (manual(), Stage::Paused),
            Next::Fenced(epoch) => (Until::Epoch(epoch), Stage::New),
            Next::Kicked => (Until::Confirmation, Stage::Running),
            Next::Retry if stuck => (manual(), Stage::Paused),
            // The subtask is reported as paused, but resumes automatically when the server is back.
            Next::Unreachable if stuck => (pause, Stage::Paused),
            Next::Retry | Next::Unreachable => (pause, Stage::Running),
        }
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::error::Code;

    use super::*;

    fn desired(epoch: u64, resume_serial: u64) -> Desired {
        Desired { epoch, resume_serial, stage: Stage::Running, ..Desired::default() }
    }

    fn add(failures: &mut Failures, failure: &Failure, ran_for: u64) -> (Until, Stage) {
        failures.add(failure, Duration::from_secs(ran_for), &desired(1, 0), Instant::now())
    }

    #[test]
    fn identical_failures_stop_the_retrying_until_a_resume() {
        let (mut failures, now) = (Failures::default(), Instant::now());
        let failure = Failure::new(Code::BinlogRead, "again").next(Next::Retry);
        for _ in 1..IDENTICAL_FAILURES {
            let (until, stage) = add(&mut failures, &failure, 0);
            assert!(matches!(until, Until::Time(_)));
            assert_eq!(stage, Stage::Running);
        }
        let (until, stage) = add(&mut failures, &failure, 0);
        assert_eq!(stage, Stage::Paused);
        assert!(!until.is_over(&desired(1, 0), now));
        assert!(until.is_over(&desired(1, 1), now));
    }

    #[test]
    fn unreachable_server_is_retried_forever() {
        let mut failures = Failures::default();
        for n in 0..100 {
            let failure =
                Failure::new(Code::DatabaseOpen, format!("lane {n} is gone")).next(Next::Unreachable);
            let (until, stage) = add(&mut failures, &failure, 0);
            assert!(matches!(until, Until::Time(_)));
            // The paused stage makes the outage visible to operators.
            assert_eq!(stage, if n < 4 { Stage::Running } else { Stage::Paused });
        }
    }

    #[test]
    fn slowly_recurring_failure_is_counted() {
        let mut failures = Failures::default();
        let poison = Failure::new(Code::BinlogRead, "again").next(Next::Retry);
        for _ in 1..IDENTICAL_FAILURES {
            assert!(matches!(add(&mut failures, &poison, 30).0, Until::Time(_)));
        }
        assert_eq!(add(&mut failures, &poison, 30).1, Stage::Paused);
    }

    #[test]
    fn a_fenced_subtask_waits_for_a_higher_epoch() {
        let failure = Failure::new(Code::Fenced, "fenced").next(Next::Fenced(7));
        let (until, _) = add(&mut Failures::default(), &failure, 0);
        assert!(!until.is_over(&desired(7, 9), Instant::now()));
        assert!(until.is_over(&desired(8, 0), Instant::now()));
    }
}
