//! What is wanted of the validation now.
use dm_proto::{
    config::{SubtaskConfig, ValidationMode},
    worker::{RowVerdict, Stage, Validation},
};

use crate::desired::Desired;

/// The leader's desired state and the task's file together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredValidation {
    /// `None`: it is stopped.
    pub mode: Option<ValidationMode>,
    /// Mode to show, also of one that is stopped.
    pub shown: ValidationMode,
    pub start_time: String,
    /// Of the start that has this time.
    pub revision: u64,
}

impl DesiredValidation {
    /// `None` where nobody has ever wanted one.
    pub fn of(desired: Option<&Desired>, subtask: &SubtaskConfig) -> Option<Self> {
        let desired = desired.and_then(|d| d.validation.as_ref());
        let file = subtask.validator.mode;
        if desired.is_none() && file.is_none() {
            return None;
        }
        let asked = desired.and_then(|w| ValidationMode::parse(&w.mode));
        let shown = asked.or(file).unwrap_or(ValidationMode::Full);
        let runs = match desired.map(Validation::stage) {
            Some(Stage::Running) => true,
            Some(Stage::Stopped) => false,
            _ => file.is_some(),
        };
        Some(Self {
            mode: runs.then_some(shown),
            shown,
            start_time: desired.map(|w| w.start_time.clone()).unwrap_or_default(),
            revision: desired.map_or(0, |w| w.revision),
        })
    }
}

/// What a person has said of rows that differ.
pub fn verdicts(desired: Option<&Desired>) -> Vec<RowVerdict> {
    desired.and_then(|d| d.validation.as_ref()).map(|v| v.verdicts.clone()).unwrap_or_default()
}
