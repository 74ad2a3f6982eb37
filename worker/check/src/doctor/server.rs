//! The checks that sources and targets share: settings, clock, free connections and TLS.
use std::time::SystemTime;

use dm_dial::{Product, Query as _};
use dm_proto::{config::Endpoint, error::Scope, finding::is_loopback, pb::Severity};
use dm_worker_db::{
    connection::read_connection_usage,
    credentials::login_for,
    failure::{Failure, from_mysql},
    server::ServerInfo,
};
use mysql_async::Conn;

use super::findings::Findings;

const MAX_CLOCK_SKEW_SECS: u64 = 5;

/// Returns the Unix time on the server.
pub(super) async fn read_clock(conn: &mut Conn, scope: Scope) -> Result<u64, Failure> {
    let now = conn.query_first("SELECT UNIX_TIMESTAMP()").await;
    Ok(now.map_err(|e| from_mysql(&e, scope, "cannot read the server's clock"))?.unwrap_or_default())
}

/// Returns the complete version with the product's name, which MariaDB and TiDB include themselves.
pub(super) fn describe_version(server: &ServerInfo) -> String {
    if server.product == Product::MySql {
        format!("MySQL {}", server.version)
    } else {
        server.version.clone()
    }
}

/// Adds findings for clock skew, a connection without TLS and too few free connections. `needed` is the
/// number of connections that a worker opens in a takeover.
pub(super) async fn diagnose_server(
    conn: &mut Conn,
    endpoint: &Endpoint,
    scope: Scope,
    needed: u64,
    findings: &mut Findings,
) -> Result<(), Failure> {
    // The worker's clock is read before and after the query, so that the query's duration does not count as skew.
    let own_time = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let before = own_time();
    let now = read_clock(conn, scope).await?;
    let skew = before.saturating_sub(now).max(now.saturating_sub(own_time()));
    if skew > MAX_CLOCK_SKEW_SECS {
        findings.add(
            Severity::Warning,
            "clock",
            &format!("has a clock that differs from the worker's clock by {skew} s"),
            "Run NTP on both hosts. The data is not affected, but log timestamps and task start times \
                 can be misleading.",
        );
    }

    if login_for(endpoint).tls.is_none() && !is_loopback(&endpoint.host) {
        let remedy = match &endpoint.credential {
            Some(name) => format!("set `ssl-mode` in credential {name} on the workers"),
            None => {
                "add a `security` block next to the server's host and port in the configuration".to_owned()
            }
        };
        let advice = format!("Rows cross the network in plaintext. Unless the network is trusted, {remedy}.");
        findings.add(Severity::Notice, "database-without-tls", "is accessed without TLS", advice);
    }

    let usage = read_connection_usage(conn).await;
    let (max, used) =
        usage.map_err(|e| from_mysql(&e, scope, "cannot read the number of connections of the server"))?;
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
