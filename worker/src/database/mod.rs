//! How every SQL connection for reading is opened, to sources and to the target. What writes goes through `dm-target`.
mod foreign_keys;
mod questions;
mod reading;

use std::time::Duration;

use dm_proto::config::{DatabaseTls, Endpoint};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable};

pub use self::{
    foreign_keys::{FOREIGN_KEYS, foreign_key, foreign_keys},
    questions::{Ask, Found, typed},
    reading::Reading,
};

/// What every reading session needs, whatever the server's own defaults are: definitions in back quotes above all.
const SETTINGS: &str =
    "SET NAMES utf8mb4, SESSION time_zone = '+00:00', sql_mode = '', sql_quote_show_create = 1";

/// Opens one connection without a default schema. Deadlines are the caller's.
pub async fn open(server: &Endpoint) -> mysql_async::Result<Conn> {
    let opts = OptsBuilder::default()
        .ip_or_hostname(server.host.clone())
        .tcp_port(server.port)
        .user(Some(server.user.clone()))
        .pass(Some(server.password.expose().to_owned()))
        .prefer_socket(false)
        .tcp_keepalive(Some(Duration::from_secs(5)))
        .stmt_cache_size(0)
        .setup(vec![SETTINGS]);
    dm_dial::connect(opts, server.tls.as_ref().map(DatabaseTls::client)).await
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
