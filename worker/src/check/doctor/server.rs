//! What is asked of sources and targets alike: settings, clock, free connections, TLS.
use std::{collections::BTreeMap, time::SystemTime};

use dm_dial::Query as _;
use dm_proto::{config::Endpoint, error::Scope, finding::is_loopback, pb::Severity};
use mysql_async::Conn;

use super::findings::Findings;
use crate::{
    check::connections,
    failure::{Failure, from_mysql},
};

const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('version', 'sync_binlog', \
     'innodb_flush_log_at_trx_commit', 'binlog_expire_logs_seconds', 'expire_logs_days', 'binlog_expire_logs_auto_purge')";
/// Clocks may differ by so many seconds.
const CLOCK_TOLERANCE: u64 = 5;

/// Variables of a server, and its time.
pub struct Server {
    variables: BTreeMap<String, String>,
    /// Seconds since 1970 by its clock.
    pub now: u64,
    /// By how many seconds its clock differs from this worker's, at least.
    skew: u64,
}

impl Server {
    pub async fn read(conn: &mut Conn, scope: Scope) -> Result<Self, Failure> {
        let failed = |e| from_mysql(&e, scope, "fail to read the server's settings");
        let own_time = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let variables: Vec<(String, String)> = conn.query(VARIABLES).await.map_err(failed)?;
        let before = own_time();
        let now = conn.query_first("SELECT UNIX_TIMESTAMP()").await.map_err(failed)?.unwrap_or(before);
        let skew = before.saturating_sub(now).max(now.saturating_sub(own_time()));
        Ok(Self { variables: variables.into_iter().collect(), now, skew })
    }

    /// Empty where the server has no such variable.
    pub fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    /// With the product's name, which only MySQL leaves out.
    pub fn version(&self) -> String {
        let version = self.variable("version");
        if version.contains("DB") { version.to_owned() } else { format!("MySQL {version}") }
    }

    /// The variable's value, where the server has it and it is not 1.
    pub fn unless_one(&self, name: &str) -> Option<&str> {
        Some(self.variable(name)).filter(|value| !matches!(*value, "" | "1"))
    }

    /// Seconds after its last write when a binlog file is purged; `None`: not by its age.
    pub fn binlog_expiry(&self) -> Option<u64> {
        let number = |name| self.variable(name).parse::<f64>().ok().filter(|number| *number > 0.0);
        let seconds =
            number("binlog_expire_logs_seconds").or(number("expire_logs_days").map(|days| days * 86_400.0));
        seconds.filter(|_| self.variable("binlog_expire_logs_auto_purge") != "OFF").map(|s| s as u64)
    }

    /// `needed`: connections that a worker opens when it takes the source over.
    pub async fn examine(
        &self,
        conn: &mut Conn,
        (endpoint, scope): (&Endpoint, Scope),
        needed: u64,
        found: &mut Findings,
    ) -> Result<(), Failure> {
        if self.skew > CLOCK_TOLERANCE {
            found.add(
                Severity::Warning,
                "clock",
                &format!("has a clock that differs from its worker's by {} s", self.skew),
                "Please run NTP on both hosts. No row depends on it, but times in logs and start times of tasks mislead.",
            );
        }
        if endpoint.tls.is_none() && !is_loopback(&endpoint.host) {
            let advice = "Rows cross the network in clear. Please add `security` beside its host and port, unless the network is trusted.";
            found.add(Severity::Notice, "database-without-tls", "is reached without TLS", advice);
        }
        let counted = connections::read(conn).await;
        let (most, used) = counted.map_err(|e| from_mysql(&e, scope, "fail to count the connections"))?;
        if most.saturating_sub(used) < needed {
            found.add(
                Severity::Warning,
                "connections",
                &format!("has few connections left: max_connections is {most}"),
                format!(
                    "Please raise max_connections. {used} are in use, and a worker that takes over opens up to {needed} while those of \
                     a lost one may still be open."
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
    fn the_expiry_of_binlogs_in_each_version() {
        let expiry = |variables: &[(&str, &str)]| {
            let variables = variables.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
            Server { variables, now: 0, skew: 0 }.binlog_expiry()
        };
        let (seconds, days) = ("binlog_expire_logs_seconds", "expire_logs_days");
        assert_eq!(expiry(&[(days, "2")]), Some(172_800));
        assert_eq!(expiry(&[(seconds, "0"), (days, "1")]), Some(86_400));
        assert_eq!(expiry(&[(seconds, "3600"), (days, "0.041667")]), Some(3600));
        assert_eq!(expiry(&[(seconds, "0"), (days, "0.000000")]), None);
        assert_eq!(expiry(&[(seconds, "3600"), ("binlog_expire_logs_auto_purge", "OFF")]), None);
    }
}
