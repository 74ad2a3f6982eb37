//! One connection to the target.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dm_dial::{RowsOrError, ServerErrorClass, classify_server_error};
use futures::{StreamExt as _, stream};
use mysql_async::prelude::{FromRow, Queryable as _};
use mysql_async::{Conn, OptsBuilder, Row};
use tokio::time::{Instant, timeout};

use crate::activity::ConnectionActivity;
use crate::error::{ConnectionRole, ErrorContext, Operation, TargetError};
use crate::results::ResultSets;
use crate::session;
use crate::spec::{TargetAddress, TargetSpec};

/// The packet size for `LOAD DATA LOCAL` input. It must stay below the server's `max_allowed_packet`.
const INFILE_PACKET_BYTES: usize = 128 << 10;

/// The server's response to one statement of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StatementResult {
    pub(crate) affected: u64,
    pub(crate) warnings: u64,
    /// The time since the response to the previous statement.
    pub(crate) elapsed: Duration,
}

/// The error of a multi-statement request.
#[derive(Debug)]
pub(crate) struct RequestError {
    /// The index of the failed statement.
    pub(crate) statement: usize,
    pub(crate) error: TargetError,
}

/// Why the results of a request could not be read to the end.
enum ReadFailure {
    Driver(mysql_async::Error),
    /// The server has not responded to one statement in time.
    TimedOut,
}

/// A connection to the target. It becomes unusable after a timeout, a cancellation or any error other than a
/// lock conflict, so that partial work is never continued.
pub(crate) struct Link {
    conn: Option<Transport>,
    pub(crate) role: ConnectionRole,
    /// Whether the connection stays open after any server error.
    pub(crate) tolerates_errors: bool,
    /// The shortest query time so far, which approximates a round trip.
    pub(crate) fastest_query: Duration,
    activity: Arc<ConnectionActivity>,
}

/// A real or simulated connection.
enum Transport {
    Server(Conn),
    #[cfg(feature = "simulation")]
    Simulated(Box<dyn crate::simulation::Session>),
}

impl Link {
    /// Connects and sets up the session.
    pub(crate) async fn open(spec: &TargetSpec, role: ConnectionRole) -> Result<Self, TargetError> {
        let (link, _) = Self::open_with_queries(spec, role, &[]).await?;
        Ok(link)
    }

    /// Connects and returns the results of short `queries`, which are sent together with the session
    /// settings.
    pub(crate) async fn open_with_queries(
        spec: &TargetSpec,
        role: ConnectionRole,
        queries: &[String],
    ) -> Result<(Self, ResultSets), TargetError> {
        let settings = session::writer_settings(spec);
        let mut results = Vec::new();
        let opening = async {
            let (transport, rows) = dial(spec, &[&settings, queries].concat()).await?;
            results = rows;
            Ok(transport)
        };

        let link =
            Self::open_with_timeout(Box::pin(opening), &spec.address, role, spec.limits.connect).await?;
        Ok((link, ResultSets::new(results).skip(settings.len())))
    }

    /// Makes the connection stay open when the server rejects a statement.
    pub(crate) fn tolerating_errors(self) -> Self {
        Self { tolerates_errors: true, ..self }
    }

    /// Connects for [`crate::probe()`].
    pub(crate) async fn open_for_probe(
        address: &TargetAddress,
        time_limit: Duration,
    ) -> Result<Self, TargetError> {
        let opening = async {
            Ok(Transport::Server(connect(address, &[session::PROBE_SETTINGS.to_owned()]).await?.conn))
        };
        Ok(Self::open_with_timeout(Box::pin(opening), address, ConnectionRole::Probe, time_limit)
            .await?
            .tolerating_errors())
    }

