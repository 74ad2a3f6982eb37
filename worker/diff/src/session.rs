//! The connections on which a diff reads.
use std::{ops::Range, time::Duration};

use dm_dial::{Query as _, error_number::ER_LOCK_WAIT_TIMEOUT};
use dm_proto::{
    config::Endpoint,
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_worker_db::{
    connection::{self, QueryTimeout},
    failure::{Failure, RetryPolicy, from_mysql, server_role},
    server::ServerInfo,
};
use dm_worker_scan::Throttle;
use futures::FutureExt;
use mysql_async::{Conn, QueryResult, Row, TextProtocol, Value};
use parking_lot::Mutex;

use super::error::{Interruption, TableResult};

/// The longest wait for a response or for the next batch of rows.
const READ_TIMEOUT: Duration = Duration::from_secs(300);
/// Rows are timed and throttled in batches of at most this size.
const BATCH_ROWS: u64 = 500;
const BATCH_BYTES: u64 = 1 << 20;
/// The size of the queries in one request, below any usual `max_allowed_packet`.
const MAX_REQUEST_BYTES: usize = 1 << 20;

/// The values of a selected row, as the server sent them.
pub(crate) type Values = Vec<Option<Vec<u8>>>;

/// A source or the target, with its idle connections.
pub(crate) struct Server {
    endpoint: Endpoint,
    scope: Scope,
    /// The server's name in messages.
    description: String,
    /// The server's description when it was first reached. All positions of a source must come from that one server.
    identity: Mutex<Option<ServerInfo>>,
    idle: Mutex<Vec<Conn>>,
}

impl Server {
    pub(crate) fn new(endpoint: Endpoint, scope: Scope, description: String) -> Self {
        Self { endpoint, scope, description, identity: Mutex::default(), idle: Mutex::default() }
    }

    /// Returns an idle or a new connection.
    pub(crate) async fn session(&self) -> Result<Session<'_>, Failure> {
        let idle = self.idle.lock().pop();
        let conn = match idle {
            Some(conn) => conn,
            None => Box::pin(self.connect()).await?,
        };
        Ok(Session { server: self, conn: Some(conn), is_busy: false, in_snapshot: false })
    }

    /// Connects if necessary, and returns the server's description.
    pub(crate) async fn identity(&self) -> Result<ServerInfo, Failure> {
        if self.identity.lock().is_none() {
            drop(self.session().await?);
        }
        self.identity.lock().clone().ok_or_else(|| Failure::internal("a connected server has no description"))
    }

    async fn connect(&self) -> Result<Conn, Failure> {
        let mut conn = connection::connect_for_scan(&self.endpoint, self.scope, &self.description).await?;
        let is_source = self.scope == Scope::Upstream;
        if !is_source && self.identity.lock().is_some() {
            return Ok(conn);
        }

        let message = format!("cannot read the identity of {}", self.description);
        let current = self.timeout().query(&message, ServerInfo::read(&mut conn)).await?;
        let id = current.unique_id();
        let has_changed = self.identity.lock().get_or_insert(current).unique_id() != id;
        if is_source && has_changed {
            return Err(source_changed_error(&self.description));
        }
        Ok(conn)
    }

    /// Returns whether the server can truncate scans. The server must have had a session.
    pub(crate) fn truncates_scans(&self) -> bool {
        self.identity.lock().as_ref().is_some_and(ServerInfo::truncates_scans)
    }

    /// Returns whether a statement is waiting for an exclusive metadata lock on one of `tables`. A new read then
    /// queues behind that statement, which an account can observe without the PROCESS privilege.
    pub(crate) async fn has_waiting_ddl(&self, tables: &[&TableName]) -> TableResult<bool> {
        let mut statements = vec!["SET SESSION lock_wait_timeout = 1".to_owned()];
        statements.extend(tables.iter().map(|table| format!("SELECT HIGH_PRIORITY 1 FROM {table} LIMIT 0")));
        statements.push("SET SESSION lock_wait_timeout = DEFAULT".to_owned());

        let mut session = self.session().await?;
        let replies = self.receive(dm_dial::query_until_error(session.begin_use()?, &statements)).await?;
        match replies.into_iter().find_map(Result::err) {
            Some(error) if error.code == ER_LOCK_WAIT_TIMEOUT => return Ok(true),
            Some(error) => return Err(self.classify(&error.into())),
            None => session.end_use(),
        }
        Ok(false)
    }

    /// Returns the timeout for a query on this server.
    pub(crate) fn timeout(&self) -> QueryTimeout {
        QueryTimeout::new(self.scope, READ_TIMEOUT)
    }

    /// Awaits a response with a timeout, and classifies its error.
    pub(crate) async fn receive<T>(
        &self,
        response: impl Future<Output = mysql_async::Result<T>>,
    ) -> TableResult<T> {
        match tokio::time::timeout(READ_TIMEOUT, response).await {
            Ok(result) => result.map_err(|error| self.classify(&error)),
            Err(_) => Err(self.timeout().expired(format!("cannot read from {}", self.description)).into()),
        }
    }

    /// Tells an error that concerns one table from an error that concerns the server.
    pub(crate) fn classify(&self, error: &mysql_async::Error) -> Interruption {
        let failure = from_mysql(error, self.scope, format!("cannot read from {}", self.description));
        match error {
            mysql_async::Error::Server(e)
                if e.code == ER_LOCK_WAIT_TIMEOUT || failure.retry_policy != RetryPolicy::Unreachable =>
            {
                Interruption::Rejected(format!(
                    "the {} returned {}",
                    server_role(self.scope),
                    failure.error.raw_cause
                ))
            }
            _ => failure.into(),
        }
    }
}

