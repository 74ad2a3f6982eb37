//! Failures in a row, and what they make a subtask wait for.
use std::time::Duration;

use dm_proto::worker::Stage;
use tokio::time::Instant;

use crate::{
    context::Backoff,
    desired::Desired,
    failure::{Failure, Next},
};

/// This many identical failures in a row end the quick retrying.
const IDENTICAL_FAILURES: u32 = 5;
/// An attempt that was healthy for this long starts the count of identical failures anew.
const HEALTHY: Duration = Duration::from_secs(60);

/// What has to come before the next attempt.
#[derive(Debug, Clone, PartialEq)]
pub enum Until {
    /// The end of a pause.
    Time(Instant),
    /// A resume, or another configuration than this one.
    Person(Box<Desired>),
    /// A binding with a higher epoch than this one, which the target knows.
    Epoch(u64),
    /// Two more messages of a leader under the same binding.
    Confirmation,
}

impl Until {
    /// Whether the time and the desired state alone end the wait.
    pub fn is_over(&self, desired: &Desired, now: Instant) -> bool {
        match self {
            Self::Time(at) => now >= *at,
            Self::Person(then) => !then.same_run(desired) || then.resume_serial != desired.resume_serial,
            Self::Epoch(found) => desired.epoch > *found,
            Self::Confirmation => false,
        }
    }
}

/// Counts failures in a row.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Failures {
    last: Option<Failure>,
    identical: u32,
    backoff: Backoff,
}

impl Failures {
    pub fn any(&self) -> bool {
        self.last.is_some()
    }

    /// What to wait for after one more failure, and the stage to show meanwhile.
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
        // A server that is not there is found so by one connection or another, each with its own words.
        let away = |f: &Failure| f.next == Next::Unreachable;
        let again = |last: &Failure| last.same_as(failure) || (away(last) && away(failure));
        self.identical = if self.last.as_ref().is_some_and(again) { self.identical + 1 } else { 1 };
        self.last = Some(failure.clone());
        let pause = Until::Time(now + self.backoff.pause(ran_for));
        let person = || Until::Person(Box::new(desired.clone()));
        let stuck = self.identical >= IDENTICAL_FAILURES;
        match failure.next {
            Next::Person => (person(), Stage::Paused),
            Next::Fenced(epoch) => (Until::Epoch(epoch), Stage::New),
            Next::Kicked => (Until::Confirmation, Stage::Running),
            Next::Retry if stuck => (person(), Stage::Paused),
            // Shown as paused, but it resumes by itself when the other side is back.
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
    fn an_unreachable_server_is_tried_for_ever() {
        let mut failures = Failures::default();
        for n in 0..100 {
            let failure =
                Failure::new(Code::DatabaseOpen, format!("lane {n} is gone")).next(Next::Unreachable);
            let (until, stage) = add(&mut failures, &failure, 0);
            assert!(matches!(until, Until::Time(_)));
            // People see what it waits for.
            assert_eq!(stage, if n < 4 { Stage::Running } else { Stage::Paused });
        }
    }

    #[test]
    fn a_failure_that_takes_long_to_come_back_is_counted_all_the_same() {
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
