//! SQL connections to a source.
use std::time::Duration;

use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use mysql_async::Conn;

use crate::{
    connection::{self, QueryTimeout},
    failure::Failure,
};

const SESSION_SETUP_TIMEOUT: QueryTimeout =
    QueryTimeout::source(Duration::from_secs(30)).with_code(Code::DatabaseOpen);

/// Opens an SQL connection to the source, with a timeout.
pub async fn connect(source: &SourceConfig) -> Result<Conn, Failure> {
    connection::connect(&source.from, Scope::Upstream, &format!("source {}", source.source_id)).await
}

/// Opens a connection for table scans. Results are the stored bytes, without character set conversion and with times
/// in UTC. String literals in statements are UTF-8.
pub async fn connect_for_scan(source: &SourceConfig) -> Result<Conn, Failure> {
    let settings = [
        // An invalid date can be the bound of a chunk. A session that has read its last chunk stays idle until the
        // other sessions finish, and must keep its metadata locks until then.
        "SET SESSION character_set_results = NULL, time_zone = '+00:00', sql_mode = 'ALLOW_INVALID_DATES', \
         wait_timeout = 31536000, net_write_timeout = 3600",
        "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
    ];
    let mut conn = connect(source).await?;
    let setup = async {
        for sql in settings {
            conn.query_drop(sql).await?;
        }
        Ok(())
    };
    SESSION_SETUP_TIMEOUT
        .query("cannot set the session variables for a table scan on the source", setup)
        .await?;
    Ok(conn)
}
