//! The server versions that tests run against.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, Error, Result};

/// A family of servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Flavor {
    /// Oracle's MySQL.
    MySql,
    /// MariaDB.
    MariaDb,
}

impl Flavor {
    /// Both families.
    pub const ALL: [Self; 2] = [Self::MariaDb, Self::MySql];

    /// Returns `mysql` or `mariadb`, the value of `flavor` in a source file.
    pub fn name(self) -> &'static str {
        match self {
            Self::MySql => "mysql",
            Self::MariaDb => "mariadb",
        }
    }
}

/// A server version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Server {
    /// MySQL 5.7.
    MySql57,
    /// MySQL 8.0, the default MySQL source.
    MySql80,
    /// MySQL 8.4, the default MySQL target.
    MySql84,
    /// MySQL 9.7, for features that no earlier version has.
    MySql97,
    /// MariaDB 10.5.
    MariaDb105,
    /// The MariaDB of the machine's own distribution: 10.11 on Debian 12.
    MariaDb,
    /// MariaDB 11.8.
    MariaDb118,
}

impl Server {
    /// Every version.
    pub const ALL: [Self; 7] = [
        Self::MySql57,
        Self::MySql80,
        Self::MySql84,
        Self::MySql97,
        Self::MariaDb105,
        Self::MariaDb,
        Self::MariaDb118,
    ];

    /// Returns the family of this version.
    pub fn flavor(self) -> Flavor {
        match self {
            Self::MySql57 | Self::MySql80 | Self::MySql84 | Self::MySql97 => Flavor::MySql,
            Self::MariaDb105 | Self::MariaDb | Self::MariaDb118 => Flavor::MariaDb,
        }
    }

    /// Returns the name that `dm-chaos` accepts on its command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::MySql57 => "mysql-5.7",
            Self::MySql80 => "mysql-8.0",
            Self::MySql84 => "mysql-8.4",
            Self::MySql97 => "mysql-9.7",
            Self::MariaDb105 => "mariadb-10.5",
            Self::MariaDb => "mariadb",
            Self::MariaDb118 => "mariadb-11.8",
        }
    }

    /// Parses the name of a source, where `mysql` means the default MySQL source.
    pub fn parse_source(name: &str) -> Result<Self> {
        if name == Flavor::MySql.name() { Ok(Flavor::MySql.as_source()) } else { name.parse() }
    }

    /// Parses the name of a target, where `mysql` means the default MySQL target.
    pub fn parse_target(name: &str) -> Result<Self> {
        if name == Flavor::MySql.name() { Ok(Flavor::MySql.as_target()) } else { name.parse() }
    }

    /// Returns the statement that shows the current binlog file and position.
    pub fn show_binlog_status(self) -> &'static str {
        if self.has_master_statements() { "SHOW MASTER STATUS" } else { "SHOW BINARY LOG STATUS" }
    }

    /// Returns the statement that deletes every binlog file and the GTID history.
    pub fn reset_binlog(self) -> &'static str {
        if self.has_master_statements() { "RESET MASTER" } else { "RESET BINARY LOGS AND GTIDS" }
    }

    /// Returns the `my.cnf` line that sets the size of the redo log.
    pub fn redo_log_size(self, size: &str) -> String {
        match self {
            Self::MySql80 | Self::MySql84 | Self::MySql97 => format!("innodb-redo-log-capacity={size}"),
            _ => format!("innodb-log-file-size={size}"),
        }
    }

    /// Returns whether this version has the statements with the word MASTER, which MySQL 8.4 removed.
    fn has_master_statements(self) -> bool {
        !matches!(self, Self::MySql84 | Self::MySql97)
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Server {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        let known = Self::ALL.into_iter().find(|server| server.name() == name);
        known.with_context(|| format!("the servers are mysql, {}", Self::ALL.map(Self::name).join(", ")))
    }
}

/// Selects a server: either an exact version, or a family, whose default version depends on the role.
pub trait ServerChoice: Copy {
    /// Returns the version to start as a source.
    fn as_source(self) -> Server;
    /// Returns the version to start as a target.
    fn as_target(self) -> Server;
}

impl ServerChoice for Server {
    fn as_source(self) -> Server {
        self
    }

    fn as_target(self) -> Server {
        self
    }
}

impl ServerChoice for Flavor {
    fn as_source(self) -> Server {
        match self {
            Self::MySql => Server::MySql80,
            Self::MariaDb => Server::MariaDb,
        }
    }

    fn as_target(self) -> Server {
        match self {
            Self::MySql => Server::MySql84,
            Self::MariaDb => Server::MariaDb,
        }
    }
}
