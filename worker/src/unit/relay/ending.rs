//! Errors that interrupt the relay log.
use dm_proto::error::{Code, Scope};
use dm_relay::RelayError;

use crate::{
    failure::{Failure, Next},
    metrics::SourceRelayMetrics,
};

/// Determines how the relay log recovers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The failure's retry policy applies.
    Any,
    /// The source's binlog does not continue the stored events, so the log restarts in a new directory.
    AnotherHistory,
    /// The disk needs free space.
    DiskFull,
}

/// An error that ended the stream into the relay log.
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
    /// Creates the error for a source whose binlog does not continue the stored events.
    pub fn another_history(cause: impl std::fmt::Display) -> Self {
        let failure = Failure::new(
            Code::RelayRead,
            "cannot resume the relay log: the source's binlog no longer contains its last event",
        )
        .cause(cause);
        Self { kind: Kind::AnotherHistory, failure: failure.next(Next::Retry) }
    }

    /// Classifies an error of the relay log's storage and counts it in `metrics`.
    pub fn of_log(error: &RelayError, metrics: &SourceRelayMetrics) -> Self {
        let (kind, code, summary) = match error {
            RelayError::AnotherHistory(_) => return Self::another_history(error),
            RelayError::Later { .. } => {
                let message = "the relay log was written by a later version: run that one";
                let advice =
                    "Run the later version on this worker. Until then, tasks read directly from the source.";
                return Failure::new(Code::LaterFormat, message).cause(error).workaround(advice).into();
            }
            RelayError::Damaged(_) => {
                metrics.corruption.inc();
                (
                    Kind::Any,
                    Code::RelayRead,
                    "cannot write the relay log: the source sent a corrupt binlog event",
                )
            }
            _ if error.is_full() => {
                metrics.write_errors.inc();
                (Kind::DiskFull, Code::RelayWrite, "cannot write the relay log: the disk is full")
            }
            _ => {
                metrics.write_errors.inc();
                (Kind::Any, Code::RelayWrite, "cannot write the relay log")
            }
        };
        let scope = if code == Code::RelayRead { Scope::Upstream } else { Scope::Internal };
        Self { kind, failure: Failure::new(code, summary).scope(scope).cause(error).next(Next::Retry) }
    }
}