/// Returns the retryable failure for a source whose address leads to another server than before.
pub(crate) fn source_changed_error(description: &str) -> Failure {
    Failure::new(Code::DiffFailed, format!("the address of {description} leads to different servers"))
        .workaround("No action is needed after a failover. Otherwise check the address in the source file.")
        .retry_policy(RetryPolicy::Retry)
}

/// A borrowed connection. Dropping it during a query or a snapshot closes the socket, which releases its locks.
pub(crate) struct Session<'a> {
    pub server: &'a Server,
    conn: Option<Conn>,
    is_busy: bool,
    in_snapshot: bool,
}

impl Session<'_> {
    /// Returns the driver's connection. It is not reused unless [`Self::end_use`] follows.
    pub(crate) fn begin_use(&mut self) -> Result<&mut Conn, Failure> {
        self.is_busy = true;
        self.conn
            .as_mut()
            .ok_or_else(|| Failure::internal("a connection of the diff was used after it was closed"))
    }

    /// Records that all results have been read.
    pub(crate) fn end_use(&mut self) {
        self.is_busy = false;
    }

    /// Runs statements with small results in one round trip, and returns the rows of each.
    pub(crate) async fn query(&mut self, statements: &[String]) -> TableResult<Vec<Vec<Row>>> {
        let server = self.server;
        let replies = server.receive(dm_dial::query_until_error(self.begin_use()?, statements)).await?;
        self.end_use();
        replies.into_iter().map(|reply| reply.map_err(|error| server.classify(&error.into()))).collect()
    }

    /// Opens a snapshot between two lists of queries, all in one round trip. Returns the rows of each query.
    pub(crate) async fn begin_snapshot(
        &mut self,
        before: &[String],
        after: &[String],
    ) -> TableResult<Vec<Vec<Row>>> {
        self.in_snapshot = true;
        let begin = ["START TRANSACTION WITH CONSISTENT SNAPSHOT".to_owned()];
        let mut results = self.query(&[before, &begin, after].concat()).await?;
        results.remove(before.len());
        Ok(results)
    }

    /// Closes the snapshot, if one is open, which releases its metadata locks.
    pub(crate) async fn end_snapshot(&mut self) -> TableResult<()> {
        if self.in_snapshot {
            self.query(&["COMMIT".to_owned()]).await?;
            self.in_snapshot = false;
        }
        Ok(())
    }

    /// Runs queries in few round trips, and passes each row to `on_row` with the index of its query. Waits for
    /// `throttle`, if given, between batches of rows. Returns the size of the values.
    pub(crate) async fn stream(
        &mut self,
        queries: &[String],
        throttle: Option<&Throttle>,
        mut on_row: impl FnMut(usize, &Values) + Send,
    ) -> TableResult<u64> {
        let longest = queries.iter().map(String::len).max().unwrap_or(1);
        let per_request = (MAX_REQUEST_BYTES / longest).max(1);

        let mut bytes = 0;
        for first in (0..queries.len()).step_by(per_request) {
            let request = first..queries.len().min(first + per_request);
            bytes += self
                .stream_request(queries[request.clone()].join(";"), request, throttle, &mut on_row)
                .await?;
        }
        Ok(bytes)
    }

    /// Opens a snapshot, unless one is open.
    pub(crate) async fn ensure_snapshot(&mut self) -> TableResult<()> {
        if !self.in_snapshot {
            self.begin_snapshot(&[], &[]).await?;
        }
        Ok(())
    }

    /// Sends `sql`, which consists of the queries with these `indexes`, and streams their rows.
    async fn stream_request(
        &mut self,
        sql: String,
        indexes: Range<usize>,
        throttle: Option<&Throttle>,
        on_row: &mut (impl FnMut(usize, &Values) + Send),
    ) -> TableResult<u64> {
        let server = self.server;
        let mut result = server.receive(self.begin_use()?.query_iter(sql)).await?;

        let mut total_bytes = 0;
        for index in indexes {
            let has_result = result.columns().is_some_and(|columns| !columns.is_empty());
            loop {
                let batch = server.receive(read_batch(&mut result, index, on_row)).await?;
                total_bytes += batch.bytes;
                if let Some(throttle) = throttle {
                    throttle.acquire(batch.rows, batch.bytes).await;
                }
                if !batch.has_more {
                    break;
                }
            }

            if !has_result {
                // A missing result must not be mistaken for an empty table.
                return Err(Interruption::Rejected(format!(
                    "{} returned no result for a query",
                    server.description
                )));
            }
        }
        self.end_use();
        Ok(total_bytes)
    }
}

