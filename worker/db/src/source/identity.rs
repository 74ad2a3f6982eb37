//! The identity, the version and the replication settings of a source server.
use std::collections::BTreeMap;

use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_dial::ServerIdentity;
use dm_proto::{config::SourceConfig, error::Scope};
use mysql_async::Conn;

use crate::failure::{Failure, from_mysql};

const VARIABLES_SQL: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'server_id', 'server_uuid', \
     'server_uid', 'gtid_mode', 'gtid_strict_mode', 'gtid_executed', 'gtid_binlog_pos', 'gtid_domain_id', 'log_bin', \
     'binlog_format', 'binlog_storage_engine', 'binlog_row_image', 'binlog_row_value_options', 'explicit_defaults_for_timestamp', \
     'lower_case_table_names', 'innodb_native_foreign_keys', 'old_mode', 'hostname', 'port', 'default_week_format', \
     'div_precision_increment', 'lc_time_names')";

/// The global variables that identify a source and determine how its binlog is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceIdentity {
    pub flavor: Flavor,
    pub version: String,
    pub server_id: u32,
    variables: BTreeMap<String, String>,
}

impl SourceIdentity {
    /// Queries the global variables of the connected server.
    pub async fn read(conn: &mut Conn) -> Result<Self, Failure> {
        let rows: Vec<(String, String)> = conn
            .query(VARIABLES_SQL)
            .await
            .map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the global variables of the source"))?;
        Ok(Self::from_variables(rows))
    }

    /// Builds the identity from pairs of variable name and value.
    pub fn from_variables(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let variables: BTreeMap<String, String> =
            variables.into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
        let version = variables.get("version").cloned().unwrap_or_default();
        let flavor = if version.to_lowercase().contains("mariadb") { Flavor::MariaDb } else { Flavor::MySql };
        let server_id = variables.get("server_id").and_then(|v| v.parse().ok()).unwrap_or(0);
        Self { flavor, version, server_id, variables }
    }

    /// Returns the value of a variable, or an empty string if the server does not have the variable.
    pub fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    /// Returns whether a variable is `ON`, `1` or `ON_PERMISSIVE`.
    pub fn is_on(&self, name: &str) -> bool {
        matches!(self.variable(name).to_ascii_uppercase().as_str(), "ON" | "1" | "ON_PERMISSIVE")
    }

    /// Returns the string by which a task detects that the source's address leads to another server:
    /// `server_uuid` on MySQL. On MariaDB it contains `server_id` and `server_uid`, so it changes if
    /// `server_id` is changed, and two servers without `server_uid` can share it.
    pub fn unique_id(&self) -> String {
        match self.flavor {
            Flavor::MySql => format!("mysql:{}", self.variable("server_uuid")),
            // Older releases have no `server_uid`, which leaves only `server_id`.
            Flavor::MariaDb => format!("mariadb:{}:{}", self.server_id, self.variable("server_uid")),
        }
    }

    /// Returns the identity that the replication loop checks compare with the identities of targets.
    pub fn server(&self) -> ServerIdentity {
        ServerIdentity::from_variables(|name| self.variable(name))
    }

    /// Returns whether the server guarantees that every transaction has a GTID, and that sequence numbers
    /// increase within a domain.
    pub fn enforces_gtids(&self) -> bool {
        match self.flavor {
            Flavor::MySql => self.variable("gtid_mode").eq_ignore_ascii_case("ON"),
            Flavor::MariaDb => self.is_on("gtid_strict_mode"),
        }
    }

    /// Returns whether transactions of this source are identified by GTID. On MariaDB, `enable-gtid` in the
    /// source configuration is sufficient, although the server may then log sequence numbers out of order.
    pub fn uses_gtids(&self, source: &SourceConfig) -> bool {
        self.enforces_gtids() || (self.flavor == Flavor::MariaDb && source.enable_gtid)
    }

    /// Returns whether the binlog contains the row changes of referential actions such as ON DELETE CASCADE.
    /// On MariaDB and before MySQL 9.6, the storage engine performs them without logging.
    pub fn logs_cascades(&self) -> bool {
        self.flavor == Flavor::MySql
            && self.version_at_least([9, 6])
            && !self.is_on("innodb_native_foreign_keys")
    }

    /// Returns whether `REFERENCES` in a column definition creates a foreign key.
    pub fn supports_inline_references(&self) -> bool {
        self.version_at_least(match self.flavor {
            Flavor::MySql => [9, 0],
            Flavor::MariaDb => [10, 5],
        })
    }

    /// Returns whether the binlog event of a DDL statement shows whether the statement changed anything.
    pub fn logs_ddl_effects(&self) -> bool {
        self.version_at_least(match self.flavor {
            Flavor::MySql => [8, 0],
            Flavor::MariaDb => [10, 6],
        })
    }

    /// Returns `explicit_defaults_for_timestamp` for the session that ran a statement. `logged` is the value
    /// in the statement's binlog event. Without it, the result is false on MariaDB 10.10 and later, and
    /// otherwise the global value.
    pub fn explicit_timestamps(&self, logged: Option<bool>) -> bool {
        // Since 10.10, MariaDB logs the value for every session that has it enabled.
        let absent_means_off = self.flavor == Flavor::MariaDb && self.version_at_least([10, 10]);
        logged.unwrap_or_else(|| !absent_means_off && self.is_on("explicit_defaults_for_timestamp"))
    }

    /// Returns whether the character set name `utf8` means `utf8mb4` by default, or `None` if the meaning is
    /// not configurable on this server.
    pub fn utf8_is_utf8mb4(&self) -> Option<bool> {
        let is_configurable = self.flavor == Flavor::MariaDb && self.version_at_least([10, 6]);
        is_configurable.then(|| !self.variable("old_mode").contains("UTF8_IS_UTF8MB3"))
    }

    /// Returns whether the server's major and minor version are at least `version`.
    pub fn version_at_least(&self, version: [u32; 2]) -> bool {
        let number: Vec<u32> = self.version.split(['.', '-']).map_while(|p| p.parse().ok()).take(2).collect();
        number.as_slice() >= version.as_slice()
    }

    /// Returns the GTID set that the server had executed when this identity was read, in the server's text
    /// form.
    pub fn executed_gtids(&self) -> String {
        let name = match self.flavor {
            Flavor::MySql => "gtid_executed",
            Flavor::MariaDb => "gtid_binlog_pos",
        };
        self.variable(name).replace(['\n', ' '], "")
    }

    /// Returns whether the server stores database and table names in lower case, however statements spell
    /// them.
    pub fn stores_lower_case_names(&self) -> bool {
        self.variable("lower_case_table_names") == "1"
    }
}
