//! The one description of a server, on which all checks are based.

mod address;
mod binlog_identity;
mod capabilities;
mod provider;
mod replication;
mod start_time;

use std::collections::BTreeMap;

use dm_binlog::Flavor;
use dm_dial::{Product, ServerIdentity, error_number::ER_OPTION_PREVENTS_STATEMENT, query_until_error};
use dm_proto::{config::SourceConfig, error::Scope};
use dm_schema::quote_string;
use futures::future::BoxFuture;
use mysql_async::Conn;

pub use self::{
    address::ADDRESS_POLL_INTERVAL,
    capabilities::{Capability, MissingPrivileges},
    provider::Provider,
    replication::{Cluster, Role, Upstream},
    start_time::read_start_time,
};
use crate::{
    connection::{BatchQuery, convert_rows},
    failure::{Failure, from_mysql},
    privileges::{Grants, NameMatching},
};

/// The global variables that are read in addition to those of the product and the identity.
const VARIABLES: &str = "aurora_version auto_increment_increment auto_increment_offset azure_server_name basedir \
    binlog_expire_logs_auto_purge binlog_expire_logs_seconds binlog_format binlog_row_image binlog_row_value_options \
    binlog_storage_engine character_set_server collation_server default_week_format div_precision_increment \
    event_scheduler expire_logs_days explicit_defaults_for_timestamp group_replication_group_name \
    group_replication_single_primary_mode gtid_binlog_pos gtid_domain_id gtid_executed gtid_mode gtid_slave_pos \
    gtid_strict_mode innodb_flush_log_at_trx_commit innodb_native_foreign_keys innodb_read_only lc_time_names log_bin \
    log_bin_trust_function_creators log_replica_updates log_slave_updates max_allowed_packet max_connections old_mode \
    partial_revokes performance_schema pxc_strict_mode read_only sql_mode super_read_only sync_binlog system_time_zone time_zone transaction_isolation \
    sql_require_primary_key tx_isolation wsrep_gtid_mode wsrep_on";
/// The variables that must be 1 for every commit to survive a power failure.
pub const DURABILITY_SETTINGS: [&str; 2] = ["innodb_flush_log_at_trx_commit", "sync_binlog"];

/// A source or a target as the connected account sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerInfo {
    pub product: Product,
    /// The dialect of the binlog.
    pub flavor: Flavor,
    pub version: String,
    pub server_id: u32,
    pub grants: Grants,
    /// The servers from which this server replicates, or `None` if the account may not list them.
    pub upstreams: Option<Vec<Upstream>>,
    provider_of_accounts: Option<Provider>,
    binlog_identity: binlog_identity::BinlogIdentity,
    /// Global variables and status variables, by their names in lower case.
    variables: BTreeMap<String, String>,
}

