//! What can go wrong at the target.

use std::time::Duration;

use dm_dial::{Outcome, is_time_limit, is_too_large, outcome};

/// Name of the connection on which DDL is executed.
pub(crate) const DDL_LINK: &str = "ddl";

/// What has to happen after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Take over anew, with backoff; nothing was lost.
    Retryable,
    /// A person has to change something first.
    NeedsPerson,
    /// Somebody else owns the target: report the epoch and stop, without retrying.
    Superseded,
}

/// An error of the target protocol. No variant carries a secret or a row's values, except what the server itself put
/// into its message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// Another owner with a higher epoch has taken over.
    #[error("the target is owned by epoch {epoch_found}, ours is {epoch}")]
    Fenced {
        /// Our epoch.
        epoch: u64,
        /// The epoch found in the target's rows.
        epoch_found: u64,
    },
    /// The rows belong to another cluster.
    #[error("the target's meta rows belong to cluster {found:?}, ours is {ours:?}")]
    Foreign {
        /// Cluster id found in the target.
        found: String,
        /// Our cluster id.
        ours: String,
    },
    /// A meta table or row that must exist is missing.
    #[error("{what} is missing in the target although it was created earlier")]
    MetaMissing {
        /// Table or row.
        what: String,
    },
    /// The target refused a packet before any row statement (error 1242): our lane row did not match.
    #[error("the target refused a packet of {connection} (error 1242): its lane row no longer matches")]
    Refused1242 {
        /// Which connection: `lane 3`, `lane -1`.
        connection: String,
    },
    /// A change matched another number of rows than it must, in strict mode.
    #[error(
        "statement {statement} of a packet of {connection} did not match exactly {expected} row(s); {at}"
    )]
    RowsMissed {
        /// Which connection.
        connection: String,
        /// Number of the row statement in its batch, from 0.
        statement: usize,
        /// How many rows it had to match.
        expected: u64,
        /// The transaction or chunk that it belongs to.
        at: String,
    },
    /// The target would have changed a value to make it fit; nothing of the packet was committed.
    #[error(
        "statement {statement} of a packet of {connection} did not match its rows, or a value would have been cut; {at}"
    )]
    Warned {
        /// Which connection.
        connection: String,
        /// Number of the row statement in its batch, from 0.
        statement: usize,
        /// The transaction or chunk that it belongs to.
        at: String,
    },
    /// A statement from [`crate::Batch::push_check`] matched a row; nothing of the batch was committed.
    #[error("{finding}; {at}")]
    CheckFailed {
        /// What is wrong.
        finding: String,
        /// What the user can do.
        remedy: String,
        /// The transaction or chunk that has the row.
        at: String,
    },
    /// A connection was lost or could not be opened.
    #[error("connection {connection} to the target lost: {message}")]
    Lost {
        /// Which connection.
        connection: String,
        /// What the driver said.
        message: String,
    },
    /// Something took longer than its deadline.
    #[error("{what} took longer than {after:?}")]
    Timeout {
        /// What was waited for.
        what: String,
        /// The deadline.
        after: Duration,
    },
    /// A statement of a packet was not answered in time.
    #[error("statement {statement} of a packet of {connection} was not answered within {after:?}")]
    Unanswered {
        /// Which connection.
        connection: String,
        /// Number of the statement in the packet, from 0.
        statement: usize,
        /// The deadline.
        after: Duration,
    },
    /// TLS was asked for and can't be had with this server or these certificates.
    #[error("{message}; {connection}")]
    NoTls {
        /// Which connection.
        connection: String,
        /// Why.
        message: String,
    },
    /// The server refused a statement.
    #[error("target error {code} ({state}): {message}; {context}")]
    Sql {
        /// Error number.
        code: u16,
        /// SQLSTATE.
        state: String,
        /// The server's text.
        message: String,
        /// Which connection, doing what.
        context: String,
    },
    /// The connections ended at different servers (a load balancer), which the fence doesn't allow.
    #[error("the connections of one take-over ended at different servers: {first:?} and {second:?}")]
    NotOneServer {
        /// Identity behind the first connection.
        first: String,
        /// Identity behind another one.
        second: String,
    },
    /// This server or the proxy before it doesn't stop a packet after a failed swap.
    #[error("the fence does not hold at this target: {what}")]
    FenceNotHeld {
        /// What was seen instead of error 1242.
        what: String,
    },
    /// The server lacks something without which a row or a DDL could come twice.
    #[error("{what}")]
    Unsupported {
        /// What it lacks.
        what: String,
        /// What a person can do.
        remedy: String,
    },
    /// The server's job for a DDL of an earlier attempt has not ended.
    #[error("DDL job {id} is in state `{state}`")]
    DdlJob {
        /// Its id.
        id: u64,
        /// In the server's words.
        state: String,
    },
    /// The former owner's DDL connection is still there.
    #[error("connection {connection_id} of the former owner still runs a DDL after {waited:?}")]
    DdlStillRunning {
        /// Its id at the target.
        connection_id: u64,
        /// How long it was waited for.
        waited: Duration,
    },
    /// The meta rows have a later format than this version reads.
    #[error("the meta rows have format {found}, and this dm-worker reads up to {}", crate::FORMAT)]
    Later {
        /// Their format.
        found: u32,
    },
    /// A meta row holds something that no version has written.
    #[error("cannot read {what}: {message}")]
    Corrupt {
        /// Which row and column.
        what: String,
        /// Why.
        message: String,
    },
    /// The caller broke the protocol (a bug), for example a position id in GTID mode.
    #[error("{message}")]
    Misuse {
        /// What was wrong.
        message: String,
    },
    /// The attachment was closed.
    #[error("the attachment is closed")]
    Closed,
}

