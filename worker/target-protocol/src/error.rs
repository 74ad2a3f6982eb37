//! Errors of the target protocol and their texts for users.

use std::{fmt, time::Duration};

use dm_dial::{
    ServerErrorClass, classify_server_error,
    error_number::{ER_INNODB_ONLINE_LOG_TOO_BIG, ER_RUN_HOOK_ERROR},
    is_statement_timeout, is_transaction_too_large, is_unclassified_error,
};

use crate::ddl_jobs::DdlJobState;

/// The purpose of a connection to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionRole {
    /// Writes the rows of the lane with this index.
    Lane(u32),
    /// Writes checkpoints and DDL records on the control lane (lane -1).
    Control,
    /// Executes DDL.
    Ddl,
    /// Creates, reads or removes the meta tables outside an attachment.
    Meta,
    /// Runs the fence's self-test during a takeover.
    FenceTest,
    /// Kills the connections of the previous owner.
    Kill,
    /// Reads the current owner after the fence has rejected a write.
    OwnerCheck,
    /// Detects the server's features.
    Probe,
    /// A connection that reads pages before a lane needs them.
    ReadAhead,
}

impl fmt::Display for ConnectionRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lane(index) => return write!(f, "lane {index}"),
            Self::Control => "lane -1",
            Self::Ddl => "ddl",
            Self::Meta => "meta",
            Self::FenceTest => "fence test",
            Self::Kill => "kill",
            Self::OwnerCheck => "owner check",
            Self::Probe => "probe",
            Self::ReadAhead => "read-ahead",
        })
    }
}

/// What a connection was doing when it failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    Connect,
    Ping,
    Query,
    Execute,
    /// Writing rows to the table with this quoted name.
    WriteRows(String),
    /// Executing a later part of a DDL statement that was split.
    DdlPart {
        executed: String,
        remaining: String,
    },
}

/// The connection and the operation that failed. Displays as a message for users: "cannot write rows to table ...".
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorContext {
    pub(crate) connection: ConnectionRole,
    pub(crate) operation: Operation,
}

impl ErrorContext {
    pub(crate) fn new(connection: ConnectionRole, operation: Operation) -> Self {
        Self { connection, operation }
    }

    /// Returns the quoted name of the table whose rows were being written, if any.
    pub fn written_table(&self) -> Option<&str> {
        match &self.operation {
            Operation::WriteRows(table) => Some(table),
            _ => None,
        }
    }
}

impl fmt::Display for ErrorContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (&self.operation, self.connection) {
            (Operation::WriteRows(table), _) => {
                return write!(f, "cannot write rows to table {table} on the target");
            }
            (Operation::DdlPart { executed, remaining }, _) => {
                return write!(
                    f,
                    "cannot complete the DDL statement on the target; executed: [{executed}]; \
                     not executed, and lost if the statement is skipped: [{remaining}]"
                );
            }
            (Operation::Connect, _) => "cannot connect to the target",
            (Operation::Ping, _) => "cannot ping the target",
            (_, ConnectionRole::Lane(_)) => "cannot write rows to the target",
            (Operation::Query, ConnectionRole::Ddl) => {
                "cannot read definitions or DDL status from the target"
            }
            (_, ConnectionRole::Ddl) => "cannot execute the DDL statement on the target",
            (_, ConnectionRole::Kill) => "cannot kill the task's previous connections on the target",
            (_, ConnectionRole::Probe) => "cannot detect the features of the target",
            (
                _,
                ConnectionRole::Control
                | ConnectionRole::Meta
                | ConnectionRole::FenceTest
                | ConnectionRole::OwnerCheck,
            ) => "cannot access the task's checkpoint tables on the target",
            (_, ConnectionRole::ReadAhead) => "cannot read rows ahead on the target",
        })
    }
}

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

