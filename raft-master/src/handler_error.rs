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
            too_large @ ProposeError::TooLarge { .. } => {
                Self::Refused(Error::new(Code::InvalidOperation, too_large.to_string()))
            }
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

/// Converts a rejection by the state machine to an error, preserving a code that this version does not know.
pub fn rejection_error(code: i32, message: String) -> Error {
    let known = Code::from_number(code);
    let mut error = Error::new(known.unwrap_or(Code::InvalidOperation), message);
    error.code = code;
    error
}
