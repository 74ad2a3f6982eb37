//! SQL connections that read from the source or the target. All writes to the target go through `dm-target`.
mod batch;
mod shared;
mod timeout;
mod usage;

use std::time::Duration;

use dm_dial::error_number::{ER_BAD_DB_ERROR, ER_NO_SUCH_TABLE};
use dm_proto::{
    config::Endpoint,
    error::{Code, Scope},
};
use futures::future::BoxFuture;
use mysql_async::{Conn, OptsBuilder};

pub use self::{
    batch::{BatchQuery, StatementRows, convert_rows},
    shared::SharedConnection,
    timeout::QueryTimeout,
    usage::{read_connection_usage, read_spare_connections},
};
use crate::{
    credentials::login_for,
    failure::{Failure, from_mysql},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings that these connections need in addition to the variables that [`dm_dial::open`] pins.
const SESSION_SETTINGS: &str = "SET SESSION time_zone = '+00:00', sql_mode = ''";

/// Opens a connection in UTC, with an empty `sql_mode` and no default database. The caller must apply a
/// timeout.
pub async fn open(server: &Endpoint) -> mysql_async::Result<Conn> {
    Ok(open_session(server).await?.conn)
}

/// Opens a connection with a timeout. `scope` says whether the server is a source or the target, and `description`
/// names it in the error message.
pub async fn connect(server: &Endpoint, scope: Scope, description: &str) -> Result<Conn, Failure> {
    connect_with(server, scope, description, &[SESSION_SETTINGS]).await
}

/// Opens a connection for table scans, like [`connect`]. Results are the stored bytes, without character set conversion
/// and with times in UTC. String literals in statements are UTF-8.
pub async fn connect_for_scan(server: &Endpoint, scope: Scope, description: &str) -> Result<Conn, Failure> {
    let settings = [
        // ALLOW_INVALID_DATES is set because an invalid date can be the bound of a chunk. `wait_timeout` is long
        // because a session that has read its last chunk stays idle until the other sessions finish, and must keep its
        // metadata locks until then.
        "SET SESSION character_set_results = NULL, time_zone = '+00:00', sql_mode = 'ALLOW_INVALID_DATES', \
         wait_timeout = 31536000, net_write_timeout = 3600",
        // To open a table, MariaDB would also lock three statistics tables, and for each lock search all locks of
        // the session. Scans by key need no statistics, so those tables are not used.
        "SET SESSION autocommit = 1 /*M!100001 , SESSION use_stat_tables = 'NEVER' */",
        "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
    ];
    connect_with(server, scope, description, &settings).await
}

fn connect_with<'a>(
    server: &'a Endpoint,
    scope: Scope,
    description: &'a str,
    settings: &'a [&'a str],
) -> BoxFuture<'a, Result<Conn, Failure>> {
    Box::pin(async move {
        let message = format!("cannot connect to {description} at {}:{}", server.host, server.port);
        match dm_dial::lockout::timeout_login(CONNECT_TIMEOUT, open_with(server, settings)).await {
            Ok(Ok(session)) => Ok(session.conn),
            Ok(Err(error)) => Err(from_mysql(&error, scope, message)),
            Err(_) => {
                Err(QueryTimeout::new(scope, CONNECT_TIMEOUT).with_code(Code::DatabaseOpen).expired(message))
            }
        }
    })
}

/// Opens a connection like [`open`], and also returns the session variables that the account may not set.
pub async fn open_session(server: &Endpoint) -> mysql_async::Result<dm_dial::Session> {
    open_with(server, &[SESSION_SETTINGS]).await
}

fn open_with<'a>(
    server: &'a Endpoint,
    settings: &'a [&'a str],
) -> BoxFuture<'a, mysql_async::Result<dm_dial::Session>> {
    Box::pin(async move {
        let settings: Vec<String> = settings.iter().copied().map(str::to_owned).collect();
        let login = login_for(server);
        let opts = OptsBuilder::default()
            .ip_or_hostname(server.host.clone())
            .tcp_port(server.port)
            .user(Some(server.user.clone()))
            .enable_cleartext_plugin(login.allows_cleartext)
            .compression(server.compress.then(mysql_async::Compression::default))
            .prefer_socket(false)
            .tcp_keepalive(Some(Duration::from_secs(5)))
            .stmt_cache_size(0);
        dm_dial::open(opts, &login.password, login.tls.as_ref(), &settings).await
    })
}

/// Returns whether a MySQL error number means that a table or its database does not exist.
pub fn is_missing_object_code(code: u16) -> bool {
    matches!(code, ER_BAD_DB_ERROR | ER_NO_SUCH_TABLE)
}

/// Returns whether a query failed because a table or its database does not exist.
pub fn is_missing_object(error: &mysql_async::Error) -> bool {
    matches!(error, mysql_async::Error::Server(e) if is_missing_object_code(e.code))
}

/// Converts the error for a missing privilege into `Ok(None)`, and keeps all other errors.
pub fn none_if_denied<T>(result: mysql_async::Result<T>) -> mysql_async::Result<Option<T>> {
    match result {
        Err(mysql_async::Error::Server(error)) if crate::failure::PRIVILEGE_ERRORS.contains(&error.code) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Converts the error for a missing table or database into `Ok(None)`, and keeps all other errors.
pub fn none_if_missing<T>(result: mysql_async::Result<T>) -> mysql_async::Result<Option<T>> {
    match result {
        Err(error) if is_missing_object(&error) => Ok(None),
        result => result.map(Some),
    }
}
