//! Where an error comes from, and how bad it is.

/// Where an error comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Not known; a database error whose connection has no side.
    NotSet,
    /// The source database.
    Upstream,
    /// The target database.
    Downstream,
    /// Our own processes.
    Internal,
}

impl Scope {
    /// DM's word for it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotSet => "not-set",
            Self::Upstream => "upstream",
            Self::Downstream => "downstream",
            Self::Internal => "internal",
        }
    }
}

/// How bad DM says it is; nothing acts on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// A nuisance.
    Low,
    /// A request is refused.
    Medium,
    /// Replication stands still.
    High,
}

impl Level {
    /// DM's word for it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Low => "low",
            Self::Medium => "medium",
            Self::High => "high",
        }
    }
}