impl ServerInfo {
    /// Reads the description of the connected server. The caller must apply a timeout.
    pub fn read(conn: &mut Conn) -> BoxFuture<'_, mysql_async::Result<Self>> {
        Box::pin(async move {
            let names = Vec::from_iter(VARIABLES.split(' ').map(quote_string)).join(", ");
            let show = format!(
                "SHOW GLOBAL VARIABLES WHERE Variable_name IN ({}, {}, {names})",
                Product::VARIABLES,
                ServerIdentity::VARIABLES
            );
            let mut replies = query_until_error(conn, &[show, "SHOW GRANTS".to_owned()]).await?.into_iter();
            let variables = replies.next().transpose()?.unwrap_or_default();
            let mut server = Self::from_variables(convert_rows(variables)?);

            // A line may contain a password hash, which is not always valid UTF-8, so the lines are read as bytes.
            let lines: Vec<Vec<u8>> = match replies.next().transpose() {
                // SHOW GRANTS fails under `skip-grant-tables`.
                Err(error) if error.code == ER_OPTION_PREVENTS_STATEMENT => Vec::new(),
                rows => convert_rows(rows?.unwrap_or_default())?,
            };
            server.set_grants(lines.iter().map(|line| String::from_utf8_lossy(line).into_owned()).collect());

            server.read_replication(conn).await?;
            server.read_provider(conn).await?;
            Ok(server)
        })
    }

    /// Reads every global variable. [`Self::read`] reads only a selection, because it runs often, even in the pause of
    /// a switch.
    pub async fn read_all_variables(conn: &mut Conn) -> mysql_async::Result<BTreeMap<String, String>> {
        let rows: Vec<(String, Option<Vec<u8>>)> =
            conn.query_rows("SHOW GLOBAL VARIABLES".to_owned()).await?;
        let decode =
            |value: Option<Vec<u8>>| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
        Ok(rows.into_iter().map(|(name, value)| (name.to_lowercase(), decode(value))).collect())
    }

    /// Reads the description of a source.
    pub async fn of_source(conn: &mut Conn) -> Result<Self, Failure> {
        Self::read(conn)
            .await
            .map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the settings of the source"))
    }

    /// Reads the description of a target.
    pub async fn of_target(conn: &mut Conn) -> Result<Self, Failure> {
        Self::read(conn)
            .await
            .map_err(|e| from_mysql(&e, Scope::Downstream, "cannot read the settings of the target"))
    }

    /// Describes a server from pairs of variable name and value. The account has no privileges.
    pub fn from_variables(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let variables: BTreeMap<String, String> =
            variables.into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
        let value = |name: &str| variables.get(name).map_or("", String::as_str);
        let product = Product::from_variables(value);

        Self {
            product,
            flavor: if product == Product::MariaDb { Flavor::MariaDb } else { Flavor::MySql },
            version: value("version").to_owned(),
            server_id: value("server_id").parse().unwrap_or(0),
            grants: Grants::default(),
            upstreams: None,
            provider_of_accounts: None,
            binlog_identity: Default::default(),
            variables,
        }
    }

    /// Describes a server of which only the variable `version` is known. The version in a connection's greeting is no
    /// substitute, because a proxy replaces it with its own.
    pub fn of_version(version: &str) -> Self {
        Self::from_variables([("version".to_owned(), version.to_owned())])
    }

    /// Describes a server for a unit test. `settings` has words of the form `name=value`, and each of `grants` has the
    /// form `SELECT ON *.*`.
    pub fn example(settings: &str, grants: &[&str]) -> Self {
        let pairs = settings.split(' ').filter_map(|setting| setting.split_once('='));
        let mut server = Self::from_variables(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        server.set_grants(grants.iter().map(|grant| format!("GRANT {grant} TO 'u'@'%'")).collect());
        server
    }

    fn set_grants(&mut self, lines: Vec<String>) {
        self.grants = Grants::parse(lines.iter().map(String::as_str));
        self.grants.product = self.product;
        self.grants.names = self.name_matching();
    }

    fn add_variables(&mut self, variables: Vec<(String, String)>) {
        self.variables.extend(variables.into_iter().map(|(name, value)| (name.to_lowercase(), value)));
    }

    /// Returns how the server matches the names in grants.
    pub fn name_matching(&self) -> NameMatching {
        NameMatching { literal_names: self.is_on("partial_revokes"), folds_names: self.server().folds_names }
    }

    pub fn is_mariadb(&self) -> bool {
        self.product == Product::MariaDb
    }

    pub fn is_tidb(&self) -> bool {
        self.product == Product::TiDb
    }

    /// Returns whether the server is MySQL, in this version or a later one.
    pub fn is_mysql_since<const N: usize>(&self, version: [u32; N]) -> bool {
        self.product == Product::MySql && self.version_at_least(version)
    }

    /// Returns the product and its version, such as `MariaDB 10.11.6`.
    pub fn product_name(&self) -> String {
        let number = self.version.split('-').next().unwrap_or_default();
        match self.product {
            Product::MySql => format!("MySQL {number}"),
            Product::MariaDb => format!("MariaDB {number}"),
            Product::TiDb => format!("TiDB {}", self.version.rsplit("TiDB-").next().unwrap_or_default()),
        }
    }

    /// Treats the binlog as enabled, so that a check finds what the server will need once it is.
    pub fn assume_binlog(&mut self) {
        self.variables.insert("log_bin".to_owned(), "ON".to_owned());
    }

    /// Returns whether the server writes a binlog. TiDB's `log_bin` has another meaning.
    pub fn has_binlog(&self) -> bool {
        self.is_on("log_bin") && !self.is_tidb()
    }

    /// Returns the value of a durability variable such as `sync_binlog`, unless the variable is absent or has
    /// the safe value 1.
    pub fn non_durable_value(&self, name: &str) -> Option<u64> {
        if self.is_tidb() {
            return None;
        }
        self.variable(name).parse().ok().filter(|value| *value != 1)
    }

    /// Returns the value of a numeric variable, or 0 if the server does not have the variable.
    pub fn number(&self, name: &str) -> u64 {
        self.variable(name).parse().unwrap_or(0)
    }

    /// Returns the value of a variable, or an empty string if the server does not have the variable.
    pub fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    /// Returns whether a variable exists and is not switched off.
    pub fn is_on(&self, name: &str) -> bool {
        !matches!(self.variable(name), "" | "OFF" | "0" | "DISABLED" | "OFF_PERMISSIVE")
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

    /// Returns whether the binlog is expected to contain the row changes of referential actions such as ON DELETE
    /// CASCADE. On MariaDB and before MySQL 9.6, the storage engine performs them without logging, and so does a
    /// replica of such a server. Only a row event's own flag is certain.
    pub fn logs_cascades(&self) -> bool {
        self.cascades_outside_innodb() && self.upstreams.iter().all(Vec::is_empty)
    }

    /// Returns whether the server's SQL layer performs referential actions, as it does by default since MySQL 9.6.
    pub fn cascades_outside_innodb(&self) -> bool {
        self.is_mysql_since([9, 6]) && !self.is_on("innodb_native_foreign_keys")
    }

    /// Returns whether the server can silently end an index scan after its first row (MySQL Bug #33384537).
    pub fn truncates_scans(&self) -> bool {
        self.truncates_scans_of_other_clients()
            || (self.is_mysql_since([8, 0]) && !self.version_at_least([8, 0, 28]))
    }

    /// Returns whether an ordinary range scan can truncate the next query of another client.
    pub fn truncates_scans_of_other_clients(&self) -> bool {
        self.is_mysql_since([5, 7]) && !self.version_at_least([5, 7, 37])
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
        if is_configurable { Some(!self.variable("old_mode").contains("UTF8_IS_UTF8MB3")) } else { None }
    }

    /// Returns whether the server's version is at least `version`.
    pub fn version_at_least<const N: usize>(&self, version: [u32; N]) -> bool {
        let number: Vec<u32> = self.version.split(['.', '-']).map_while(|p| p.parse().ok()).collect();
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

    /// Returns the name of a database, table or view as the server stores it.
    pub fn stored_name(&self, name: &str) -> String {
        if self.stores_lower_case_names() { name.to_lowercase() } else { name.to_owned() }
    }

    /// Returns whether the server stores database and table names in lower case, however statements spell
    /// them.
    pub fn stores_lower_case_names(&self) -> bool {
        self.variable("lower_case_table_names") == "1"
    }
}
