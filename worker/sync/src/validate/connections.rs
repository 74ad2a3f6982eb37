//! Connections over which the validator reads rows on the source and the target.
use std::time::Duration;

use dm_binlog::BinlogPosition;
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_worker_core::{context::SubtaskContext, target_server};
use dm_worker_db::{
    connection::QueryTimeout,
    failure::{Failure, RetryPolicy, format_mysql_error, from_mysql},
    server::ServerInfo,
    source::{self, read_binlog_status},
};
use mysql_async::{Conn, Row, Value};
use parking_lot::Mutex;

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Columns of one row as text.
pub(super) type Columns = Vec<Option<Vec<u8>>>;

/// The server to read from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Server {
    Source,
    Target,
}

impl Server {
    fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Target => "target",
        }
    }

    fn scope(self) -> Scope {
        match self {
            Self::Source => Scope::Upstream,
            Self::Target => Scope::Downstream,
        }
    }
}

/// Why rows could not be read.
#[derive(Debug)]
pub enum QueryError {
    /// The server rejected the query, because a definition has changed or a privilege is missing.
    Rejected(String),
    /// The server is unreachable.
    Unreachable(Failure),
}

impl From<QueryError> for Failure {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Rejected(reason) => Self::new(Code::DatabaseQuery, reason),
            QueryError::Unreachable(failure) => failure,
        }
    }
}

/// The idle connections to both servers. The pool grows to the number of concurrent queries.
pub(crate) struct ConnectionPool {
    context: SubtaskContext,
    idle_on_source: Mutex<Vec<Conn>>,
    idle_on_target: Mutex<Vec<Conn>>,
}

impl ConnectionPool {
    pub(crate) fn new(context: SubtaskContext) -> Self {
        Self { context, idle_on_source: Mutex::default(), idle_on_target: Mutex::default() }
    }

    fn idle(&self, server: Server) -> &Mutex<Vec<Conn>> {
        match server {
            Server::Source => &self.idle_on_source,
            Server::Target => &self.idle_on_target,
        }
    }

    /// Returns an idle or new connection. Fails if a new source connection reaches a different server.
    async fn acquire(&self, server: Server) -> Result<Conn, Failure> {
        let idle = self.idle(server).lock().pop();
        if let Some(conn) = idle {
            return Ok(conn);
        }

        let mut conn = match server {
            Server::Source => source::connect(&self.context.source).await?,
            Server::Target => target_server::connect(&self.context.subtask).await?,
        };
        configure_session(&mut conn, server.scope()).await?;

        if server == Server::Source {
            let now = ServerInfo::of_source(&mut conn).await?.unique_id();
            if now != self.context.identity.unique_id() {
                let message = format!("the source's address leads to a different server: {now}");
                return Err(Failure::new(Code::SourceIdentityChanged, message)
                    .workaround(
                        "No action is needed after a failover of the source. Otherwise check the \
                         address in the source file.",
                    )
                    .retry_policy(RetryPolicy::Retry));
            }
        }
        Ok(conn)
    }

    fn release(&self, server: Server, conn: Conn) {
        self.idle(server).lock().push(conn);
    }

    /// Sends `query_count` single-row queries, separated by `;`, and returns the row of each, if any. The
    /// connection is discarded after an error.
    pub(crate) async fn query_rows(
        &self,
        server: Server,
        sql: Vec<u8>,
        query_count: usize,
    ) -> Result<Vec<Option<Columns>>, QueryError> {
        let mut conn = self.acquire(server).await.map_err(QueryError::Unreachable)?;
        let scope = server.scope();
        let message = format!("cannot read the rows to validate from the {}", server.name());

        match tokio::time::timeout(QUERY_TIMEOUT, first_row_of_each_result(&mut conn, sql, query_count)).await
        {
            Ok(Ok(rows)) => {
                self.release(server, conn);
                Ok(rows)
            }
            Ok(Err(error)) => {
                let failure = from_mysql(&error, scope, message);
                match &error {
                    mysql_async::Error::Server(_) if failure.retry_policy != RetryPolicy::Unreachable => {
                        Err(QueryError::Rejected(format!(
                            "the {} returned {}",
                            server.name(),
                            format_mysql_error(&error)
                        )))
                    }
                    _ => Err(QueryError::Unreachable(failure)),
                }
            }
            Err(_) => Err(QueryError::Unreachable(QueryTimeout::new(scope, QUERY_TIMEOUT).expired(message))),
        }
    }

    /// Returns the current end of the source's binlog.
    pub(crate) async fn binlog_end(&self) -> Result<BinlogPosition, Failure> {
        let mut conn = self.acquire(Server::Source).await?;
        let end = QueryTimeout::source(QUERY_TIMEOUT)
            .run("cannot read the current binlog position of the source", read_binlog_status(&mut conn))
            .await?
            .unwrap_or_default();
        self.release(Server::Source, conn);
        Ok(end.location.position)
    }
}

/// Configures a session to return strings as stored, and to survive the idle time between rounds.
pub(super) async fn configure_session(conn: &mut Conn, scope: Scope) -> Result<(), Failure> {
    for sql in ["SET NAMES binary", "SET SESSION wait_timeout = 28800"] {
        conn.query_drop(sql)
            .await
            .map_err(|e| from_mysql(&e, scope, "cannot set up a database session for the validation"))?;
    }
    Ok(())
}

async fn first_row_of_each_result(
    conn: &mut Conn,
    sql: Vec<u8>,
    query_count: usize,
) -> mysql_async::Result<Vec<Option<Columns>>> {
    let mut result = conn.query_iter(sql).await?;
    let mut rows = Vec::with_capacity(query_count);
    while !result.is_empty() {
        let found: Vec<Row> = result.collect().await?;
        rows.push(found.into_iter().next().map(row_to_columns));
    }
    if rows.len() != query_count {
        // A missing result set must not be mistaken for a missing row.
        let error =
            std::io::Error::other(format!("received {} result sets for {query_count} queries", rows.len()));
        return Err(mysql_async::Error::Io(error.into()));
    }
    Ok(rows)
}

fn row_to_columns(row: Row) -> Columns {
    let text = |value| match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(bytes),
        // The text protocol returns no other types.
        other => Some(other.as_sql(true).into_bytes()),
    };
    row.unwrap().into_iter().map(text).collect()
}
