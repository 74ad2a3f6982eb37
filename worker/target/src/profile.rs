//! What a target server can do. [`crate::probe`] finds it out; everything that writes goes by it, and never by a server's name.

use std::collections::BTreeMap;
use std::fmt;

/// The text of the statement that ends a packet with error 1242. `SET`, not `DO`: MariaDB goes on after a failing `DO`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guard {
    /// Two rows in a branch of `IF`: the cheaper one, where the server evaluates only the branch that is taken.
    Branch,
    /// A union that has a second row under a condition: also for servers that execute subqueries while they plan.
    Union,
}

impl Guard {
    /// Fails unless each expression has its number.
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

    /// Fails unless the statement before has matched so many rows.
    pub fn rows(self, matched: u64) -> String {
        self.text(&[("ROW_COUNT()", matched)])
    }
}

/// How a new owner learns that no DDL of a former one is running or on its way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DdlTracking {
    /// A DDL ends with its connection, which holds a user lock. All connections have to reach one server.
    UserLock,
    /// A DDL is a job that outlives its connection. Each server behind the address lists the jobs and connections of all.
    Jobs,
}

/// Something of a table's definition that not every server has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// FULLTEXT keys.
    FulltextKeys,
    /// Parts of keys in descending order.
    DescendingKeys,
    /// CHECK constraints.
    Checks,
    /// Foreign keys.
    ForeignKeys,
    /// The padding of ZEROFILL, and the rounding of FLOAT(m,d).
    NumberFormats,
    /// Columns that `SELECT *` leaves out.
    InvisibleColumns,
    /// Keys of any expression.
    ExpressionKeys,
    /// `information_schema` names the database of a foreign key's parent.
    ListedParents,
    /// Spatial types.
    SpatialTypes,
    /// Subpartitions.
    Subpartitions,
    /// `ALGORITHM` and `LOCK` of an ALTER TABLE, as InnoDB means them.
    AlterAlgorithms,
}

/// The abilities of one target. The default is what MySQL and MariaDB have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Profile {
    /// `VERSION()`, for people.
    pub version: String,
    /// Tells this server from the sources.
    pub server: dm_dial::ServerIdentity,
    /// It writes a binlog, which another task can read.
    pub has_binlog: bool,
    /// It executes MariaDB's comments, and so has its dialect.
    pub mariadb: bool,
    /// What stops a packet.
    pub guard: Guard,
    /// Begins a transaction that locks the rows which it changes or reads `FOR UPDATE`.
    pub begin: &'static str,
    /// Statements that each writing session needs here.
    pub settings: Vec<String>,
    /// What becomes of a DDL whose connection is lost.
    pub ddl: DdlTracking,
    /// Another connection of the account can be found, and `KILL` ends it.
    pub kills: bool,
    /// `LOAD DATA LOCAL` belongs to the open transaction and counts its rows; `None`: there was no table to try it on.
    pub load_data: Option<bool>,
    /// Its settings allow `LOAD DATA LOCAL`.
    pub local_infile: bool,
    /// `LOAD DATA` keeps all others out of a table with AUTO_INCREMENT while it runs, and INSERT does not.
    pub load_data_locks: bool,
    /// What the load's sessions set beside [`Self::settings`].
    pub load_settings: Vec<String>,
    /// Bytes of the largest row, where there is a limit below that of a packet.
    pub max_row: Option<usize>,
    /// It converts literals from other character sets than UTF-8.
    pub converts_text: bool,
    /// It compares text by its collation, and not always by its bytes.
    pub applies_collations: bool,
    /// Names of tables that differ in letter case mean one table.
    pub folds_names: bool,
    /// Names of its collations.
    pub collations: Vec<String>,
    /// The default collation of each character set.
    pub default_collations: BTreeMap<String, String>,
    /// What it ignores or refuses in definitions.
    pub lacks: Vec<Feature>,
    /// Its sessions have `explicit_defaults_for_timestamp=OFF`, and the account may not change that.
    pub implicit_timestamps: bool,
    /// Names of its general tablespaces, as far as the account may list them.
    pub tablespaces: Vec<String>,
    /// It has the type VECTOR.
    pub vectors: bool,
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
            kills: true,
            load_data: Some(false),
            local_infile: false,
            load_data_locks: false,
            load_settings: Vec::new(),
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
        let kill = if self.kills { "works" } else { "is not used" };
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
        self.max_row.map_or(Ok(()), |bytes| write!(f, "; rows up to {bytes} bytes"))
    }
}
