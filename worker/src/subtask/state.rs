//! The life of a subtask on this worker, decided from values alone; the actor executes it.
use std::time::Duration;

use dm_proto::worker::Stage;
use tokio::time::Instant;

use super::{
    failures::{Failures, Until},
    purpose::Purpose,
};
use crate::{desired::Desired, failure::Failure};

/// `A` is an attempt that runs.
#[derive(Debug, PartialEq)]
pub enum State<A> {
    /// No attempt has been made for what is wanted.
    New,
    /// Nothing has to run.
    Paused,
    Attempting(A),
    /// The last attempt has failed.
    Waiting(Waiting),
    /// The units have done all that this desired state asks for; `paused`: the task was paused afterwards.
    Finished {
        desired: Box<Desired>,
        paused: bool,
    },
}

/// What an attempt is made for.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub purpose: Purpose,
    pub desired: Desired,
    /// Those of the attempts before it.
    pub failures: Failures,
    /// Shown until the attempt itself shows another stage.
    pub stage: Stage,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Waiting {
    purpose: Purpose,
    failures: Failures,
    pub until: Until,
    /// Shown meanwhile.
    pub stage: Stage,
}

impl<A> State<A> {
    /// The attempt to make under this desired state, which needs one; `None`: there is one, or it has to wait, or all is done.
    pub fn plan(&self, desired: &Desired, purpose: Purpose, now: Instant) -> Option<Plan> {
        let stops = desired.stage == Stage::Stopped;
        let failures = match self {
            Self::New | Self::Paused => Failures::default(),
            Self::Attempting(_) => return None,
            Self::Finished { desired: then, .. } => {
                if purpose == Purpose::Units && then.same_run(desired) {
                    return None;
                }
                Failures::default()
            }
            Self::Waiting(waiting) if waiting.purpose != purpose => Failures::default(),
            // Whoever stops the task does not come back to mend what kept it from taking over.
            Self::Waiting(Waiting { until: Until::Person(_) | Until::Epoch(_), .. }) if stops => {
                Failures::default()
            }
            Self::Waiting(waiting) if !waiting.until.is_over(desired, now) => return None,
            Self::Waiting(Waiting { until: Until::Person(_), .. }) => Failures::default(),
            Self::Waiting(waiting) => waiting.failures.clone(),
        };
        let stage = self.stage_of_next(purpose, stops, &failures);
        Some(Plan { purpose, desired: desired.clone(), failures, stage })
    }

    /// An attempt is shown as running once its unit runs. While attempts repeat, the stage stays with the error that it shows.
    fn stage_of_next(&self, purpose: Purpose, stops: bool, failures: &Failures) -> Stage {
        let shown = match self {
            Self::Paused | Self::Finished { paused: true, .. } => Stage::Paused,
            Self::Waiting(waiting) => waiting.stage,
            Self::New | Self::Attempting(_) | Self::Finished { .. } => Stage::New,
        };
        match (purpose, shown) {
            // Paused is shown once nobody else can write, or the other side is away for long.
            (Purpose::Fence, Stage::Paused) if failures.any() => Stage::Paused,
            (Purpose::Fence, _) if stops => Stage::Stopping,
            (Purpose::Fence, _) => Stage::Pausing,
            (Purpose::Units, Stage::Running) => Stage::Running,
            (Purpose::Units, Stage::Paused) => Stage::Resuming,
            (Purpose::Units, _) => Stage::New,
        }
    }

    /// Nothing has to run.
    pub fn rest(&mut self) {
        match self {
            Self::Finished { paused, .. } => *paused = true,
            state => *state = Self::Paused,
        }
    }
}

impl Plan {
    /// Whether the attempt goes on as it is under another desired state.
    pub fn serves(&self, desired: &Desired, purpose: Option<Purpose>) -> bool {
        purpose == Some(self.purpose) && desired.same_run(&self.desired)
    }