/// An error of the target protocol.
///
/// `Display` is for logs. Users get [`Self::user_message`] and [`Self::user_cause`]. No variant carries a secret or
/// row values, except those that the server put into its own message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// A worker with a higher epoch has taken over.
    #[error("the target is owned by epoch {epoch_found}, but this worker has epoch {epoch}")]
    Fenced {
        /// This worker's epoch.
        epoch: u64,
        /// The epoch in the target's lane rows.
        epoch_found: u64,
    },
    /// The meta rows belong to another cluster.
    #[error("the task's checkpoint belongs to cluster {found:?}, but this cluster is {ours:?}")]
    Foreign {
        /// The cluster id on the target.
        found: String,
        /// This cluster's id.
        ours: String,
    },
    /// A required meta table or row is missing.
    #[error("{what} is missing on the target although it was created earlier")]
    MetaMissing {
        /// The table or row.
        what: String,
    },
    /// The fence rejected a request before any row statement (error 1242), because the lane row did not match.
    #[error("the target rejected a request of {connection} (error 1242): the lane row no longer matches")]
    Refused1242 {
        /// The connection that sent the request.
        connection: ConnectionRole,
    },
    /// In strict mode, a row change matched an unexpected number of rows.
    #[error("{context}: a change did not match exactly {expected} row(s), in {at}")]
    RowsMissed {
        /// The operation that failed.
        context: ErrorContext,
        /// The index of the statement in its batch.
        statement: usize,
        /// The number of rows that the statement had to match.
        expected: u64,
        /// The transaction or chunk that contains the statement.
        at: String,
    },
    /// The target would have altered a value to make it fit. Nothing of the request was committed.
    #[error("{context}: a value would be truncated, or a change did not match the expected rows, in {at}")]
    Warned {
        /// The operation that failed.
        context: ErrorContext,
        /// The index of the statement in its batch.
        statement: usize,
        /// The transaction or chunk that contains the statement.
        at: String,
    },
    /// A statement from [`crate::Batch::push_check`] matched a row. Nothing of the batch was committed.
    #[error("{finding}; in {at}")]
    CheckFailed {
        /// What is wrong with the row.
        finding: String,
        /// What the operator can do.
        remedy: String,
        /// The transaction or chunk that contains the row.
        at: String,
    },
    /// A connection was lost or could not be opened.
    #[error("{context}: connection failed: {message}")]
    Lost {
        /// The operation that failed.
        context: ErrorContext,
        /// The error of the driver or the server.
        message: String,
    },
    /// An operation timed out.
    #[error("{what} timed out after {after:?}")]
    Timeout {
        /// The operation.
        what: String,
        /// The timeout.
        after: Duration,
    },
    /// The target did not respond in time to one statement of a request.
    #[error("{context}: a statement timed out after {after:?}")]
    Unanswered {
        /// The operation that failed.
        context: ErrorContext,
        /// The timeout.
        after: Duration,
    },
    /// TLS is configured, but cannot be established with this server or these certificates.
    #[error("{message}")]
    NoTls {
        /// The reason.
        message: String,
    },
    /// The server rejected a statement.
    #[error("{context}: Error {code} ({state}): {message}")]
    Sql {
        /// The error number.
        code: u16,
        /// The SQLSTATE value.
        state: String,
        /// The server's message.
        message: String,
        /// The operation that failed.
        context: ErrorContext,
    },
    /// The connections reached different servers, for example through a load balancer. The fence needs one server.
    #[error("connections to the target's address reached different servers: {first:?} and {second:?}")]
    NotOneServer {
        /// The identity of the first connection's server.
        first: String,
        /// The identity of the other server.
        second: String,
    },
    /// The server, or a proxy in front of it, does not abort a request after a failed compare-and-swap.
    #[error(
        "the target, or a proxy in front of it, does not execute multi-statement requests as required: {what}"
    )]
    FenceNotHeld {
        /// What happened instead of error 1242.
        what: String,
    },
    /// The server lacks a feature without which a row or a DDL statement could be applied twice.
    #[error("{what}")]
    Unsupported {
        /// The missing feature.
        what: String,
        /// What the operator can do.
        remedy: String,
    },
    /// The server's job for a DDL statement of an earlier attempt has not finished.
    #[error("DDL job {id} is in state `{state}`")]
    DdlJob {
        /// The job's id.
        id: u64,
        /// The job's state.
        state: DdlJobState,
    },
    /// The previous owner's DDL connection is still open.
    #[error("connection {connection_id} is still executing a DDL statement after {waited:?}")]
    DdlStillRunning {
        /// The connection's id on the target.
        connection_id: u64,
        /// How long the takeover has waited.
        waited: Duration,
    },
    /// The meta rows have a newer format than this version supports.
    #[error("the checkpoint has format {found}, and this dm-worker reads up to {}", crate::FORMAT)]
    Later {
        /// The stored format.
        found: u32,
    },
    /// A meta row holds a value that no version writes.
    #[error("cannot read {what}: {message}")]
    Corrupt {
        /// The row and column.
        what: String,
        /// The reason.
        message: String,
    },
    /// The caller violated the protocol, for example with a position id in GTID mode. This is a bug.
    #[error("{message}")]
    Misuse {
        /// The violation.
        message: String,
    },
    /// The attachment was closed.
    #[error("the connections to the target are closed")]
    Closed,
}