    /// Waits up to `time_limit` for `opening` and wraps the connection.
    async fn open_with_timeout(
        opening: impl Future<Output = mysql_async::Result<Transport>>,
        address: &TargetAddress,
        role: ConnectionRole,
        time_limit: Duration,
    ) -> Result<Self, TargetError> {
        match dm_dial::lockout::timeout_login(time_limit, opening).await {
            Ok(Ok(conn)) => {
                let activity = match &conn {
                    Transport::Server(conn) => address.activity.register(conn.id()),
                    // A simulated server has no sessions to inspect.
                    #[cfg(feature = "simulation")]
                    Transport::Simulated(_) => crate::TargetActivity::default().register(0),
                };
                Ok(Self {
                    conn: Some(conn),
                    role,
                    tolerates_errors: false,
                    fastest_query: Duration::MAX,
                    activity,
                })
            }
            Ok(Err(e)) => Err(TargetError::from_driver(&e, role, Operation::Connect)),
            Err(_) => {
                Err(TargetError::Timeout { what: "connecting to the target".to_owned(), after: time_limit })
            }
        }
    }

    /// Returns the warning count of the last statement.
    pub(crate) fn warnings(&self) -> u16 {
        match &self.conn {
            Some(Transport::Server(conn)) => conn.get_warnings(),
            _ => 0,
        }
    }

    /// Returns whether the connection remains usable after `error`.
    fn survives(&self, error: &mysql_async::Error) -> bool {
        let mysql_async::Error::Server(e) = error else { return false };
        self.tolerates_errors || classify_server_error(e.code, &e.message) == ServerErrorClass::Conflict
    }

    /// Takes the connection out for one operation. Fails if an earlier operation did not put it back.
    fn take(&mut self) -> Result<Transport, TargetError> {
        self.conn.take().ok_or_else(|| {
            TargetError::connection_unusable(self.role, "the connection was closed after an earlier error")
        })
    }

    /// Sends a multi-statement request and returns the result of each statement. `time_limit` applies per
    /// statement. `lines` is the input of a `LOAD DATA LOCAL`, and the only data that the server can request.
    ///
    /// Cancelling the future closes the connection.
    pub(crate) async fn send_request(
        &mut self,
        sql: &[u8],
        lines: &Bytes,
        time_limit: Duration,
    ) -> Result<Vec<StatementResult>, RequestError> {
        let mut conn = self.take().map_err(|error| RequestError { statement: 0, error })?;
        let mut results = Vec::new();
        set_infile_data(&mut conn, lines);

        self.activity.begin_request();
        let outcome = read_results(&mut conn, sql, time_limit, &mut results).await;
        self.activity.end_request(match &outcome {
            Err(ReadFailure::Driver(error)) => Some(error),
            Ok(()) | Err(ReadFailure::TimedOut) => None,
        });

        let statement = results.len();
        match outcome {
            Ok(()) => {
                self.conn = Some(conn);
                Ok(results)
            }
            Err(ReadFailure::Driver(e)) => {
                if self.survives(&e) {
                    self.conn = Some(conn);
                } else {
                    disconnect(conn).await;
                }
                Err(RequestError {
                    statement,
                    error: TargetError::from_driver(&e, self.role, Operation::Execute),
                })
            }
            Err(ReadFailure::TimedOut) => {
                let context = ErrorContext::new(self.role, Operation::Execute);
                Err(RequestError { statement, error: TargetError::Unanswered { context, after: time_limit } })
            }
        }
    }

    /// Executes SQL that returns no rows, and returns the result of its last statement.
    pub(crate) async fn execute(
        &mut self,
        sql: &[u8],
        time_limit: Duration,
    ) -> Result<StatementResult, TargetError> {
        let results = self.send_request(sql, &Bytes::new(), time_limit).await.map_err(|e| e.error)?;
        results.last().copied().ok_or_else(|| TargetError::Misuse {
            message: "the target returned no result for a statement".to_owned(),
        })
    }

    /// Sends `statements` in one request and returns their results, up to and including the first error.
    async fn query_until_error(
        &mut self,
        statements: &[String],
        time_limit: Duration,
    ) -> Result<Vec<Result<Vec<Row>, TargetError>>, TargetError> {
        let mut conn = self.take()?;

        let started = Instant::now();
        self.activity.begin_request();
        let Ok(replies) = timeout(time_limit, replies_until_error(&mut conn, statements)).await else {
            return Err(TargetError::Timeout { what: "a query on the target".to_owned(), after: time_limit });
        };
        self.fastest_query = self.fastest_query.min(started.elapsed());

        let replies = match replies {
            Ok(replies) => replies.into_iter().map(|reply| reply.map_err(mysql_async::Error::from)).collect(),
            Err(error) => vec![Err(error)],
        };
        self.activity.end_request(replies.last().and_then(|reply| reply.as_ref().err()));

        match replies.last() {
            Some(Err(error)) if !self.survives(error) => {
                disconnect(conn).await;
                return Err(TargetError::from_driver(error, self.role, Operation::Query));
            }
            _ => self.conn = Some(conn),
        }

        let failed = |error| TargetError::from_driver(&error, self.role, Operation::Query);
        Ok(replies.into_iter().map(|reply| reply.map_err(failed)).collect())
    }

