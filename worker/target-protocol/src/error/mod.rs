//! The errors of the target protocol.

mod context;
mod recovery;
mod user_text;

use std::time::Duration;

use dm_dial::{PasswordError, ServerErrorClass, classify_server_error};

pub(crate) use self::context::Operation;
pub use self::{
    context::{ConnectionRole, ErrorContext},
    recovery::Recovery,
};
use crate::{batch::Batch, ddl::DdlJobState};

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
    /// A credential has no password that the server accepts.
    #[error("{context}: connection failed: {cause}")]
    NoPassword {
        /// The operation that failed.
        context: ErrorContext,
        /// The credential's error.
        cause: PasswordError,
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
    /// The account's authentication plugin is not supported, or is not enabled.
    #[error("{message}")]
    PluginDeclined {
        /// The plugin, and what to do about it.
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
    /// Adds the transaction or chunk of the failed statement, and converts the failure of a check statement
    /// to [`Self::CheckFailed`].
    pub(crate) fn with_batch_context(mut self, batch: &Batch) -> Self {
        if let Self::RowsMissed { statement, .. } = self
            && let Some(check) = batch.checks.iter().find(|check| check.statement == statement)
        {
            let finding = check.finding.to_string();
            let remedy = check.remedy.to_string();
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
        if let Some(cause) = PasswordError::find(error) {
            return Self::NoPassword { context, cause: cause.clone() };
        }

        match error {
            mysql_async::Error::Server(e)
                if classify_server_error(e.code, &e.message) == ServerErrorClass::OutcomeUnknown =>
            {
                Self::Lost { context, message: format!("Error {} ({}): {}", e.code, e.state, e.message) }
            }
            mysql_async::Error::Server(e) => {
                Self::Sql { code: e.code, state: e.state.clone(), message: e.message.clone(), context }
            }
            mysql_async::Error::Other(reason) if dm_dial::LoginError::is_plugin_declined(error) => {
                Self::PluginDeclined { message: reason.to_string() }
            }
            mysql_async::Error::Other(reason) if reason.is::<dm_dial::DialError>() => {
                Self::NoTls { message: reason.to_string() }
            }
            other => Self::Lost { context, message: other.to_string() },
        }
    }
}
