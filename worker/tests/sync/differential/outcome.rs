//! The ways in which a case can end.
use std::fmt;

use dm_proto::worker::ProcessError;

/// How a case ended.
#[derive(Debug)]
pub(super) enum Outcome {
    Equal,
    /// The pre-check failed.
    Refused(ProcessError),
    /// The task stopped, and the target has nothing that the source never had.
    Stopped(ProcessError),
    /// The fault that this test looks for.
    Different(Vec<String>),
}

impl Outcome {
    /// The name under which the outcome is counted.
    pub(super) fn label(&self) -> String {
        match self {
            Self::Equal => "equal".to_owned(),
            Self::Refused(error) => format!("refused {}", error.code),
            Self::Stopped(error) => format!("stopped {}", error.code),
            Self::Different(_) => "DIFFERENT".to_owned(),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label())?;
        match self {
            Self::Equal => Ok(()),
            Self::Refused(error) | Self::Stopped(error) => {
                let obstacle = error.workaround.split(". ").next().filter(|text| text.starts_with("Healing"));
                write!(f, ": {} {} {}", error.message, error.raw_cause, obstacle.unwrap_or_default())
            }
            Self::Different(differences) => write!(f, ": {}", differences.join("\n")),
        }
    }
}

/// Returns the outcome of a stopped task, which is `Different` if the target was damaged before the stop.
pub(super) fn stop_outcome(error: ProcessError, mut damage: Vec<String>) -> Outcome {
    if damage.is_empty() {
        return Outcome::Stopped(error);
    }
    damage.push(format!("then the task {}", Outcome::Stopped(error)));
    Outcome::Different(damage)
}
