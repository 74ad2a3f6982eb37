//! Connections over which the validator reads rows on the source and the target.
use std::time::Duration;

use dm_binlog::BinlogPosition;
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use mysql_async::{Conn, Row, Value};
use parking_lot::Mutex;

use crate::{
    connection::QueryTimeout,
    context::SubtaskContext,
    failure::{Failure, Next, from_mysql, mysql_text},
    source::{self, SourceIdentity, binlog_end},
    target,
};

const DEADLINE: Duration = Duration::from_secs(30);

/// Columns of one row as text.
pub type Columns = Vec<Option<Vec<u8>>>;

/// The server to read from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Source,
    Target,
}

/// Why rows could not be read.
#[derive(Debug)]
pub enum Trouble {
    /// The server rejected the query, because a definition has changed or a privilege is missing.
    Refused(String),
    /// The server is unreachable.
    Away(Failure),
}

/// The idle connections to both servers. The pool grows to the number of concurrent queries.
pub struct Ends {
    context: SubtaskContext,
    idle: [Mutex<Vec<Conn>>; 2],
}

impl Ends {
    pub fn new(context: SubtaskContext) -> Self {
        Self { context, idle: Default::default() }
    }

    fn idle(&self, end: End) -> &Mutex<Vec<Conn>> {
        &self.idle[usize::from(end == End::Target)]
    }

    /// Returns an idle or new connection. Fails if a new source connection reaches a different server.
    async fn conn(&self, end: End) -> Result<Conn, Failure> {
        let idle = self.idle(end).lock().pop();
        if let Some(conn) = idle {
            return Ok(conn);
        }
        let (mut conn, scope) = match end {
            End::Source => (source::connect(&self.context.source).await?, Scope::Upstream),
            End::Target => (target::connect(&self.context.subtask).await?, Scope::Downstream),
        };
        patient(&mut conn, scope).await?;
        if end == End::Source {
            let now = SourceIdentity::read(&mut conn).await?.text();
            if now != self.context.identity.text() {
                let message = format!("the source's address leads to a different server: {now}");
                return Err(Failure::new(Code::SourceIdentityChanged, message).next(Next::Retry));
            }
        }
        Ok(conn)
    }

    fn give_back(&self, end: End, conn: Conn) {
        self.idle(end).lock().push(conn);
    }

    /// Sends `query_count` single-row queries, separated by `;`, and returns the row of each, if any. The
    /// connection is discarded after an error.
    pub async fn ask(
        &self,
        end: End,
        sql: Vec<u8>,
        query_count: usize,
    ) -> Result<Vec<Option<Columns>>, Trouble> {
        let mut conn = self.conn(end).await.map_err(Trouble::Away)?;
        let scope = if end == End::Source { Scope::Upstream } else { Scope::Downstream };
        let message = format!("cannot read the rows to validate from the {}", name(end));
        match tokio::time::timeout(DEADLINE, answers(&mut conn, sql, query_count)).await {
            Ok(Ok(rows)) => {
                self.give_back(end, conn);
                Ok(rows)
            }
            Ok(Err(error)) => {
                let failure = from_mysql(&error, scope, message);
                match &error {
                    mysql_async::Error::Server(_) if failure.next != Next::Unreachable => {
                        Err(Trouble::Refused(format!("the {} returned {}", name(end), mysql_text(&error))))
                    }
                    _ => Err(Trouble::Away(failure)),
                }
            }
            Err(_) => Err(Trouble::Away(QueryTimeout::new(scope, DEADLINE).expired(message))),
        }
    }

    /// Returns the current end of the source's binlog.
    pub async fn binlog_end(&self) -> Result<BinlogPosition, Failure> {
        let mut conn = self.conn(End::Source).await?;
        let end = QueryTimeout::source(DEADLINE)
            .run("cannot read the current binlog position of the source", binlog_end(&mut conn))
            .await?
            .unwrap_or_default();
        self.give_back(End::Source, conn);
        Ok(end.at.position)
    }
}

/// Configures a session to return strings as stored, and to survive the idle time between rounds.
pub async fn patient(conn: &mut Conn, scope: Scope) -> Result<(), Failure> {
    for sql in ["SET NAMES binary", "SET SESSION wait_timeout = 28800"] {
        conn.query_drop(sql)
            .await
            .map_err(|e| from_mysql(&e, scope, "cannot set up a database session for the validation"))?;
    }
    Ok(())
}

fn name(end: End) -> &'static str {
    match end {
        End::Source => "source",
        End::Target => "target",
    }
}

async fn answers(
    conn: &mut Conn,
    sql: Vec<u8>,
    query_count: usize,
) -> mysql_async::Result<Vec<Option<Columns>>> {
    let mut result = conn.query_iter(sql).await?;
    let mut rows = Vec::with_capacity(query_count);
    while !result.is_empty() {
        let found: Vec<Row> = result.collect().await?;
        rows.push(found.into_iter().next().map(columns));
    }
    if rows.len() != query_count {
        // A missing result set must not be mistaken for a missing row.
        let error =
            std::io::Error::other(format!("received {} result sets for {query_count} queries", rows.len()));
        return Err(mysql_async::Error::Io(error.into()));
    }
    Ok(rows)
}

fn columns(row: Row) -> Columns {
    let text = |value| match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(bytes),
        // The text protocol returns no other types.
        other => Some(other.as_sql(true).into_bytes()),
    };
    row.unwrap().into_iter().map(text).collect()
}