    /// Runs one or more statements in one round trip. Fails with the first error.
    pub(crate) async fn query_many(
        &mut self,
        statements: &[String],
        time_limit: Duration,
    ) -> Result<ResultSets, TargetError> {
        self.query_until_error(statements, time_limit)
            .await?
            .into_iter()
            .collect::<Result<_, _>>()
            .map(ResultSets::new)
    }

    /// Runs every statement, continuing after errors. Requires [`Self::tolerating_errors`]. Each error before
    /// the last statement costs a round trip.
    pub(crate) async fn query_each(
        &mut self,
        statements: &[String],
        time_limit: Duration,
    ) -> Result<Vec<Result<Vec<Row>, TargetError>>, TargetError> {
        let mut all = Vec::with_capacity(statements.len());
        while let Some(remaining @ [_, ..]) = statements.get(all.len()..) {
            all.extend(self.query_until_error(remaining, time_limit).await?);
        }
        Ok(all)
    }

    /// Runs a query and returns all rows.
    pub(crate) async fn rows<T: FromRow>(
        &mut self,
        sql: &str,
        time_limit: Duration,
    ) -> Result<Vec<T>, TargetError> {
        self.query_many(&[sql.to_owned()], time_limit).await?.rows()
    }

    /// Runs a query and returns its first row.
    pub(crate) async fn first<T: FromRow>(
        &mut self,
        sql: &str,
        time_limit: Duration,
    ) -> Result<Option<T>, TargetError> {
        self.query_many(&[sql.to_owned()], time_limit).await?.first()
    }

    /// Sends COM_PING, which resets the session's `wait_timeout` and detects a dead peer.
    pub(crate) async fn ping(&mut self, time_limit: Duration) -> Result<(), TargetError> {
        let mut conn = self.take()?;
        match timeout(time_limit, ping(&mut conn)).await {
            Ok(Ok(())) => {
                self.conn = Some(conn);
                Ok(())
            }
            Ok(Err(e)) => Err(TargetError::from_driver(&e, self.role, Operation::Ping)),
            Err(_) => {
                Err(TargetError::Timeout { what: "a ping of the target".to_owned(), after: time_limit })
            }
        }
    }

    /// Closes the connection gracefully, which releases its locks.
    pub(crate) async fn close(mut self) {
        self.disconnect().await;
    }

    /// Closes the connection gracefully and leaves the link unusable.
    pub(crate) async fn disconnect(&mut self) {
        if let Some(conn) = self.conn.take() {
            disconnect(conn).await;
        }
    }
}

/// Connects and returns the rows of `statements`, which must be safe to repeat.
async fn dial(spec: &TargetSpec, statements: &[String]) -> mysql_async::Result<(Transport, Vec<Vec<Row>>)> {
    #[cfg(feature = "simulation")]
    if let Some(connecting) = crate::simulation::connect(spec) {
        let mut wire = Transport::Simulated(connecting.await?);
        let results =
            replies_until_error(&mut wire, statements).await?.into_iter().collect::<Result<_, _>>()?;
        return Ok((wire, results));
    }

    let session = connect(&spec.address, statements).await?;
    Ok((Transport::Server(session.conn), session.results))
}

async fn connect(address: &TargetAddress, statements: &[String]) -> mysql_async::Result<dm_dial::Session> {
    let opts = OptsBuilder::default()
        .ip_or_hostname(address.host.clone())
        .tcp_port(address.port)
        .user(Some(address.user.clone()))
        .enable_cleartext_plugin(address.allows_cleartext)
        .compression(address.compress.then(mysql_async::Compression::default))
        .prefer_socket(false)
        .tcp_nodelay(true)
        .tcp_keepalive(Some(Duration::from_secs(5)))
        .stmt_cache_size(0)
        // Count matched rather than changed rows, because an UPDATE that changes nothing must still find its
        // row.
        .client_found_rows(true);
    dm_dial::open(opts, &address.password, address.tls.as_ref(), statements).await
}

