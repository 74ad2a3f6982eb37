//! Recognises the product behind the MySQL protocol.

/// The database product of a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Product {
    /// MySQL, or a compatible build such as Percona Server.
    #[default]
    MySql,
    /// MariaDB.
    MariaDb,
    /// TiDB.
    TiDb,
}

impl Product {
    /// The variables that [`Self::from_variables`] needs, as a list for `SHOW VARIABLES WHERE Variable_name IN (...)`.
    pub const VARIABLES: &str = "'version', 'tidb_txn_mode'";

    /// Recognises the product. `value` returns an empty string for a missing variable.
    pub fn from_variables<'a>(value: impl Fn(&'static str) -> &'a str) -> Self {
        let version = value("version").to_lowercase();
        // TiDB can be configured to report any version, and its transaction mode can be empty.
        if version.contains("tidb") || !value("tidb_txn_mode").is_empty() {
            Self::TiDb
        } else if version.contains("mariadb") {
            Self::MariaDb
        } else {
            Self::MySql
        }
    }
}
