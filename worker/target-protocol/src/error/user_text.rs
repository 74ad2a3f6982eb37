//! The texts of errors for users, who know nothing of lanes and fences.

use super::{Operation, TargetError};

impl TargetError {
    /// Returns what failed and on which object, without the internals of the protocol.
    pub fn user_message(&self) -> String {
        match self {
            Self::Sql { context, .. } | Self::NoPassword { context, .. } => return context.to_string(),
            Self::Lost { context, .. } if context.operation == Operation::Connect => {
                return context.to_string();
            }
            Self::RowsMissed { .. } | Self::Warned { .. } | Self::Unanswered { .. } => {
                return self.to_string();
            }
            Self::Fenced { .. } => "cannot write to the target: another worker has taken over this source",
            Self::Foreign { .. } => "cannot write to the target: another cluster has taken over this task",
            Self::MetaMissing { .. } => "the task's checkpoint tables on the target are incomplete",
            Self::Refused1242 { .. } => {
                "the target rejected a write because the task's checkpoint there has changed: another worker \
                 may have taken over, or the target may have lost a commit"
            }
            Self::CheckFailed { .. } => "cannot write a row to the target without changing its values",
            Self::Lost { .. } | Self::Closed => "the connections to the target were lost",
            Self::Timeout { .. } => "the target does not respond",
            Self::PluginDeclined { .. } => "cannot log in to the target",
            Self::NoTls { .. } => "cannot connect to the target with TLS",
            Self::NotOneServer { .. } | Self::FenceNotHeld { .. } | Self::Unsupported { .. } => {
                "cannot guarantee that this target applies each change exactly once"
            }
            Self::DdlJob { .. } | Self::DdlStillRunning { .. } => {
                "a DDL statement from the task's previous run has not finished on the target"
            }
            Self::Later { .. } => {
                "cannot read the task's checkpoint: it was written by a later version: run that one"
            }
            Self::Corrupt { .. } => "cannot read the task's checkpoint tables on the target",
            Self::Misuse { .. } => "internal error while writing to the target",
        }
        .to_owned()
    }

    /// Returns the server's own error in DM's form, or the details behind [`Self::user_message`]. The result is
    /// empty if the message is complete.
    pub fn user_cause(&self) -> String {
        match self {
            Self::Sql { code, state, message, .. } => format!("Error {code} ({state}): {message}"),
            Self::Lost { message, .. } => message.clone(),
            Self::NoPassword { cause, .. } => cause.to_string(),
            Self::Refused1242 { .. }
            | Self::RowsMissed { .. }
            | Self::Warned { .. }
            | Self::Unanswered { .. }
            | Self::Closed => String::new(),
            other => other.to_string(),
        }
    }
}
