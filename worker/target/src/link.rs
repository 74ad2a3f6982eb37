//! One connection to the target.

use std::time::Duration;

use bytes::Bytes;
use dm_dial::{Outcome, Reply, outcome};
use futures::{StreamExt as _, stream};
use mysql_async::prelude::{FromRow, Queryable as _};
use mysql_async::{Conn, OptsBuilder, Row};
use tokio::time::{Instant, timeout};

use crate::error::{ConnectionRole, ErrorContext, Operation, TargetError};
use crate::results::Results;
use crate::session;
use crate::spec::{TargetAddress, TargetSpec};

/// Rows of a `LOAD DATA LOCAL` go in packets of so many bytes; none may reach the server's `max_allowed_packet`.
const LINES_PACKET: usize = 128 << 10;

/// What the server answered to one statement of a packet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Answer {
    pub(crate) affected: u64,
    pub(crate) warnings: u64,
}

/// An error inside a packet: which statement, and what it was.
#[derive(Debug)]
pub(crate) struct PacketError {
    /// Number of the failing statement, from 0.
    pub(crate) statement: usize,
    pub(crate) error: TargetError,
}

/// One connection; after an error (other than deadlock and lock wait) or a wait that was given up it refuses any
/// further use, so that nothing half done is ever continued.
pub(crate) struct Link {
    conn: Option<Wire>,
    pub(crate) role: ConnectionRole,
    /// It tries what a server can do, and outlives what that refuses.
    trying: bool,
    /// The shortest time that questions have taken: little more than a round trip.
    pub(crate) quickest: Duration,
}

/// What carries it.
enum Wire {
    Server(Conn),
    #[cfg(feature = "simulation")]
    Simulated(Box<dyn crate::simulation::Session>),
}

impl Link {
    /// Connects and sets up the session.
    pub(crate) async fn open(spec: &TargetSpec, role: ConnectionRole) -> Result<Self, TargetError> {
        Ok(Self::open_asking(spec, role, &[]).await?.0)
    }

    /// The same, with short questions in the packet of the settings.
    pub(crate) async fn open_asking(
        spec: &TargetSpec,
        role: ConnectionRole,
        questions: &[String],
    ) -> Result<(Self, Results), TargetError> {
        let settings = session::for_writing(spec);
        let mut answered = Vec::new();
        let opening = async {
            let wire;
            (wire, answered) = dial(spec, &[&settings, questions].concat()).await?;
            Ok(wire)
        };
        let link = Self::opened(Box::pin(opening), role, spec.limits.connect).await?;
        Ok((link, Results::new(answered).after(settings.len())))
    }

    /// From here on a statement that is refused leaves it open.
    pub(crate) fn trying(self) -> Self {
        Self { trying: true, ..self }
    }

    /// Connects for [`crate::probe`].
    pub(crate) async fn for_trying(address: &TargetAddress, deadline: Duration) -> Result<Self, TargetError> {
        let opening =
            async { Ok(Wire::Server(connect(address, &[session::FOR_TRYING.to_owned()]).await?.conn)) };
        Ok(Self::opened(Box::pin(opening), ConnectionRole::Probe, deadline).await?.trying())
    }

    async fn opened(
        opening: impl Future<Output = mysql_async::Result<Wire>>,
        role: ConnectionRole,
        deadline: Duration,
    ) -> Result<Self, TargetError> {
        match timeout(deadline, opening).await {
            Ok(Ok(conn)) => Ok(Self { conn: Some(conn), role, trying: false, quickest: Duration::MAX }),
            Ok(Err(e)) => Err(TargetError::from_driver(&e, role, Operation::Connect)),
            Err(_) => {
                Err(TargetError::Timeout { what: "connecting to the target".to_owned(), after: deadline })
            }
        }
    }

    /// Warnings of the last statement.
    pub(crate) fn warnings(&self) -> u16 {
        match &self.conn {
            Some(Wire::Server(conn)) => conn.get_warnings(),
            _ => 0,
        }
    }

    /// The connection stays as it was.
    fn outlives(&self, error: &mysql_async::Error) -> bool {
        let mysql_async::Error::Server(e) = error else { return false };
        self.trying || outcome(e.code, &e.message) == Outcome::Conflict
    }

    fn take(&mut self) -> Result<Wire, TargetError> {
        self.conn.take().ok_or_else(|| {
            TargetError::connection_unusable(self.role, "the connection was closed after an earlier error")
        })
    }

