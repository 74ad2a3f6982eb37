//! Which server is behind the source's address, and how it names transactions.
use std::collections::BTreeMap;

use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_dial::ServerIdentity;
use dm_proto::{config::SourceConfig, error::Scope};
use mysql_async::Conn;

use crate::failure::{Failure, from_mysql};

const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'server_id', 'server_uuid', \
     'server_uid', 'gtid_mode', 'gtid_strict_mode', 'gtid_executed', 'gtid_binlog_pos', 'gtid_domain_id', 'log_bin', \
     'binlog_format', 'binlog_storage_engine', 'binlog_row_image', 'binlog_row_value_options', 'explicit_defaults_for_timestamp', \
     'lower_case_table_names', 'innodb_native_foreign_keys', 'old_mode', 'hostname', 'port', 'default_week_format', \
     'div_precision_increment', 'lc_time_names')";

/// Variables of the server that decide how it is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceIdentity {
    pub flavor: Flavor,
    pub version: String,
    pub server_id: u32,
    variables: BTreeMap<String, String>,
}

impl SourceIdentity {
    pub async fn read(conn: &mut Conn) -> Result<Self, Failure> {
        let rows: Vec<(String, String)> = conn
            .query(VARIABLES)
            .await
            .map_err(|e| from_mysql(&e, Scope::Upstream, "fail to read the variables of the source"))?;
        Ok(Self::of(rows))
    }

    /// From variables and their values.
    pub fn of(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let variables: BTreeMap<String, String> =
            variables.into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
        let version = variables.get("version").cloned().unwrap_or_default();
        let flavor = if version.to_lowercase().contains("mariadb") { Flavor::MariaDb } else { Flavor::MySql };
        let server_id = variables.get("server_id").and_then(|v| v.parse().ok()).unwrap_or(0);
        Self { flavor, version, server_id, variables }
    }

    /// Value of a variable, empty when the server has no such variable.
    pub fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    pub fn is_on(&self, name: &str) -> bool {
        matches!(self.variable(name).to_ascii_uppercase().as_str(), "ON" | "1" | "ON_PERMISSIVE")
    }

    /// Name of the server itself, the same for its whole life and no other server's.
    pub fn text(&self) -> String {
        match self.flavor {
            Flavor::MySql => format!("mysql:{}", self.variable("server_uuid")),
            // The uid came with later releases; the id alone is the best an older server tells.
            Flavor::MariaDb => format!("mariadb:{}:{}", self.server_id, self.variable("server_uid")),
        }
    }

    /// The identity by which a task recognises this server as its target.
    pub fn server(&self) -> ServerIdentity {
        ServerIdentity::of(|name| self.variable(name))
    }

    /// True when every transaction of this server's binlog has a GTID, and those of a domain only grow.
    pub fn has_gtids(&self) -> bool {
        match self.flavor {
            Flavor::MySql => self.variable("gtid_mode").eq_ignore_ascii_case("ON"),
            Flavor::MariaDb => self.is_on("gtid_strict_mode"),
        }
    }

    /// True when its transactions are named by GTID: also where only the source's file wants it, and nothing keeps the server from
    /// logging sequence numbers out of order.
    pub fn names_by_gtid(&self, source: &SourceConfig) -> bool {
        self.has_gtids() || (self.flavor == Flavor::MariaDb && source.enable_gtid)
    }

    /// True when changes of foreign keys' rules (ON DELETE CASCADE and such) are in the binlog: the engine carries them
    /// out unseen before MySQL 9.6, and on MariaDB.
    pub fn logs_cascades(&self) -> bool {
        self.flavor == Flavor::MySql && self.is_since([9, 6]) && !self.is_on("innodb_native_foreign_keys")
    }

    /// True when `REFERENCES` in a column's definition makes a foreign key.
    pub fn obeys_references(&self) -> bool {
        self.is_since(match self.flavor {
            Flavor::MySql => [9, 0],
            Flavor::MariaDb => [10, 5],
        })
    }

    /// True when the event of each definition that has changed anything says so.
    pub fn logs_effects(&self) -> bool {
        self.is_since(match self.flavor {
            Flavor::MySql => [8, 0],
            Flavor::MariaDb => [10, 6],
        })
    }

    /// `explicit_defaults_for_timestamp` of a statement's session; `said`: what the statement's event says of it.
    pub fn explicit_timestamps(&self, said: Option<bool>) -> bool {
        // MariaDB since 10.10 says it of every session that has it on.
        let silence_is_off = self.flavor == Flavor::MariaDb && self.is_since([10, 10]);
        said.unwrap_or_else(|| !silence_is_off && self.is_on("explicit_defaults_for_timestamp"))
    }

    /// What its sessions understand by the character set `utf8`, where they do not say otherwise; `None` where all of them agree.
    pub fn utf8_is_utf8mb4(&self) -> Option<bool> {
        let can_say = self.flavor == Flavor::MariaDb && self.is_since([10, 6]);
        can_say.then(|| !self.variable("old_mode").contains("UTF8_IS_UTF8MB3"))
    }

    fn is_since(&self, version: [u32; 2]) -> bool {
        let number: Vec<u32> = self.version.split(['.', '-']).map_while(|p| p.parse().ok()).take(2).collect();
        number.as_slice() >= version.as_slice()
    }

    /// Everything in its binlog so far, as the server writes it.
    pub fn executed_gtids(&self) -> String {
        let name = match self.flavor {
            Flavor::MySql => "gtid_executed",
            Flavor::MariaDb => "gtid_binlog_pos",
        };
        self.variable(name).replace(['\n', ' '], "")
    }

    /// Databases and tables have their names in lower case, however statements write them.
    pub fn keeps_lower_case(&self) -> bool {
        self.variable("lower_case_table_names") == "1"
    }
}
