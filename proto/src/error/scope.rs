//! The scope and severity level of an error.

/// Where an error comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Unknown, for example for a database error that is not attributed to the source or the target.
    NotSet,
    /// The source database.
    Upstream,
    /// The target database.
    Downstream,
    /// A master, a worker or dmctl.
    Internal,
}

impl Scope {
    /// Returns the name that DM prints after `scope=`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotSet => "not-set",
            Self::Upstream => "upstream",
            Self::Downstream => "downstream",
            Self::Internal => "internal",
        }
    }
}

/// DM's severity of an error. It is only informational.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// A minor problem.
    Low,
    /// A request was rejected.
    Medium,
    /// Replication is blocked.
    High,
}

impl Level {
    /// Returns the name that DM prints after `level=`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Low => "low",
            Self::Medium => "medium",
            Self::High => "high",
        }
    }
}