    /// Sends a text of several statements in one packet and reads every answer; each may take as long as `deadline`. `lines` is
    /// what a `LOAD DATA LOCAL` in it reads: the server has nothing else to ask for.
    ///
    /// The connection is out of our hands while it waits: a caller who gives up closes it.
    pub(crate) async fn packet(
        &mut self,
        sql: &[u8],
        lines: &Bytes,
        deadline: Duration,
    ) -> Result<Vec<Answer>, PacketError> {
        let mut conn = self.take().map_err(|error| PacketError { statement: 0, error })?;
        let mut answers = Vec::new();
        lend(&mut conn, lines);
        let outcome = read_answers(&mut conn, sql, deadline, &mut answers).await;
        let statement = answers.len();
        match outcome {
            Ok(()) => {
                self.conn = Some(conn);
                Ok(answers)
            }
            Err(Some(e)) => {
                if self.outlives(&e) {
                    self.conn = Some(conn);
                } else {
                    shut(conn).await;
                }
                Err(PacketError {
                    statement,
                    error: TargetError::from_driver(&e, self.role, Operation::Execute),
                })
            }
            Err(None) => {
                let context = ErrorContext::new(self.role, Operation::Execute);
                Err(PacketError { statement, error: TargetError::Unanswered { context, after: deadline } })
            }
        }
    }

    /// Runs one statement without a result.
    pub(crate) async fn run(&mut self, sql: &[u8], deadline: Duration) -> Result<Answer, TargetError> {
        let answers = self.packet(sql, &Bytes::new(), deadline).await.map_err(|e| e.error)?;
        answers
            .last()
            .copied()
            .ok_or_else(|| TargetError::Misuse { message: "a statement without answer".to_owned() })
    }

    /// Sends statements in one packet, and gives a reply to each up to the first that is refused.
    async fn replies(
        &mut self,
        statements: &[String],
        deadline: Duration,
    ) -> Result<Vec<Result<Vec<Row>, TargetError>>, TargetError> {
        let mut conn = self.take()?;
        let begun = Instant::now();
        let Ok(replies) = timeout(deadline, until_refused(&mut conn, statements)).await else {
            return Err(TargetError::Timeout { what: "a query on the target".to_owned(), after: deadline });
        };
        self.quickest = self.quickest.min(begun.elapsed());
        let replies = match replies {
            Ok(replies) => replies.into_iter().map(|reply| reply.map_err(mysql_async::Error::from)).collect(),
            Err(error) => vec![Err(error)],
        };
        match replies.last() {
            Some(Err(error)) if !self.outlives(error) => {
                shut(conn).await;
                return Err(TargetError::from_driver(error, self.role, Operation::Query));
            }
            _ => self.conn = Some(conn),
        }
        let failed = |error| TargetError::from_driver(&error, self.role, Operation::Query);
        Ok(replies.into_iter().map(|reply| reply.map_err(failed)).collect())
    }

    /// Runs statements, at least one, in one round trip; the first that is refused is the error.
    pub(crate) async fn ask(
        &mut self,
        statements: &[String],
        deadline: Duration,
    ) -> Result<Results, TargetError> {
        self.replies(statements, deadline).await?.into_iter().collect::<Result<_, _>>().map(Results::new)
    }

    /// Runs every statement, on a connection that is [`Self::trying`]. Each that is refused before the last costs a round trip.
    pub(crate) async fn each(
        &mut self,
        statements: &[String],
        deadline: Duration,
    ) -> Result<Vec<Result<Vec<Row>, TargetError>>, TargetError> {
        let mut all = Vec::with_capacity(statements.len());
        while let Some(left @ [_, ..]) = statements.get(all.len()..) {
            all.extend(self.replies(left, deadline).await?);
        }
        Ok(all)
    }

    /// Runs one query.
    pub(crate) async fn rows<T: FromRow>(
        &mut self,
        sql: &str,
        deadline: Duration,
    ) -> Result<Vec<T>, TargetError> {
        self.ask(&[sql.to_owned()], deadline).await?.rows()
    }

    /// Runs one query and gives its first row.
    pub(crate) async fn first<T: FromRow>(
        &mut self,
        sql: &str,
        deadline: Duration,
    ) -> Result<Option<T>, TargetError> {
        self.ask(&[sql.to_owned()], deadline).await?.first()
    }

    /// COM_PING: keeps the session below its `wait_timeout` and notices a dead peer.
    pub(crate) async fn ping(&mut self, deadline: Duration) -> Result<(), TargetError> {
        let mut conn = self.take()?;
        match timeout(deadline, ping(&mut conn)).await {
            Ok(Ok(())) => {
                self.conn = Some(conn);
                Ok(())
            }
            Ok(Err(e)) => Err(TargetError::from_driver(&e, self.role, Operation::Ping)),
            Err(_) => Err(TargetError::Timeout { what: "a ping of the target".to_owned(), after: deadline }),
        }
    }

    /// Ends the session politely; its locks are released by the server.
    pub(crate) async fn close(mut self) {
        self.shut().await;
    }

