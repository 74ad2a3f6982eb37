//! How every SQL connection for reading is opened, to sources and to the target. What writes goes through `dm-target`.
pub mod foreign_keys;
mod questions;
mod reading;

use std::time::Duration;

use dm_dial::Query as _;
use dm_proto::config::{DatabaseTls, Endpoint};
use mysql_async::{Conn, OptsBuilder};

pub use self::{
    foreign_keys::{FOREIGN_KEYS, foreign_key, foreign_keys},
    questions::{Ask, Found, typed},
    reading::Reading,
};

/// What a reading session needs in addition to the variables that [`dm_dial::open`] pins.
const SETTINGS: &str = "SET SESSION time_zone = '+00:00', sql_mode = ''";

/// Opens one connection without a default schema. Deadlines are the caller's.
pub async fn open(server: &Endpoint) -> mysql_async::Result<Conn> {
    Ok(open_session(server).await?.conn)
}

/// Does the same as [`open`], and also returns the variables that the account may not set.
pub async fn open_session(server: &Endpoint) -> mysql_async::Result<dm_dial::Session> {
    let opts = OptsBuilder::default()
        .ip_or_hostname(server.host.clone())
        .tcp_port(server.port)
        .user(Some(server.user.clone()))
        .pass(Some(server.password.expose().to_owned()))
        .prefer_socket(false)
        .tcp_keepalive(Some(Duration::from_secs(5)))
        .stmt_cache_size(0);
    Box::pin(dm_dial::open(opts, server.tls.as_ref().map(DatabaseTls::client), &[SETTINGS.to_owned()])).await
}

/// Numbers and names of all collations that a server knows.
pub async fn collations(conn: &mut Conn) -> mysql_async::Result<Vec<(u16, String)>> {
    const UNKNOWN_COLUMN: u16 = 1054;
    // Those of MariaDB since 10.10 go with several character sets, and only here stand with their full names.
    let full = "SELECT ID, FULL_COLLATION_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY";
    match conn.query(full).await {
        Err(mysql_async::Error::Server(e)) if e.code == UNKNOWN_COLUMN => {
            conn.query("SELECT ID, COLLATION_NAME FROM information_schema.COLLATIONS WHERE COLLATION_NAME IS NOT NULL").await
        }
        listed => listed,
    }
}

/// A test's server as a source, read with the documented privileges.
#[cfg(test)]
#[allow(clippy::unwrap_used)]
pub fn source_of(server: &dm_tests::Database) -> dm_proto::config::SourceConfig {
    dm_proto::config::SourceConfig::parse(&format!(
        "source-id: s\nfrom: {{host: 127.0.0.1, port: {}, user: {}, password: '{}'}}\n",
        server.port(),
        dm_tests::SOURCE_USER,
        server.password()
    ))
    .unwrap()
}
