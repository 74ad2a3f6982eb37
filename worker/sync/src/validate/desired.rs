//! The desired state of the validation.
use dm_proto::{
    config::{SubtaskConfig, ValidationMode},
    worker::{RowVerdict, Stage, Validation},
};
use dm_worker_core::desired::DesiredSubtask;

/// The combination of the leader's desired state and the task file's `validator` settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DesiredValidation {
    /// The mode to run in, or `None` if the validation is stopped.
    pub mode: Option<ValidationMode>,
    /// The mode to report, even while the validation is stopped.
    pub reported_mode: ValidationMode,
    pub start_time: String,
    /// The revision of the `validation start` command that set `start_time`.
    pub revision: u64,
}

impl DesiredValidation {
    /// Combines the desired state with the task file. Returns `None` if validation was never requested.
    pub(super) fn resolve(desired: Option<&DesiredSubtask>, subtask: &SubtaskConfig) -> Option<Self> {
        let desired = desired.and_then(|subtask| subtask.validation.as_ref());
        let mode_in_file = subtask.validator.mode;
        if desired.is_none() && mode_in_file.is_none() {
            return None;
        }

        let requested_mode = desired.and_then(|validation| ValidationMode::parse(&validation.mode));
        let reported_mode = requested_mode.or(mode_in_file).unwrap_or(ValidationMode::Full);
        let runs = match desired.map(Validation::stage) {
            Some(Stage::Running) => true,
            Some(Stage::Stopped) => false,
            _ => mode_in_file.is_some(),
        };
        Some(Self {
            mode: if runs { Some(reported_mode) } else { None },
            reported_mode,
            start_time: desired.map(|validation| validation.start_time.clone()).unwrap_or_default(),
            revision: desired.map_or(0, |validation| validation.revision),
        })
    }
}

/// Returns the user's requests to ignore, resolve or clear row errors.
pub(super) fn row_verdicts(desired: Option<&DesiredSubtask>) -> Vec<RowVerdict> {
    desired.and_then(|d| d.validation.as_ref()).map(|v| v.verdicts.clone()).unwrap_or_default()
}
