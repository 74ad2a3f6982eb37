//! Error types, whose variants tell the caller what to do next.
use crate::{Member, later_version::LaterVersion};

/// Exit code for "this data directory must not be used as it is" (`EX_CONFIG`): restarting does not help.
pub const EXIT_REFUSED: u8 = 78;
/// Exit code for a fault of disk or program: a supervisor may restart with back-off.
pub const EXIT_FATAL: u8 = 3;

/// Why a member does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory has lost acknowledged state, is damaged, belongs to another node, or was written by
    /// a later version. A member that used it could vote twice or lose acknowledged entries. The text
    /// includes the workaround. The exit code is [`EXIT_REFUSED`].
    #[error("refusing to start: {0}")]
    Refused(String),
    /// The configuration is invalid.
    #[error("invalid configuration: {0}")]
    Config(String),
    /// Another process holds the data directory.
    #[error("the data directory {0} is in use by another process")]
    InUse(String),
    /// This process may not use a file of the data directory. The text includes the workaround.
    #[error("permission denied: {0}")]
    AccessDenied(String),
    /// A disk or socket operation failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation that failed.
        what: String,
        /// The system's error.
        source: std::io::Error,
    },
    /// The consensus engine did not start.
    #[error("the consensus engine failed: {0}")]
    Engine(String),
}

impl StartError {
    /// Returns the exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Refused(_) | Self::Config(_) => EXIT_REFUSED,
            Self::InUse(_) | Self::AccessDenied(_) | Self::Io { .. } | Self::Engine(_) => EXIT_FATAL,
        }
    }

    /// Wraps the I/O error of the operation `what`. Returns `Refused` if the cause is data written by a later
    /// version.
    pub(crate) fn io(what: impl Into<String>, source: std::io::Error) -> Self {
        if LaterVersion::is_cause_of(&source) {
            Self::Refused(format!("{}: {source}", what.into()))
        } else {
            Self::Io { what: what.into(), source }
        }
    }
}

/// Why the process of a running member must exit immediately.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FatalError {
    /// Like [`StartError::Refused`], but detected only after contacting the other members.
    #[error("refusing to continue: {0}")]
    Refused(String),
    /// The disk failed, is full, or hangs.
    #[error("Raft storage failed: {0}")]
    Storage(String),
    /// A committed command or snapshot this program does not understand.
    #[error("{0}")]
    Incompatible(String),
    /// The consensus engine stopped by itself.
    #[error("the consensus engine failed: {0}")]
    Engine(String),
}

impl FatalError {
    /// Returns the exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Refused(_) => EXIT_REFUSED,
            _ => EXIT_FATAL,
        }
    }
}

/// Why a proposal failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// The command was not proposed. It is safe to retry on `leader`, or after an election.
    #[error("this master is not the leader")]
    NotLeader {
        /// The leader as far as this member knows.
        leader: Option<Member>,
    },
    /// The command may have been committed, or may be committed later. Retry it only if it is idempotent.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// The command exceeds the size limit and was not proposed.
    #[error("the command has {size} bytes, which exceeds the limit of {max} bytes")]
    TooLarge {
        /// The size of the command, in bytes.
        size: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// This member has stopped or is stopping.
    #[error("this member has stopped: {0}")]
    Fatal(String),
}

/// Why a linearizable read cannot be served here.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// The caller should retry on `leader`, or after an election.
    #[error("this master is not the leader")]
    NotLeader {
        /// The leader as far as this member knows.
        leader: Option<Member>,
    },
    /// No majority confirmed this leader in time.
    #[error("no majority confirmed the leader: {0}")]
    NoQuorum(String),
    /// This member has stopped or is stopping.
    #[error("this member has stopped: {0}")]
    Fatal(String),
}

/// Why a change of the membership or of the leader did not happen.
#[derive(Debug, Clone, thiserror::Error)]
pub enum MembershipError {
    /// The caller should retry on `leader`, or after an election.
    #[error("this master is not the leader")]
    NotLeader {
        /// The leader as far as this member knows.
        leader: Option<Member>,
    },
    /// The request contradicts the membership.
    #[error("{0}")]
    Rejected(String),
    /// The change may or may not have taken effect; the member list shows which.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// This member has stopped or is stopping.
    #[error("this member has stopped: {0}")]
    Fatal(String),
}
