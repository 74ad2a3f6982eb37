//! Spreads thousands of tables over more connections than the task has `threads`.
//!
//! For each statement, the server searches all metadata locks of the session. The source's work therefore grows
//! with the square of the tables per connection.
use std::sync::Arc;

use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{
    connection::{BatchQuery, convert_rows, read_connection_usage},
    failure::{Failure, RetryPolicy},
    source::connect_for_scan,
};
use futures::future::{TryJoinAll, join_all, try_join_all};
use mysql_async::Conn;
use tokio::sync::Semaphore;
use tracing::info;

use crate::QUERY_TIMEOUT;

const TABLES_PER_CONNECTION: usize = 500;
const MAX_CONNECTIONS_PER_THREAD: usize = 5;
/// The optional connections take at most one in this many of the source's free connections.
const FREE_CONNECTIONS_DIVISOR: u64 = 8;

/// Opens the connections beyond `threads` for a snapshot of `tables` tables, as far as the source can spare them.
/// A single thread keeps its single connection.
pub(super) async fn open_optional(
    source: &SourceConfig,
    conn: &mut Conn,
    threads: usize,
    tables: usize,
) -> Result<Vec<Conn>, Failure> {
    let total = tables.div_ceil(TABLES_PER_CONNECTION).min(threads * MAX_CONNECTIONS_PER_THREAD);
    if threads == 1 || total <= threads {
        return Ok(Vec::new());
    }

    let log = |failure: &Failure| info!(%failure, "reading the tables with fewer connections");
    let spare = QUERY_TIMEOUT.query("cannot count the source's connections", count_spare(conn)).await?;
    let opened = join_all((0..spare).take(total - threads).map(|_| connect_for_scan(source))).await;
    Ok(opened.into_iter().filter_map(|conn| conn.inspect_err(log).ok()).collect())
}

/// Returns the number of connections that the source can spare. An account with a limit can spare none, because
/// the task and its neighbours may need the rest.
async fn count_spare(conn: &mut Conn) -> mysql_async::Result<u64> {
    if conn.query_first("SELECT @@SESSION.max_user_connections").await? != Some(0_i64) {
        return Ok(0);
    }
    let (max, used) = read_connection_usage(conn).await?;
    Ok(max.saturating_sub(used) / FREE_CONNECTIONS_DIVISOR)
}

/// Runs the work of all connections, at most `threads` at a time, and returns the results in order.
pub fn join_readers<T, F: Future<Output = Result<T, Failure>>>(
    readers: impl Iterator<Item = F>,
    threads: usize,
) -> TryJoinAll<impl Future<Output = Result<T, Failure>>> {
    let turns = Arc::new(Semaphore::new(threads));
    try_join_all(readers.map(|reader| {
        let turn = Arc::clone(&turns).acquire_owned();
        async move {
            let _turn = turn.await;
            reader.await
        }
    }))
}

/// Opens a connection for scans with additional session `settings`. Fails if the source's address no longer leads to
/// the attempt's server, because binlog positions and connection IDs are valid only there.
pub async fn connect_to_same_server(context: &SubtaskContext, settings: &str) -> Result<Conn, Failure> {
    let mut conn = connect_for_scan(&context.source).await?;

    let known = ["server_id", "server_uid", "server_uuid"]
        .into_iter()
        .filter(|name| !context.identity.variable(name).is_empty());
    let sql = Vec::from_iter(known.map(|name| format!("SELECT '{name}', CAST(@@GLOBAL.{name} AS BINARY)")))
        .join(" UNION ALL ");
    let reading = async {
        let mut results = conn.query_batch(&[format!("SET SESSION {settings}"), sql]).await?;
        convert_rows::<(String, String)>(results.pop().flatten().unwrap_or_default())
    };
    let variables = QUERY_TIMEOUT.query("cannot identify the source server", reading).await?;

    if variables.iter().all(|(name, value)| context.identity.variable(name) == value) {
        return Ok(conn);
    }

    Err(Failure::new(Code::LoadFailed, "the source's address has moved to another server during the copy")
        .scope(Scope::Upstream)
        .workaround(
            "The task retries on the new server. If the address leads to a load \
             balancer, use the address of one server, then run `resume-task`.",
        )
        .retry_policy(RetryPolicy::Retry))
}
