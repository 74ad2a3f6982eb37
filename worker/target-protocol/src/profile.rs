//! The features of a target server, as detected by [`crate::probe()`]. Code that writes relies on them, never
//! on the server's name.

use std::collections::BTreeMap;
use std::fmt;

/// The form of the statement that aborts a request with error 1242. It uses `SET`, because MariaDB continues
/// after a failed `DO`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// A two-row subquery in a branch of `IF`. It is cheaper, but the server must evaluate only the branch
    /// taken.
    Branch,
    /// A union with a conditional second row. It also works on servers that execute subqueries during
    /// planning.
    Union,
}

impl Guard {
    /// Returns a statement that fails unless each expression equals its number.
    pub fn text(self, expected: &[(&str, u64)]) -> String {
        let all = |compare: &str, between: &str| {
            expected.iter().map(|(what, n)| format!("{what} {compare} {n}")).collect::<Vec<_>>().join(between)
        };
        match self {
            Self::Branch => format!("SET @dm = IF({}, 1, (SELECT 1 UNION ALL SELECT 2))", all("=", " AND ")),
            Self::Union => {
                format!("SET @dm = (SELECT 1 UNION ALL SELECT 2 FROM DUAL WHERE {})", all("<>", " OR "))
            }
        }
    }

    /// Returns a statement that fails unless the previous statement matched exactly `matched` rows.
    pub fn rows(self, matched: u64) -> String {
        self.text(&[("ROW_COUNT()", matched)])
    }
}

/// How a new owner verifies that no DDL of a previous owner is running or in transit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DdlTracking {
    /// A DDL ends with its connection, which holds a user lock. All connections have to reach one server.
    UserLock,
    /// A DDL is a job that outlives its connection. Each server behind the address lists the jobs and connections of all.
    Jobs,
}

/// A feature of table definitions that some servers lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// FULLTEXT keys.
    FulltextKeys,
    /// Descending key parts.
    DescendingKeys,
    /// CHECK constraints.
    Checks,
    /// Foreign keys.
    ForeignKeys,
    /// The padding of ZEROFILL.
    NumberFormats,
    /// Columns that `SELECT *` leaves out.
    InvisibleColumns,
    /// Functional key parts with arbitrary expressions.
    ExpressionKeys,
    /// `information_schema` names the database of a foreign key's parent.
    ListedParents,
    /// Spatial types.
    SpatialTypes,
    /// Subpartitions.
    Subpartitions,
    /// `ALGORITHM` and `LOCK` in ALTER TABLE, with InnoDB's semantics.
    AlterAlgorithms,
}

/// The features of one target. The default is what MySQL and MariaDB have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Profile {
    /// The result of `VERSION()`, for display.
    pub version: String,
    /// Distinguishes this server from the sources.
    pub server: dm_dial::ServerIdentity,
    /// The server writes a binlog, which another task can read.
    pub has_binlog: bool,
    /// The server executes MariaDB's versioned comments, and so uses its dialect.
    pub mariadb: bool,
    /// The form of guard that works on this server.
    pub guard: Guard,
    /// Begins a transaction that locks the rows which it changes or reads `FOR UPDATE`.
    pub begin: &'static str,
    /// Statements that every writing session needs on this server.
    pub settings: Vec<String>,
    /// How a DDL statement is tracked after its connection is lost.
    pub ddl: DdlTracking,
    /// The account can find and kill its other connections.
    pub can_kill: bool,
    /// Whether `LOAD DATA LOCAL` is transactional and reports its row count. `None` if there was no table to
    /// test it on.
    pub load_data: Option<bool>,
    /// The server's settings allow `LOAD DATA LOCAL`.
    pub local_infile: bool,
    /// `LOAD DATA`, unlike INSERT, holds the table's AUTO-INC lock while it runs.
    pub load_data_locks: bool,
    /// Statements that only save the target time, and that the account may run.
    pub tuning_settings: Vec<String>,
    /// Set if the server compares the keys of each transaction with a history of this many keys, to log the
    /// transaction's dependencies. It does not add the keys of a larger transaction to the history.
    pub writeset_history: Option<u64>,
    /// The size of InnoDB's buffer pool, if the server has one.
    pub buffer_pool_pages: Option<u64>,
    /// The size in bytes beyond which the server's cluster rejects a transaction.
    pub transaction_size_limit: Option<usize>,
    /// The row size limit in bytes, if it is below the packet limit.
    pub max_row: Option<usize>,
    /// The server converts literals from character sets other than UTF-8.
    pub converts_text: bool,
    /// The server compares text by its collation rather than always by bytes.
    pub applies_collations: bool,
    /// Table names are case-insensitive.
    pub folds_names: bool,
    /// The names of the server's collations.
    pub collations: Vec<String>,
    /// The default collation of each character set.
    pub default_collations: BTreeMap<String, String>,
    /// The features that the server ignores or rejects in definitions.
    pub lacks: Vec<Feature>,
    /// Sessions have `explicit_defaults_for_timestamp=OFF`, and the account may not change that.
    pub implicit_timestamps: bool,
    /// The general tablespaces that the account can list.
    pub tablespaces: Vec<String>,
    /// The server has the VECTOR type.
    pub vectors: bool,
    /// The server raises a deprecation warning for each assignment to a user variable within an expression.
    pub warns_of_assignments: bool,
}

impl Profile {
    /// Returns how many bytes of SQL or of data a batch may have. A cluster counts row images and key hashes, which
    /// for short rows are several times as large as the SQL, so a batch gets only a fraction of the cluster's limit.
    pub fn max_batch_bytes(&self) -> usize {
        self.transaction_size_limit.map_or(usize::MAX, |limit| limit / 16)
    }
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            version: String::new(),
            server: dm_dial::ServerIdentity::default(),
            has_binlog: false,
            mariadb: false,
            guard: Guard::Branch,
            begin: "BEGIN",
            settings: Vec::new(),
            ddl: DdlTracking::UserLock,
            can_kill: true,
            load_data: Some(false),
            local_infile: false,
            load_data_locks: false,
            tuning_settings: Vec::new(),
            writeset_history: None,
            buffer_pool_pages: None,
            transaction_size_limit: None,
            max_row: None,
            converts_text: true,
            applies_collations: true,
            folds_names: false,
            collations: Vec::new(),
            default_collations: BTreeMap::new(),
            lacks: Vec::new(),
            implicit_timestamps: false,
            tablespaces: Vec::new(),
            vectors: false,
            warns_of_assignments: false,
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let guard = match self.guard {
            Guard::Branch => "IF",
            Guard::Union => "UNION",
        };
        let ddl = match self.ddl {
            DdlTracking::UserLock => "ends with its connection",
            DdlTracking::Jobs => "jobs",
        };
        let load = match self.load_data {
            Some(true) => "LOAD DATA",
            Some(false) => "INSERT",
            None => "tried when the task starts",
        };
        let kill = if self.can_kill { "works" } else { "is not used" };
        let text = if self.converts_text { "as the source has it" } else { "as UTF-8" };

        write!(
            f,
            "server {}; guard: {guard}; DDL: {ddl}; KILL {kill}; load: {load}; text: {text}",
            self.version
        )?;
        write!(
            f,
            "; {} character sets, {} collations",
            self.default_collations.len(),
            self.collations.len()
        )?;
        if !self.applies_collations {
            write!(f, ", which all compare bytes")?;
        }
        if let Some(bytes) = self.max_row {
            write!(f, "; rows up to {bytes} bytes")?;
        }
        Ok(())
    }
}
