//! Why the relay log does not go on.
use dm_proto::error::{Code, Scope};
use dm_relay::RelayError;

use crate::{
    failure::{Failure, Next},
    metrics::SourceRelayMetrics,
};

/// What it takes to go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Another try.
    Any,
    /// The source has not got what is kept: a new folder.
    AnotherHistory,
    /// Room on the disk.
    DiskFull,
}

/// The end of a stream into the relay log.
#[derive(Debug)]
pub struct Ending {
    pub kind: Kind,
    pub failure: Failure,
}

impl From<Failure> for Ending {
    fn from(failure: Failure) -> Self {
        Self { kind: Kind::Any, failure }
    }
}

impl Ending {
    pub fn another_history(cause: impl std::fmt::Display) -> Self {
        let failure =
            Failure::new(Code::RelayRead, "the source does not go on from the relay log").cause(cause);
        Self { kind: Kind::AnotherHistory, failure: failure.next(Next::Retry) }
    }

    /// Of the log itself; counted.
    pub fn of_log(error: &RelayError, metrics: &SourceRelayMetrics) -> Self {
        let (kind, code, doing) = match error {
            RelayError::AnotherHistory(_) => return Self::another_history(error),
            RelayError::Later { .. } => {
                let message = "the relay log was written by a later version: run that one";
                let advice =
                    "Please run the later version on this worker. Tasks read from the source meanwhile.";
                return Failure::new(Code::LaterFormat, message).cause(error).workaround(advice).into();
            }
            RelayError::Damaged(_) => {
                metrics.corruption.inc();
                (Kind::Any, Code::RelayRead, "the source's binlog can't be kept")
            }
            _ if error.is_full() => {
                metrics.write_errors.inc();
                (Kind::DiskFull, Code::RelayWrite, "the disk of the relay log is full")
            }
            _ => {
                metrics.write_errors.inc();
                (Kind::Any, Code::RelayWrite, "the relay log can't be written")
            }
        };
        let scope = if code == Code::RelayRead { Scope::Upstream } else { Scope::Internal };
        Self { kind, failure: Failure::new(code, doing).scope(scope).cause(error).next(Next::Retry) }
    }
}
