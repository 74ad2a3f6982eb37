//! DDL statements and their records. DDL commits implicitly, so an intent record is stored before each
//! statement and marked as done afterwards.

use std::fmt;

use dm_binlog::BinlogPosition;
use serde::{Deserialize, Serialize};

use crate::txn::TxnId;

/// Whether the statements of a DDL request come with guards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guards {
    None,
    /// A guard precedes each statement, and has a result of its own.
    PerStatement,
}

/// How to recover a DDL statement whose outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DdlClass {
    /// The statement changes a definition, so `SHOW CREATE` shows whether it has run.
    Decidable,
    /// The statement is safe to repeat: DROP IF EXISTS, CREATE IF NOT EXISTS, or TRUNCATE if nothing was
    /// applied after it. A statement that the target has rejected gets this class too.
    Repeatable,
    /// The operator must decide.
    Neither,
}

impl DdlClass {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Decidable => "decidable",
            Self::Repeatable => "repeatable",
            Self::Neither => "neither",
        }
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        [Self::Decidable, Self::Repeatable, Self::Neither].into_iter().find(|c| c.as_str() == text)
    }
}

/// A table or database whose definition shows whether a DDL statement has run.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DdlObject {
    /// The database on the target.
    pub schema: String,
    /// The table, or `None` for the database itself.
    pub table: Option<String>,
}

/// One DDL statement, already rewritten for the target.
#[derive(Debug, Clone)]
pub struct DdlStep {
    /// The source transaction, or `None` for DDL of the load, such as creating or truncating tables.
    pub txn: Option<TxnId>,
    /// The index of the statement in its transaction. One event can become several statements.
    pub ordinal: u32,
    /// Whether this statement completes the transaction.
    pub last: bool,
    /// The SQL to execute.
    pub sql: Vec<u8>,
    /// How to recover from an unknown outcome.
    pub class: DdlClass,
    /// Objects whose definitions are read before the statement.
    pub objects: Vec<DdlObject>,
    /// Statements that prepare the session, such as `SET sql_mode=...` and `USE ...`. The usual settings are
    /// restored afterwards.
    pub session: Vec<String>,
    /// Whether the statement affects only the tables in `objects`, so that other tables can be written
    /// concurrently.
    pub concurrent: bool,
}

/// The DDL statements of one transaction that run concurrently with row changes of other tables.
#[derive(Debug, Clone)]
pub struct ConcurrentDdl {
    /// The transaction of all steps. The last step completes it.
    pub txn: TxnId,
    /// The transaction's start in the source's binlog.
    pub start: BinlogPosition,
    /// The tables whose rows must not be written concurrently, with the ids of [`crate::Batch::tables`].
    pub tables: Vec<u64>,
    /// The statements in order. Must not be empty.
    pub steps: Vec<DdlStep>,
}

/// A row of the DDL meta table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DdlRecord {
    /// The stored transaction id, or `load:...` for DDL of the load.
    pub txn_text: String,
    /// The transaction, or `None` for DDL of the load.
    pub txn: Option<TxnId>,
    /// Number of the statement in its transaction.
    pub ordinal: u32,
    /// Whether this statement completes the transaction.
    pub last: bool,
    /// Hash of the statement.
    pub hash: u64,
    /// How to recover from an unknown outcome.
    pub class: DdlClass,
    /// The statement.
    pub sql: Vec<u8>,
    /// Statements that prepare the session.
    pub session: Vec<String>,
    /// The `SHOW CREATE` text of each object before the statement, or `None` if the object did not exist.
    pub before: Vec<(DdlObject, Option<String>)>,
    /// Whether the statement is recorded as executed. Otherwise its outcome is unknown.
    pub done: bool,
    /// Set if the server executes DDL as jobs.
    pub jobs: Option<DdlJobs>,
}

impl DdlRecord {
    /// Returns whether only some parts of a split statement have run. Such a statement must not start over;
    /// [`DdlDecision::Run`] executes the remaining parts.
    pub fn is_partly_executed(&self) -> bool {
        self.jobs.as_ref().is_some_and(|jobs| jobs.executed > 0 && !jobs.all_parts_executed())
    }
}

/// Identifies the server's jobs for one DDL statement. The field names are stored on targets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DdlJobs {
    /// A unique text that each part carries in a comment, followed by the part's index.
    pub(crate) marker: String,
    /// The id of the only connection that may send the parts.
    pub(crate) connection: u64,
    /// The client address and port of that connection, because connection ids are reused.
    pub(crate) client: String,
    /// The statements that replace the original one. Empty if it is not split.
    pub(crate) parts: Vec<String>,
    /// The number of executed parts, according to the server's job list.
    #[serde(skip)]
    pub(crate) executed: usize,
}

impl DdlJobs {
    pub(crate) fn all_parts_executed(&self) -> bool {
        self.executed >= self.parts.len().max(1)
    }
}

/// The state of a DDL job that has not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DdlJobState {
    /// The job waits for `ADMIN RESUME DDL JOBS`.
    Paused,
    /// Any other state, as the server names it.
    Active(String),
}

impl fmt::Display for DdlJobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Paused => "paused",
            Self::Active(state) => state,
        })
    }
}

/// What to do with an unfinished DDL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DdlDecision {
    /// The statement has run. Only record it.
    Executed,
    /// The statement has not run or is repeatable. Run it, then record it.
    Run,
    /// The operator skips the statement. Record it without running it.
    Skip,
}