/// The size of a batch of rows that has been read.
struct BatchSize {
    rows: u64,
    bytes: u64,
    /// Whether the current result may have more rows.
    has_more: bool,
}

/// Reads a batch of rows, and passes each to `on_row`.
async fn read_batch(
    result: &mut QueryResult<'_, 'static, TextProtocol>,
    index: usize,
    on_row: &mut (impl FnMut(usize, &Values) + Send),
) -> mysql_async::Result<BatchSize> {
    let mut rows = 0;
    let mut bytes = 0;
    let mut values = Values::new();
    while rows < BATCH_ROWS && bytes < BATCH_BYTES {
        let Some(row) = result.next().await? else { return Ok(BatchSize { rows, bytes, has_more: false }) };

        values.clear();
        // The text protocol has only NULL and bytes.
        values.extend(row.unwrap_raw().into_iter().map(|value| match value {
            Some(Value::Bytes(value)) => Some(value),
            _ => None,
        }));

        rows += 1;
        bytes += values.iter().flatten().map(|value| value.len() as u64).sum::<u64>();
        on_row(index, &values);
    }
    Ok(BatchSize { rows, bytes, has_more: true })
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        let Some(conn) = self.conn.take() else { return };
        if self.is_busy || self.in_snapshot {
            // Begin a disconnect, because the driver would otherwise read the rest of the result in the background.
            drop(conn.disconnect().now_or_never());
        } else {
            self.server.idle.lock().push(conn);
        }
    }
}