    /// The same, leaving a link that refuses any use.
    pub(crate) async fn shut(&mut self) {
        if let Some(conn) = self.conn.take() {
            shut(conn).await;
        }
    }
}

/// Connects and returns the rows of `statements`, which must be safe to repeat.
async fn dial(spec: &TargetSpec, statements: &[String]) -> mysql_async::Result<(Wire, Vec<Vec<Row>>)> {
    #[cfg(feature = "simulation")]
    if let Some(connecting) = crate::simulation::connect(spec) {
        let mut wire = Wire::Simulated(connecting.await?);
        let results = until_refused(&mut wire, statements).await?.into_iter().collect::<Result<_, _>>()?;
        return Ok((wire, results));
    }
    let session = connect(&spec.address, statements).await?;
    Ok((Wire::Server(session.conn), session.results))
}

async fn connect(address: &TargetAddress, statements: &[String]) -> mysql_async::Result<dm_dial::Session> {
    let opts = OptsBuilder::default()
        .ip_or_hostname(address.host.clone())
        .tcp_port(address.port)
        .user(Some(address.user.clone()))
        .pass(Some(address.password.clone()))
        .prefer_socket(false)
        .tcp_nodelay(true)
        .tcp_keepalive(Some(Duration::from_secs(5)))
        .stmt_cache_size(0)
        // A change must match its row even where it changes nothing: count matched rows, not changed ones.
        .client_found_rows(true);
    dm_dial::open(opts, address.tls.as_ref(), statements).await
}

async fn ping(wire: &mut Wire) -> mysql_async::Result<()> {
    match wire {
        Wire::Server(conn) => conn.ping().await,
        #[cfg(feature = "simulation")]
        Wire::Simulated(session) => session.query(b"PING").await.map(drop).map_err(Into::into),
    }
}

/// The server asks for the rows when it comes to the statement that loads them.
fn lend(wire: &mut Wire, lines: &Bytes) {
    if lines.is_empty() {
        return;
    }
    let packets: Vec<_> = (0..lines.len())
        .step_by(LINES_PACKET)
        .map(|at| Ok(lines.slice(at..lines.len().min(at + LINES_PACKET))))
        .collect();
    #[allow(irrefutable_let_patterns)] // in a build without simulations
    if let Wire::Server(conn) = wire {
        conn.set_infile_handler(async move { Ok(stream::iter(packets).boxed()) });
    }
}

/// Ends a session within a second; past it the socket is simply closed.
async fn shut(wire: Wire) {
    #[allow(clippy::infallible_destructuring_match)] // in a build without simulations
    let conn = match wire {
        Wire::Server(conn) => conn,
        #[cfg(feature = "simulation")]
        Wire::Simulated(session) => return drop(session),
    };
    if let Ok(Err(e)) = timeout(Duration::from_secs(1), conn.disconnect()).await {
        tracing::debug!(error = %e, "closing a target connection");
    }
}

/// Reads the answers one by one. An error inside a packet of several statements arrives in the place of the failing
/// statement's answer, and only `next` tells it; `answers` then holds those before it. `None` is a statement without an
/// answer within the deadline: a packet of a thousand slow statements is as good as a fast one while it gets on.
async fn read_answers(
    wire: &mut Wire,
    sql: &[u8],
    deadline: Duration,
    answers: &mut Vec<Answer>,
) -> Result<(), Option<mysql_async::Error>> {
    #[allow(clippy::infallible_destructuring_match)] // in a build without simulations
    let conn = match wire {
        Wire::Server(conn) => conn,
        #[cfg(feature = "simulation")]
        Wire::Simulated(session) => {
            let reply = timeout(deadline, session.query(sql)).await.map_err(|_| None)?;
            let reply = reply.map_err(|e| Some(e.into()))?;
            answers.extend(reply.answers.iter().map(|&(affected, warnings)| Answer { affected, warnings }));
            return reply.refusal().map_or(Ok(()), |refusal| Err(Some(refusal.into())));
        }
    };
    let mut result = timeout(deadline, conn.query_iter(sql)).await.map_err(|_| None)?.map_err(Some)?;
    loop {
        let answer = Answer { affected: result.affected_rows(), warnings: u64::from(result.warnings()) };
        let more = !result.is_empty();
        while timeout(deadline, result.next()).await.map_err(|_| None)?.map_err(Some)?.is_some() {}
        answers.push(answer);
        if !more {
            return Ok(());
        }
    }
}

async fn until_refused(wire: &mut Wire, statements: &[String]) -> mysql_async::Result<Vec<Reply>> {
    match wire {
        Wire::Server(conn) => dm_dial::until_refused(conn, statements).await,
        #[cfg(feature = "simulation")]
        Wire::Simulated(session) => Ok(session.query(statements.join(";").as_bytes()).await?.replies()),
    }
}