impl TargetError {
    /// Returns what failed and on which object, without the internals of the protocol.
    pub fn user_message(&self) -> String {
        match self {
            Self::Sql { context, .. } => return context.to_string(),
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
            Self::Refused1242 { .. }
            | Self::RowsMissed { .. }
            | Self::Warned { .. }
            | Self::Unanswered { .. }
            | Self::Closed => String::new(),
            other => other.to_string(),
        }
    }

    /// Returns whether the caller must retry, wait for the operator, or stop.
    pub fn recovery(&self) -> Recovery {
        match self {
            Self::Fenced { .. } => Recovery::Superseded,
            Self::Refused1242 { .. }
            | Self::Lost { .. }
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
        matches!(self, Self::Sql { code, message, .. }
            if matches!(classify_server_error(*code, message), ServerErrorClass::Conflict | ServerErrorClass::OutcomeUnknown))
    }

    /// Returns whether the server executed nothing because of a temporary condition: a lock conflict, or
    /// being read-only, full or not ready.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Sql { code, message, .. } if matches!(classify_server_error(*code, message), ServerErrorClass::Conflict | ServerErrorClass::Unavailable))
    }

    /// Returns whether the server has refused the statement itself, and will do so again until somebody fixes the cause.
    pub(crate) fn is_permanent_rejection(&self) -> bool {
        let Self::Sql { code, message, .. } = self else { return false };
        classify_server_error(*code, message) == ServerErrorClass::Permanent && !self.is_unclassified()
    }

    /// Returns whether the server's error shows neither its cause nor whether the request has committed.
    pub fn is_unclassified(&self) -> bool {
        matches!(self, Self::Sql { code, message, .. } if is_unclassified_error(*code, message))
    }

    /// Returns whether the transaction exceeded the server's size limit.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::Sql { code, message, .. } if is_transaction_too_large(*code, message))
    }

    /// Returns whether a smaller transaction may succeed. A replication group reports an oversized transaction and a lost
    /// majority with the same error.
    pub fn may_be_too_large(&self) -> bool {
        self.is_too_large() || matches!(self, Self::Sql { code: ER_RUN_HOOK_ERROR, .. })
    }

    /// Returns whether the error is a conflict, such as a deadlock, after which the request can be retried on
    /// the same connection.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Sql { code, message, .. } if classify_server_error(*code, message) == ServerErrorClass::Conflict)
    }

    /// Adds the transaction or chunk of the failed statement, and converts the failure of a check statement
    /// to [`Self::CheckFailed`].
    pub(crate) fn with_batch_context(mut self, batch: &crate::batch::Batch) -> Self {
        if let Self::RowsMissed { statement, .. } = self
            && let Some(check) = batch.checks.iter().find(|check| check.statement == statement)
        {
            let (finding, remedy) = (check.finding.to_string(), check.remedy.to_string());
            return Self::CheckFailed { finding, remedy, at: batch.describe_origin(statement) };
        }
        if let Self::RowsMissed { statement, at, .. } | Self::Warned { statement, at, .. } = &mut self {
            *at = batch.describe_origin(*statement);
        }
        self
    }

    /// Creates the error for a connection that cannot be used any more, for a reason that the driver did not report.
    pub(crate) fn connection_unusable(connection: ConnectionRole, reason: &str) -> Self {
        Self::Lost { context: ErrorContext::new(connection, Operation::Execute), message: reason.to_owned() }
    }

    /// Converts a driver error. A server error that leaves the outcome unknown counts as a lost connection.
    pub(crate) fn from_driver(
        error: &mysql_async::Error,
        connection: ConnectionRole,
        operation: Operation,
    ) -> Self {
        let context = ErrorContext::new(connection, operation);
        match error {
            mysql_async::Error::Server(e)
                if classify_server_error(e.code, &e.message) == ServerErrorClass::OutcomeUnknown =>
            {
                Self::Lost { context, message: format!("Error {} ({}): {}", e.code, e.state, e.message) }
            }
            mysql_async::Error::Server(e) => {
                Self::Sql { code: e.code, state: e.state.clone(), message: e.message.clone(), context }
            }
            mysql_async::Error::Other(reason) if reason.is::<dm_dial::DialError>() => {
                Self::NoTls { message: reason.to_string() }
            }
            other => Self::Lost { context, message: other.to_string() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