    /// What the subtask waits for once the attempt has failed; `stops`: the task is being stopped by now. `None`: nothing is tried any
    /// more, since nobody looks after a stopped task whose target can't be taken over.
    pub fn failed(
        mut self,
        failure: &Failure,
        ran_for: Duration,
        stops: bool,
        now: Instant,
    ) -> Option<Waiting> {
        let next = self.purpose.after(failure.next, stops, &self.desired);
        let (until, stage) = self.failures.add(&failure.clone().next(next), ran_for, &self.desired, now);
        let stage = match self.purpose {
            Purpose::Fence if stops && (stage == Stage::Paused || matches!(until, Until::Epoch(_))) => {
                return None;
            }
            Purpose::Fence if stops => Stage::Stopping,
            // Paused with an error is for a person; until a take-over has succeeded a former owner may still write.
            Purpose::Fence if stage != Stage::Paused => Stage::Pausing,
            _ => stage,
        };
        Some(Waiting { purpose: self.purpose, failures: self.failures, until, stage })
    }
}

impl Waiting {
    /// It is shown as paused, and goes on by itself all the same.
    pub fn resumes(&self) -> bool {
        self.stage == Stage::Paused && matches!(self.until, Until::Time(_))
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::error::Code;

    use super::*;
    use crate::failure::Next;

    fn desired(stage: Stage, epoch: u64, resume_serial: u64) -> Desired {
        Desired { stage, epoch, resume_serial, ..Desired::default() }
    }

    /// After an attempt under epoch 1 that has failed so.
    fn waiting(purpose: Purpose, next: Next, now: Instant) -> State<()> {
        let desired = desired(Stage::Running, 1, 0);
        let plan = Plan { purpose, desired, failures: Failures::default(), stage: Stage::New };
        let failure = Failure::new(Code::BinlogRead, "broken").next(next);
        State::Waiting(plan.failed(&failure, Duration::ZERO, false, now).unwrap())
    }

    #[test]
    fn each_state_knows_whether_an_attempt_follows_and_as_what_it_is_shown() {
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
            // A failure that a person has to look at, until a resume, another binding or a stop.
            (waiting(Units, Next::Person, now), (running, 1, 0), Units, None),
            (waiting(Units, Next::Person, now), (running, 1, 1), Units, Some(Stage::Resuming)),
            (waiting(Units, Next::Person, now), (running, 2, 0), Units, Some(Stage::Resuming)),
            (waiting(Fence, Next::Person, now), (paused, 1, 0), Fence, None),
            (waiting(Fence, Next::Person, now), (stopped, 1, 0), Fence, Some(Stage::Stopping)),
            // Another owner at the target.
            (waiting(Units, Next::Fenced(7), now), (running, 7, 1), Units, None),
            (waiting(Units, Next::Fenced(7), now), (running, 8, 0), Units, Some(Stage::New)),
            // Something else is wanted by now.
            (waiting(Units, Next::Fenced(7), now), (paused, 1, 0), Fence, Some(Stage::Pausing)),
            // Pauses end by themselves.
            (waiting(Units, Next::Unreachable, later), (running, 1, 0), Units, None),
            (
                waiting(Units, Next::Unreachable, now - Duration::from_secs(1)),
                (running, 1, 0),
                Units,
                Some(Stage::Running),
            ),
            // Only a leader's messages end this.
            (waiting(Units, Next::Kicked, now - Duration::from_secs(9)), (running, 1, 0), Units, None),
        ];
        for (state, (stage, epoch, serial), purpose, expected) in table {
            let plan = state.plan(&desired(stage, epoch, serial), purpose, now);
            assert_eq!(plan.map(|p| p.stage), expected, "{state:?} {stage:?} {epoch} {serial}");
        }
    }

    #[test]
    fn a_stopped_task_does_not_wait_for_a_target_that_cannot_be_taken_over() {
        let plan = Plan {
            purpose: Purpose::Fence,
            desired: desired(Stage::Stopped, 1, 0),
            failures: Failures::default(),
            stage: Stage::Stopping,
        };
        let failed = |next| {
            let failure = Failure::new(Code::DatabaseOpen, "refused").next(next);
            plan.clone().failed(&failure, Duration::ZERO, true, Instant::now())
        };
        assert_eq!(failed(Next::Fenced(3)), None);
        assert_eq!(
            failed(Next::Person).map(|w| w.stage),
            Some(Stage::Stopping),
            "it is tried a few times more"
        );
    }

    #[test]
    fn a_finished_subtask_stays_finished_through_a_pause() {
        let mut state: State<()> = State::Finished { desired: Box::default(), paused: false };
        state.rest();
        assert_eq!(state, State::Finished { desired: Box::default(), paused: true });
        let mut state: State<()> = State::New;
        state.rest();
        assert_eq!(state, State::Paused);
    }
}
