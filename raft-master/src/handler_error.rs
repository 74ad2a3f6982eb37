//! The errors of request handlers.
use dm_consensus::{ProposeError, ReadError};
use dm_proto::error::{Code, Error};

/// Why a handler did not complete a call.
#[derive(Debug)]
pub enum HandlerError {
    /// This master does not lead or cannot confirm that it does. The call is forwarded to the leader.
    NotLeader,
    /// The outcome is unknown. The call is retried.
    Unknown(String),
    /// The request was rejected. The error is returned to the client.
    Refused(Error),
    /// This process is stopping.
    Stopping(String),
}

impl From<Error> for HandlerError {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl From<ProposeError> for HandlerError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { .. } => Self::NotLeader,
            ProposeError::Unknown(reason) => Self::Unknown(reason),
            too_large @ ProposeError::TooLarge { .. } => Self::Refused(
                Error::new(Code::InvalidOperation, too_large.to_string())
                    .with_workaround("Reduce the size of the configuration or statements in the request."),
            ),
            ProposeError::Fatal(reason) => Self::Stopping(reason),
        }
    }
}

impl From<ReadError> for HandlerError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { .. } | ReadError::NoQuorum(_) => Self::NotLeader,
            ReadError::Fatal(reason) => Self::Stopping(reason),
        }
    }
}

/// The workaround for a command that timed out while another command held its lock.
pub const RETRY_AFTER_OTHER_OPERATION: &str = "Wait for the other operation to finish, then retry.";

/// The workaround for a read-only request that a worker did not respond to.
pub const RETRY_WHEN_WORKER_ONLINE: &str =
    "Check with `dmctl list-member --worker` that the worker is online, then retry.";

/// Converts a rejection by the state machine to an error, preserving a code that this version does not know.
pub fn rejection_error(code: i32, message: String) -> Error {
    let known = Code::from_number(code);
    let mut error = Error::new(known.unwrap_or(Code::InvalidOperation), message);
    error.code = code;
    match known {
        // These codes also cover limits and concurrent changes, where the arguments are not at fault. So they get a
        // general workaround.
        None | Some(Code::InvalidOperation) => error.with_workaround("Fix the reported cause, then retry."),
        Some(_) => error,
    }
}
