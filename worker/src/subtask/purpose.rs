//! The purpose of an attempt.
use dm_proto::worker::{MetaStage, Stage};
use dm_worker_core::desired::DesiredSubtask;
use dm_worker_db::failure::RetryPolicy;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Run the load and sync units.
    Units,
    /// Only take over the target, so that no previous worker or attempt can write.
    Fence,
}

impl Purpose {
    /// Returns the kind of attempt that `desired` requires, or `None` if nothing needs to run. `taken_over`
    /// is the epoch of this worker's last takeover, and `unsettled` means that its commits may still be in
    /// flight.
    pub(super) fn required_for(desired: &DesiredSubtask, taken_over: u64, unsettled: bool) -> Option<Self> {
        let runs_diff = desired.diff.as_ref().is_some_and(|diff| !diff.stopped);
        match desired.stage {
            // After a switch, the subtask's last writer has drained, and its source may be shut down, so nothing runs.
            // Only a diff still needs the takeover.
            _ if desired.switched && !runs_diff => None,
            Stage::Running => Some(Self::Units),
            Stage::Paused | Stage::Stopped if unsettled => Some(Self::Fence),
            // No worker can have written before the meta tables exist.
            Stage::Paused if desired.meta == MetaStage::MetaCreated && taken_over < desired.epoch => {
                Some(Self::Fence)
            }
            _ => None,
        }
    }

    /// Adjusts a failure's retry `policy` for this kind of attempt. The fencing of a stopping task never
    /// waits for the operator, and units do not retry forever if automatic resume is disabled.
    pub(super) fn adjust_retry_policy(
        self,
        policy: RetryPolicy,
        is_stopping: bool,
        desired: &DesiredSubtask,
    ) -> RetryPolicy {
        match policy {
            // No operator will fix a stopped task. A few retries give the masters time to see the error.
            RetryPolicy::Manual if is_stopping && self == Self::Fence => RetryPolicy::Retry,
            // After a few retries the subtask waits for the operator, as after any other failure.
            RetryPolicy::Unreachable if self == Self::Units && !desired.auto_resumes() => RetryPolicy::Retry,
            policy => policy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desired(stage: Stage, meta: MetaStage) -> DesiredSubtask {
        DesiredSubtask { epoch: 5, stage, meta, ..DesiredSubtask::default() }
    }

    #[test]
    fn paused_subtask_fences_once_per_binding_if_meta_tables_exist() {
        let (paused, created) = (Stage::Paused, MetaStage::MetaCreated);
        let of = |stage, meta, taken_over| Purpose::required_for(&desired(stage, meta), taken_over, false);
        assert_eq!(of(paused, created, 4), Some(Purpose::Fence));
        assert_eq!(of(paused, created, 5), None, "it has run, or fenced, under this binding");
        assert_eq!(of(paused, MetaStage::MetaCreating, 0), None);
        assert_eq!(of(Stage::Running, created, 5), Some(Purpose::Units));
        assert_eq!(of(Stage::Stopped, created, 0), None);
        // The last attempt lost its connection to the target.
        let after_loss = |stage| Purpose::required_for(&desired(stage, created), 5, true);
        assert_eq!(after_loss(paused), Some(Purpose::Fence));
        assert_eq!(after_loss(Stage::Stopped), Some(Purpose::Fence));
    }

    #[test]
    fn source_configuration_controls_automatic_resume() {
        let source = |checker: &str| DesiredSubtask {
            source_config: format!("source-id: s\nfrom: {{host: h, port: 1, user: u}}\n{checker}").into(),
            ..desired(Stage::Running, MetaStage::MetaCreated)
        };
        let (on, off) = (source(""), source("checker: {check-enable: false}\n"));
        assert_eq!(
            Purpose::Units.adjust_retry_policy(RetryPolicy::Unreachable, false, &on),
            RetryPolicy::Unreachable
        );
        assert_eq!(
            Purpose::Units.adjust_retry_policy(RetryPolicy::Unreachable, false, &off),
            RetryPolicy::Retry
        );
        // Fencing must keep retrying while a previous owner can still write.
        assert_eq!(
            Purpose::Fence.adjust_retry_policy(RetryPolicy::Unreachable, false, &off),
            RetryPolicy::Unreachable
        );
    }
}
