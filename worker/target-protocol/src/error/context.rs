//! Names the connection and the operation that an error concerns.

use std::fmt;

/// The purpose of a connection to the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionRole {
    /// Writes the rows of the lane with this index.
    Lane(u32),
    /// Writes checkpoints and DDL records on the control lane (lane -1).
    Control,
    /// Executes DDL.
    Ddl,
    /// Creates, reads or removes the meta tables outside an attachment.
    Meta,
    /// Runs the fence's self-test during a takeover.
    FenceTest,
    /// Kills the connections of the previous owner.
    Kill,
    /// Reads the current owner after the fence has rejected a write.
    OwnerCheck,
    /// Detects the server's features.
    Probe,
    /// A connection that reads pages before a lane needs them.
    ReadAhead,
}

impl fmt::Display for ConnectionRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lane(index) => return write!(f, "lane {index}"),
            Self::Control => "lane -1",
            Self::Ddl => "ddl",
            Self::Meta => "meta",
            Self::FenceTest => "fence test",
            Self::Kill => "kill",
            Self::OwnerCheck => "owner check",
            Self::Probe => "probe",
            Self::ReadAhead => "read-ahead",
        })
    }
}

/// What a connection was doing when it failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    Connect,
    Ping,
    Query,
    Execute,
    /// Writing rows to the table with this quoted name.
    WriteRows(String),
    /// Executing a later part of a DDL statement that was split.
    DdlPart {
        executed: String,
        remaining: String,
    },
}

/// The connection and the operation that failed. Displays as a message for users: "cannot write rows to table ...".
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorContext {
    pub(crate) connection: ConnectionRole,
    pub(crate) operation: Operation,
}

impl ErrorContext {
    pub(crate) fn new(connection: ConnectionRole, operation: Operation) -> Self {
        Self { connection, operation }
    }

    /// Returns the quoted name of the table whose rows were being written, if any.
    pub fn written_table(&self) -> Option<&str> {
        match &self.operation {
            Operation::WriteRows(table) => Some(table),
            _ => None,
        }
    }
}

impl fmt::Display for ErrorContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (&self.operation, self.connection) {
            (Operation::WriteRows(table), _) => {
                return write!(f, "cannot write rows to table {table} on the target");
            }
            (Operation::DdlPart { executed, remaining }, _) => {
                return write!(
                    f,
                    "cannot complete the DDL statement on the target; executed: [{executed}]; \
                     not executed, and lost if the statement is skipped: [{remaining}]"
                );
            }
            (Operation::Connect, _) => "cannot connect to the target",
            (Operation::Ping, _) => "cannot ping the target",
            (_, ConnectionRole::Lane(_)) => "cannot write rows to the target",
            (Operation::Query, ConnectionRole::Ddl) => {
                "cannot read definitions or DDL status from the target"
            }
            (_, ConnectionRole::Ddl) => "cannot execute the DDL statement on the target",
            (_, ConnectionRole::Kill) => "cannot kill the task's previous connections on the target",
            (_, ConnectionRole::Probe) => "cannot detect the features of the target",
            (
                _,
                ConnectionRole::Control
                | ConnectionRole::Meta
                | ConnectionRole::FenceTest
                | ConnectionRole::OwnerCheck,
            ) => "cannot access the task's checkpoint tables on the target",
            (_, ConnectionRole::ReadAhead) => "cannot read rows ahead on the target",
        })
    }
}
