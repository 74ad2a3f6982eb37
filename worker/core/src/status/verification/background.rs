//! The state of a subtask's background verification.
use dm_proto::pb::BackgroundVerification;

/// The current activity of the background verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackgroundState {
    Off {
        reason: String,
        advice: String,
    },
    Resting,
    /// A pass is due or unfinished, but must wait for this reason.
    Waiting(String),
    /// The subtask compares tables, or needs only its share from the leader for that.
    Comparing {
        servers: [String; 2],
    },
}

impl BackgroundState {
    /// Returns the state of a task whose sync unit is not running.
    pub fn without_stream() -> Self {
        Self::Waiting("the task is not replicating".to_owned())
    }

    pub(super) fn report(&self, pass_seconds: u64) -> BackgroundVerification {
        let (state, reason, advice) = match self {
            Self::Off { reason, advice } => ("off", reason.as_str(), advice.as_str()),
            Self::Resting => ("resting", "", ""),
            Self::Waiting(reason) => ("waiting", reason.as_str(), ""),
            Self::Comparing { .. } => ("comparing", "", ""),
        };
        BackgroundVerification {
            state: state.into(),
            reason: reason.into(),
            advice: advice.into(),
            pass_seconds,
        }
    }
}