impl TargetError {
    /// What has to happen now.
    pub fn verdict(&self) -> Verdict {
        match self {
            Self::Fenced { .. } => Verdict::Superseded,
            Self::Refused1242 { .. }
            | Self::Lost { .. }
            | Self::Timeout { .. }
            | Self::Unanswered { .. }
            | Self::DdlJob { .. }
            | Self::DdlStillRunning { .. } => Verdict::Retryable,
            Self::Closed | Self::NotOneServer { .. } => Verdict::Retryable,
            Self::Sql { code, message, .. }
                if outcome(*code, message) != Outcome::Final || is_time_limit(*code) =>
            {
                Verdict::Retryable
            }
            Self::Foreign { .. }
            | Self::MetaMissing { .. }
            | Self::RowsMissed { .. }
            | Self::Warned { .. }
            | Self::CheckFailed { .. }
            | Self::Sql { .. }
            | Self::FenceNotHeld { .. }
            | Self::Unsupported { .. }
            | Self::NoTls { .. }
            | Self::Later { .. }
            | Self::Corrupt { .. }
            | Self::Misuse { .. } => Verdict::NeedsPerson,
        }
    }

    /// Whether the target refused a late writer (the fence at work).
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Fenced { .. } | Self::Refused1242 { .. })
    }

    /// Whether it is for what a packet's statements are that they were not carried out.
    pub(crate) fn is_about_statements(&self) -> bool {
        matches!(
            self,
            Self::Sql { .. } | Self::RowsMissed { .. } | Self::Warned { .. } | Self::Unanswered { .. }
        )
    }

    /// Whether the server refused a DDL, and not a row.
    pub fn refuses_ddl(&self) -> bool {
        matches!(self, Self::Sql { context, .. } if context.starts_with(DDL_LINK))
    }

    /// The server says that nothing was carried out, and that it will do so by itself: it is read-only, full, not ready.
    pub fn passes(&self) -> bool {
        matches!(self, Self::Sql { code, message, .. } if matches!(outcome(*code, message), Outcome::Conflict | Outcome::Later))
    }

    /// The transaction was more than the server takes at once.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::Sql { code, message, .. } if is_too_large(*code, message))
    }

    /// The same can be sent again at once, on the same connection.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Sql { code, message, .. } if outcome(*code, message) == Outcome::Conflict)
    }

    /// Names what a refused statement belongs to.
    pub(crate) fn of_batch(mut self, batch: &crate::batch::Batch) -> Self {
        if let Self::RowsMissed { statement, .. } = self
            && let Some(check) = batch.checks.iter().find(|check| check.statement == statement)
        {
            let (finding, remedy) = (check.finding.to_string(), check.remedy.to_string());
            return Self::CheckFailed { finding, remedy, at: batch.owner_of(statement) };
        }
        if let Self::RowsMissed { statement, at, .. } | Self::Warned { statement, at, .. } = &mut self {
            *at = batch.owner_of(*statement);
        }
        self
    }

    pub(crate) fn from_driver(error: &mysql_async::Error, connection: &str, doing: &str) -> Self {
        match error {
            mysql_async::Error::Server(e) if outcome(e.code, &e.message) == Outcome::Unknown => Self::Lost {
                connection: connection.to_owned(),
                message: format!("{doing}: {} ({})", e.message, e.code),
            },
            mysql_async::Error::Server(e) => Self::Sql {
                code: e.code,
                state: e.state.clone(),
                message: e.message.clone(),
                context: format!("{connection}: {doing}"),
            },
            mysql_async::Error::Other(reason) if reason.is::<dm_dial::DialError>() => {
                Self::NoTls { connection: connection.to_owned(), message: reason.to_string() }
            }
            other => Self::Lost { connection: connection.to_owned(), message: format!("{doing}: {other}") },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_is_not_ready_is_waited_for() {
        for (code, verdict) in [
            (1047, Verdict::Retryable),
            (3032, Verdict::Retryable),
            (3168, Verdict::Retryable),
            (1969, Verdict::Retryable),
            (1146, Verdict::NeedsPerson),
        ] {
            let (state, message, context) = (String::new(), String::new(), String::new());
            assert_eq!(TargetError::Sql { code, state, message, context }.verdict(), verdict, "{code}");
        }
    }
}
