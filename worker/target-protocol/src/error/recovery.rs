//! Classifies errors, so that callers can decide how to react.

use dm_dial::{
    ServerErrorClass, classify_server_error,
    error_number::{ER_INNODB_ONLINE_LOG_TOO_BIG, ER_RUN_HOOK_ERROR},
    is_statement_timeout, is_transaction_too_large, is_unclassified_error,
};

use super::{ConnectionRole, TargetError};

/// How the caller must react to an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recovery {
    /// Take over again after a backoff. No data was lost.
    Retryable,
    /// The operator must fix the cause first.
    Manual,
    /// Another worker owns the target. Report its epoch and stop without retrying.
    Superseded,
}

impl TargetError {
    /// Returns whether the caller must retry, wait for the operator, or stop.
    pub fn recovery(&self) -> Recovery {
        match self {
            Self::Fenced { .. } => Recovery::Superseded,
            Self::Refused1242 { .. }
            | Self::Lost { .. }
            | Self::NoPassword { .. }
            | Self::Timeout { .. }
            | Self::Unanswered { .. }
            | Self::DdlJob { .. }
            | Self::DdlStillRunning { .. } => Recovery::Retryable,
            Self::Closed | Self::NotOneServer { .. } => Recovery::Retryable,
            Self::Sql { code, message, .. }
                if classify_server_error(*code, message) != ServerErrorClass::Permanent
                    || is_statement_timeout(*code) =>
            {
                Recovery::Retryable
            }
            Self::Foreign { .. }
            | Self::MetaMissing { .. }
            | Self::RowsMissed { .. }
            | Self::Warned { .. }
            | Self::CheckFailed { .. }
            | Self::Sql { .. }
            | Self::FenceNotHeld { .. }
            | Self::Unsupported { .. }
            | Self::NoTls { .. }
            | Self::PluginDeclined { .. }
            | Self::Later { .. }
            | Self::Corrupt { .. }
            | Self::Misuse { .. } => Recovery::Manual,
        }
    }

    /// Returns whether the fence rejected a stale writer.
    pub fn is_fence_rejection(&self) -> bool {
        matches!(self, Self::Fenced { .. } | Self::Refused1242 { .. })
    }

    /// Returns whether the request's own statements caused the error, rather than the fence or the
    /// connection.
    pub(crate) fn is_statement_error(&self) -> bool {
        matches!(
            self,
            Self::Sql { .. } | Self::RowsMissed { .. } | Self::Warned { .. } | Self::Unanswered { .. }
        )
    }

    /// Returns whether the server rejected a statement on the DDL connection.
    pub fn is_ddl_error(&self) -> bool {
        matches!(self, Self::Sql { context, .. } if context.connection == ConnectionRole::Ddl)
    }

    /// Returns whether concurrent writes have exceeded `innodb_online_alter_log_max_size` during an index build.
    pub fn is_online_log_overflow(&self) -> bool {
        matches!(self, Self::Sql { code: ER_INNODB_ONLINE_LOG_TOO_BIG, .. })
    }

    /// Returns whether another session or a shutdown has ended the statement.
    pub fn is_interruption(&self) -> bool {
        matches!(self.server_class(), Some(ServerErrorClass::Conflict | ServerErrorClass::OutcomeUnknown))
    }

    /// Returns whether the server executed nothing because of a temporary condition: a lock conflict, or
    /// being read-only, full or not ready.
    pub fn is_transient(&self) -> bool {
        matches!(self.server_class(), Some(ServerErrorClass::Conflict | ServerErrorClass::Unavailable))
    }

    /// Returns whether the server has refused the statement itself, and will do so again until somebody fixes the cause.
    pub(crate) fn is_permanent_rejection(&self) -> bool {
        self.server_class() == Some(ServerErrorClass::Permanent) && !self.is_unclassified()
    }

    /// Returns whether the server's error shows neither its cause nor whether the request has committed.
    pub fn is_unclassified(&self) -> bool {
        matches!(self, Self::Sql { code, message, .. } if is_unclassified_error(*code, message))
    }

    /// Returns whether the transaction exceeded the server's size limit.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::Sql { code, message, .. } if is_transaction_too_large(*code, message))
    }

    /// Returns whether a smaller transaction may succeed. A replication group reports an oversized transaction and a
    /// lost majority with the same error, so that error counts too.
    pub fn may_be_too_large(&self) -> bool {
        self.is_too_large() || matches!(self, Self::Sql { code: ER_RUN_HOOK_ERROR, .. })
    }

    /// Returns whether the error is a conflict, such as a deadlock, after which the request can be retried on
    /// the same connection.
    pub(crate) fn is_conflict(&self) -> bool {
        self.server_class() == Some(ServerErrorClass::Conflict)
    }

    /// Returns the class of the server's error, or `None` for any other kind of error.
    fn server_class(&self) -> Option<ServerErrorClass> {
        match self {
            Self::Sql { code, message, .. } => Some(classify_server_error(*code, message)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{ErrorContext, Operation};

    #[test]
    fn server_not_ready_is_retryable() {
        for (code, verdict) in [
            (1047, Recovery::Retryable),
            (3032, Recovery::Retryable),
            (3168, Recovery::Retryable),
            (1969, Recovery::Retryable),
            (1146, Recovery::Manual),
        ] {
            let (state, message) = (String::new(), String::new());
            let context = ErrorContext::new(ConnectionRole::Control, Operation::Execute);
            assert_eq!(TargetError::Sql { code, state, message, context }.recovery(), verdict, "{code}");
        }
    }
}
