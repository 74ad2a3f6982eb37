//! What an attempt is made for.
use dm_proto::worker::{MetaStage, Stage};

use crate::{desired::Desired, failure::Next};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// To run the units: load, sync.
    Units,
    /// Only to take over the target, so that no former owner can write any more.
    Fence,
}

impl Purpose {
    /// What this desired state needs from an owner who has taken over up to the epoch `taken_over`; `unsettled`: commits of the last
    /// attempt may still be on their way to the target. `None`: nothing has to run.
    pub fn of(desired: &Desired, taken_over: u64, unsettled: bool) -> Option<Self> {
        match desired.stage {
            Stage::Running => Some(Self::Units),
            Stage::Paused | Stage::Stopped if unsettled => Some(Self::Fence),
            // Before the progress tables exist nobody has been allowed to write anything.
            Stage::Paused if desired.meta == MetaStage::MetaCreated && taken_over < desired.epoch => {
                Some(Self::Fence)
            }
            _ => None,
        }
    }

    /// What comes after a failure that asks for `next`; `stops`: the task is being stopped.
    pub fn after(self, next: Next, stops: bool, desired: &Desired) -> Next {
        match next {
            // Nobody will mend it; the masters hear of it while it is tried a few times more.
            Next::Person if stops && self == Self::Fence => Next::Retry,
            // After the quick tries it waits for a person, as after any other failure.
            Next::Unreachable if self == Self::Units && !desired.resumes() => Next::Retry,
            next => next,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desired(stage: Stage, meta: MetaStage) -> Desired {
        Desired { epoch: 5, stage, meta, ..Desired::default() }
    }

    #[test]
    fn a_paused_subtask_takes_over_once_per_binding_and_only_where_somebody_may_have_written() {
        let (paused, created) = (Stage::Paused, MetaStage::MetaCreated);
        let of = |stage, meta, taken_over| Purpose::of(&desired(stage, meta), taken_over, false);
        assert_eq!(of(paused, created, 4), Some(Purpose::Fence));
        assert_eq!(of(paused, created, 5), None, "it has run, or fenced, under this binding");
        assert_eq!(of(paused, MetaStage::MetaCreating, 0), None);
        assert_eq!(of(Stage::Running, created, 5), Some(Purpose::Units));
        assert_eq!(of(Stage::Stopped, created, 0), None);
        // The last attempt has lost the target.
        let after_loss = |stage| Purpose::of(&desired(stage, created), 5, true);
        assert_eq!(after_loss(paused), Some(Purpose::Fence));
        assert_eq!(after_loss(Stage::Stopped), Some(Purpose::Fence));
    }

    #[test]
    fn whether_a_task_resumes_by_itself_is_said_by_its_source() {
        let source = |checker: &str| Desired {
            source_config: format!("source-id: s\nfrom: {{host: h, port: 1, user: u}}\n{checker}").into(),
            ..desired(Stage::Running, MetaStage::MetaCreated)
        };
        let (on, off) = (source(""), source("checker: {check-enable: false}\n"));
        assert_eq!(Purpose::Units.after(Next::Unreachable, false, &on), Next::Unreachable);
        assert_eq!(Purpose::Units.after(Next::Unreachable, false, &off), Next::Retry);
        // Until a former owner can no longer write, nobody may give up.
        assert_eq!(Purpose::Fence.after(Next::Unreachable, false, &off), Next::Unreachable);
    }
}
