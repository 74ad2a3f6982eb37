//! The checks that sources and targets share: settings, clock, free connections and TLS.
use std::{collections::BTreeMap, time::SystemTime};

use dm_dial::Query as _;
use dm_proto::{config::Endpoint, error::Scope, finding::is_loopback, pb::Severity};
use dm_worker_db::{
    connection::read_connection_usage,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use super::findings::Findings;

const VARIABLES_SQL: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'sync_binlog', \
     'innodb_flush_log_at_trx_commit', 'binlog_expire_logs_seconds', 'expire_logs_days', 'binlog_expire_logs_auto_purge')";
const MAX_CLOCK_SKEW_SECS: u64 = 5;

/// The global variables and the clock of a server.
pub struct ServerSettings {
    variables: BTreeMap<String, String>,
    /// The Unix time on the server.
    pub now: u64,
    /// A lower bound, in seconds, for the difference between the server's clock and this worker's clock.
    skew: u64,
}

impl ServerSettings {
    /// Reads the server's variables, and measures its clock skew.
    pub async fn read(conn: &mut Conn, scope: Scope) -> Result<Self, Failure> {
        let failed = |e| from_mysql(&e, scope, "cannot read the server's settings");
        let own_time = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let variables: Vec<(String, String)> = conn.query(VARIABLES_SQL).await.map_err(failed)?;
        let before = own_time();
        let now = conn.query_first("SELECT UNIX_TIMESTAMP()").await.map_err(failed)?.unwrap_or(before);
        let skew = before.saturating_sub(now).max(now.saturating_sub(own_time()));
        Ok(Self { variables: variables.into_iter().collect(), now, skew })
    }

    /// Returns the value of a variable, or an empty string if the server does not have the variable.
    pub fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    /// Returns the version including the product name. MariaDB and TiDB have their name in the `version`
    /// variable.
    pub fn version(&self) -> String {
        let version = self.variable("version");
        if version.contains("DB") { version.to_owned() } else { format!("MySQL {version}") }
    }

    /// Returns the value of a durability variable such as `sync_binlog`, unless the variable is absent or has
    /// the safe value 1.
    pub fn non_durable_value(&self, name: &str) -> Option<&str> {
        Some(self.variable(name)).filter(|value| !matches!(*value, "" | "1"))
    }

    /// Returns how many seconds after its last write a binlog file is purged, or `None` if files do not
    /// expire.
    pub fn binlog_expiry(&self) -> Option<u64> {
        let number = |name| self.variable(name).parse::<f64>().ok().filter(|number| *number > 0.0);
        let seconds =
            number("binlog_expire_logs_seconds").or(number("expire_logs_days").map(|days| days * 86_400.0));
        seconds.filter(|_| self.variable("binlog_expire_logs_auto_purge") != "OFF").map(|s| s as u64)
    }

    /// Adds findings for clock skew, a connection without TLS and too few free connections. `needed` is the
    /// number of connections that a worker opens in a takeover.
    pub async fn diagnose(
        &self,
        conn: &mut Conn,
        (endpoint, scope): (&Endpoint, Scope),
        needed: u64,
        findings: &mut Findings,
    ) -> Result<(), Failure> {
        if self.skew > MAX_CLOCK_SKEW_SECS {
            findings.add(
                Severity::Warning,
                "clock",
                &format!("has a clock that differs from the worker's clock by {} s", self.skew),
                "Run NTP on both hosts. The data is not affected, but log timestamps and task start times \
                 can be misleading.",
            );
        }
        if endpoint.tls.is_none() && !is_loopback(&endpoint.host) {
            let advice = "Rows cross the network in plaintext. Unless the network is trusted, add a `security` block \
             next to the server's host and port in the configuration.";
            findings.add(Severity::Notice, "database-without-tls", "is accessed without TLS", advice);
        }
        let usage = read_connection_usage(conn).await;
        let (max, used) = usage
            .map_err(|e| from_mysql(&e, scope, "cannot read the number of connections of the server"))?;
        if max.saturating_sub(used) < needed {
            findings.add(
                Severity::Warning,
                "connections",
                &format!("has few connections left: max_connections is {max}"),
                format!(
                    "Raise max_connections. {used} connections are in use. In a takeover, the new worker \
                     opens up to {needed} more while the connections of the failed worker may still be \
                     open."
                ),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binlog_expiry_is_read_from_the_variables_of_each_version() {
        let expiry = |variables: &[(&str, &str)]| {
            let variables = variables.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
            ServerSettings { variables, now: 0, skew: 0 }.binlog_expiry()
        };
        let (seconds, days) = ("binlog_expire_logs_seconds", "expire_logs_days");
        assert_eq!(expiry(&[(days, "2")]), Some(172_800));
        assert_eq!(expiry(&[(seconds, "0"), (days, "1")]), Some(86_400));
        assert_eq!(expiry(&[(seconds, "3600"), (days, "0.041667")]), Some(3600));
        assert_eq!(expiry(&[(seconds, "0"), (days, "0.000000")]), None);
        assert_eq!(expiry(&[(seconds, "3600"), ("binlog_expire_logs_auto_purge", "OFF")]), None);
    }
}