async fn ping(wire: &mut Transport) -> mysql_async::Result<()> {
    match wire {
        Transport::Server(conn) => conn.ping().await,
        #[cfg(feature = "simulation")]
        Transport::Simulated(session) => session.query(b"PING").await.map(drop).map_err(Into::into),
    }
}

/// Registers `lines` as the data to send when the server reaches `LOAD DATA LOCAL`.
fn set_infile_data(wire: &mut Transport, lines: &Bytes) {
    if lines.is_empty() {
        return;
    }

    let packets: Vec<_> = (0..lines.len())
        .step_by(INFILE_PACKET_BYTES)
        .map(|at| Ok(lines.slice(at..lines.len().min(at + INFILE_PACKET_BYTES))))
        .collect();
    #[allow(irrefutable_let_patterns)] // in a build without simulations
    if let Transport::Server(conn) = wire {
        conn.set_infile_handler(async move { Ok(stream::iter(packets).boxed()) });
    }
}

/// Closes a connection gracefully, or drops the socket after one second.
async fn disconnect(wire: Transport) {
    #[allow(clippy::infallible_destructuring_match)] // in a build without simulations
    let conn = match wire {
        Transport::Server(conn) => conn,
        #[cfg(feature = "simulation")]
        Transport::Simulated(session) => return drop(session),
    };
    if let Ok(Err(e)) = timeout(Duration::from_secs(1), conn.disconnect()).await {
        tracing::debug!(error = %e, "cannot close a target connection gracefully");
    }
}

/// Sends `sql` and appends each statement's result to `results` until one fails. The driver reports such an
/// error only from `next`.
///
/// The time limit is per statement, so a long request succeeds as long as it makes progress.
async fn read_results(
    wire: &mut Transport,
    sql: &[u8],
    time_limit: Duration,
    results: &mut Vec<StatementResult>,
) -> Result<(), ReadFailure> {
    #[allow(clippy::infallible_destructuring_match)] // in a build without simulations
    let conn = match wire {
        Transport::Server(conn) => conn,
        #[cfg(feature = "simulation")]
        Transport::Simulated(session) => {
            let reply = timeout(time_limit, session.query(sql)).await.map_err(|_| ReadFailure::TimedOut)?;
            let reply = reply.map_err(|e| ReadFailure::Driver(e.into()))?;
            results.extend(reply.answers.iter().map(|&(affected, warnings)| StatementResult {
                affected,
                warnings,
                elapsed: Duration::ZERO,
            }));
            return match reply.server_error() {
                Some(refusal) => Err(ReadFailure::Driver(refusal.into())),
                None => Ok(()),
            };
        }
    };

    let mut previous = Instant::now();
    let sent = timeout(time_limit, conn.query_iter(sql)).await.map_err(|_| ReadFailure::TimedOut)?;
    let mut result = sent.map_err(ReadFailure::Driver)?;
    loop {
        let elapsed = std::mem::replace(&mut previous, Instant::now()).elapsed();
        let counts = StatementResult {
            affected: result.affected_rows(),
            elapsed,
            warnings: u64::from(result.warnings()),
        };
        let more = !result.is_empty();
        loop {
            let row = timeout(time_limit, result.next()).await.map_err(|_| ReadFailure::TimedOut)?;
            if row.map_err(ReadFailure::Driver)?.is_none() {
                break;
            }
        }

        results.push(counts);
        if !more {
            return Ok(());
        }
    }
}

/// Sends `statements` in one request and returns their replies, up to and including the first error.
async fn replies_until_error(
    wire: &mut Transport,
    statements: &[String],
) -> mysql_async::Result<Vec<RowsOrError>> {
    match wire {
        Transport::Server(conn) => dm_dial::query_until_error(conn, statements).await,
        #[cfg(feature = "simulation")]
        Transport::Simulated(session) => Ok(session.query(statements.join(";").as_bytes()).await?.replies()),
    }
}
