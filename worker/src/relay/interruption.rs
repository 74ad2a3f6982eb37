//! Errors that interrupt the relay log.
use dm_proto::error::{Code, Scope};
use dm_relay::RelayError;
use dm_worker_core::metrics::SourceRelayMetrics;
use dm_worker_db::failure::{Failure, RetryPolicy};

/// Determines how the relay log recovers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InterruptionKind {
    /// The failure's retry policy applies.
    Other,
    /// The source's binlog does not continue the stored events, so the log restarts in a new directory.
    Diverged,
    /// The disk needs free space.
    DiskFull,
}

/// An error that ended the stream into the relay log.
#[derive(Debug)]
pub(super) struct Interruption {
    pub kind: InterruptionKind,
    pub failure: Failure,
}

impl From<Failure> for Interruption {
    fn from(failure: Failure) -> Self {
        Self { kind: InterruptionKind::Other, failure }
    }
}

impl Interruption {
    /// Creates the error for a source whose binlog does not continue the stored events.
    pub(super) fn diverged(cause: impl std::fmt::Display) -> Self {
        let failure = Failure::new(
            Code::RelayRead,
            "cannot resume the relay log: the source's binlog no longer contains the relay log's last event",
        )
        .workaround(
            "Check whether the source was replaced or its binlog was reset. The worker restarts the \
             relay log automatically.",
        )
        .cause(cause);
        Self { kind: InterruptionKind::Diverged, failure: failure.retry_policy(RetryPolicy::Retry) }
    }

    /// Classifies an error of the relay log's storage and counts it in `metrics`.
    pub(super) fn from_relay_error(error: &RelayError, metrics: &SourceRelayMetrics) -> Self {
        let (kind, code, summary) = match error {
            RelayError::Diverged(_) => return Self::diverged(error),
            RelayError::NewerFormat { .. } => {
                let message = "the relay log was written by a later version: run that one";
                let advice =
                    "Run the later version on this worker. Until then, tasks read directly from the source.";
                return Failure::new(Code::LaterFormat, message).cause(error).workaround(advice).into();
            }
            RelayError::Corrupt(_) => {
                metrics.corruption.inc();
                (
                    InterruptionKind::Other,
                    Code::RelayRead,
                    "cannot write the relay log: the source sent a corrupt binlog event",
                )
            }
            _ if error.is_disk_full() => {
                metrics.write_errors.inc();
                (InterruptionKind::DiskFull, Code::RelayWrite, "cannot write the relay log: the disk is full")
            }
            _ => {
                metrics.write_errors.inc();
                (InterruptionKind::Other, Code::RelayWrite, "cannot write the relay log")
            }
        };
        let scope = if code == Code::RelayRead { Scope::Upstream } else { Scope::Internal };
        Self {
            kind,
            failure: Failure::new(code, summary).scope(scope).cause(error).retry_policy(RetryPolicy::Retry),
        }
    }
}
