//! Why a handler could not carry out a call.
use dm_consensus::{ProposeError, ReadError};
use dm_proto::error::{Code, Error};

/// Why a handler has no answer.
#[derive(Debug)]
pub enum Problem {
    /// This master does not lead, or can't prove it. The call is forwarded to the leader.
    NotLeader,
    /// The outcome is unknown. The call is repeated.
    Unknown(String),
    /// The request was refused, which is the answer.
    Refused(Error),
    /// This process is stopping.
    Stopping(String),
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl From<ProposeError> for Problem {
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

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { .. } | ReadError::NoQuorum(_) => Self::NotLeader,
            ReadError::Fatal(reason) => Self::Stopping(reason),
        }
    }
}

/// A refusal of the replicated state as an error for people.
pub fn refusal(code: i32, message: String) -> Error {
    let known = Code::from_number(code);
    let mut error = Error::new(known.unwrap_or(Code::InvalidOperation), message);
    error.code = code;
    error
}
