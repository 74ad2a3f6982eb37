//! The syntax that each server version accepts.
use std::sync::Arc;

use dm_binlog::Flavor;

/// A server product and its version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerVersion {
    /// MySQL with its major, minor and patch version.
    MySql([u32; 3]),
    /// MariaDB with its major, minor and patch version.
    MariaDb([u32; 3]),
    /// TiDB. The MySQL version that it reports says nothing about its grammar.
    TiDb,
}

/// A part of the DDL grammar that not every server has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    /// CHECK constraints that the server stores. Older servers parse some forms and discard them.
    Checks,
    /// `DEFAULT (expression)`, and defaults of TEXT and BLOB columns.
    ExpressionDefaults,
    InvisibleColumns,
    /// MySQL's INVISIBLE indexes and MariaDB's IGNORED indexes.
    InvisibleIndexes,
    /// DESC in an index is honoured rather than ignored.
    DescendingIndexes,
    Srid,
    /// A literal in a generated column keeps the character set of the session that defined it.
    StoredLiteralCharsets,
    RenameColumn,
    /// ENGINE_ATTRIBUTE, SECONDARY_ENGINE, AUTOEXTEND_SIZE and related options.
    EngineAttributes,
    DatabaseEncryption,
    /// Partitions in a general tablespace or in the system tablespace.
    PartitionsInSharedTablespaces,
    /// Two tables of one database can have foreign keys with the same name.
    ForeignKeyNamesPerTable,
}

impl ServerVersion {
    /// Parses the result of `VERSION()`. Text without a version stands for the newest server of the family.
    pub fn parse(flavor: Flavor, version: &str) -> Self {
        let mut numbers = [u32::MAX; 3];
        let parts = version.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
        for (number, part) in numbers.iter_mut().zip(parts) {
            *number = part;
        }
        match flavor {
            Flavor::MySql => Self::MySql(numbers),
            Flavor::MariaDb => Self::MariaDb(numbers),
        }
    }

    pub(super) fn flavor(self) -> Flavor {
        match self {
            Self::MySql(_) | Self::TiDb => Flavor::MySql,
            Self::MariaDb(_) => Flavor::MariaDb,
        }
    }

    pub(super) fn supports(self, syntax: Syntax) -> bool {
        // The first version of MySQL, the first version of MariaDB, and whether TiDB has it.
        let (mysql, mariadb, tidb) = match syntax {
            Syntax::Checks => ([8, 0, 16], Some([10, 2, 1]), true),
            Syntax::ExpressionDefaults => ([8, 0, 13], Some([10, 2, 1]), false),
            Syntax::InvisibleColumns => ([8, 0, 23], Some([10, 3, 3]), false),
            Syntax::InvisibleIndexes => ([8, 0, 0], Some([10, 6, 0]), true),
            Syntax::DescendingIndexes => ([8, 0, 0], Some([10, 8, 0]), false),
            Syntax::StoredLiteralCharsets => ([8, 0, 0], Some([0, 0, 0]), true),
            Syntax::Srid => ([8, 0, 3], None, false),
            Syntax::RenameColumn => ([8, 0, 0], Some([10, 5, 2]), true),
            Syntax::EngineAttributes => ([8, 0, 23], None, false),
            Syntax::DatabaseEncryption => ([8, 0, 16], None, false),
            Syntax::ForeignKeyNamesPerTable => {
                return matches!(self, Self::MariaDb(version) if version >= [12, 1, 0]);
            }
            Syntax::PartitionsInSharedTablespaces => {
                return matches!(self, Self::MySql(version) if version < [8, 0, 13]);
            }
        };
        match self {
            Self::MySql(version) => version >= mysql,
            Self::MariaDb(version) => mariadb.is_some_and(|first| version >= first),
            Self::TiDb => tidb,
        }
    }
}

/// The source and the target of a translation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Servers {
    /// The server that ran the statement.
    pub source: ServerVersion,
    /// The server that will run it.
    pub target: ServerVersion,
    /// The target's sessions have `explicit_defaults_for_timestamp=OFF`, and the account cannot change that.
    pub implicit_timestamps: bool,
    /// The general tablespaces of the target.
    pub tablespaces: Arc<[String]>,
}

impl Servers {
    /// Returns whether the source is MySQL and the target is MariaDB.
    pub(super) fn is_to_mariadb(&self) -> bool {
        (self.source.flavor(), self.target.flavor()) == (Flavor::MySql, Flavor::MariaDb)
    }

    /// Returns whether the source is MariaDB and the target is MySQL or TiDB.
    pub(super) fn is_to_mysql(&self) -> bool {
        (self.source.flavor(), self.target.flavor()) == (Flavor::MariaDb, Flavor::MySql)
    }
}
