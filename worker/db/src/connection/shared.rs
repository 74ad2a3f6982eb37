//! A connection that the steps of an attempt reuse, because opening a connection takes three round trips.
use std::{sync::Arc, time::Duration};

use dm_proto::config::Endpoint;
use dm_target::TargetActivity;
use mysql_async::{Conn, Result};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::{BatchQuery, StatementRows, open};

/// The longest wait for the busy connection. Without this limit, one slow login would make queries wait long behind a
/// blocked query.
const MAX_WAIT: Duration = Duration::from_millis(500);

/// A lazily opened connection that all clones share. A clone that finds the connection busy waits for as long as
/// connecting takes, and then opens a second one. Queries must leave the session state unchanged.
#[derive(Clone)]
pub struct SharedConnection {
    server: Endpoint,
    idle: Arc<Mutex<Option<Conn>>>,
    /// Each query holds this lock, unless it has given up waiting for it.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// How long the last connection took to open.
    connect_time: Arc<Mutex<Duration>>,
    activity: TargetActivity,
}

impl SharedConnection {
    /// Creates the handle without connecting. The first query opens the connection.
    pub fn new(server: Endpoint) -> Self {
        Self {
            server,
            idle: Arc::default(),
            turn: Arc::default(),
            connect_time: Arc::default(),
            activity: TargetActivity::default(),
        }
    }

    /// Makes the connection record its queries in `activity`, so that a lock that blocks them is reported.
    #[must_use]
    pub fn with_activity(self, activity: TargetActivity) -> Self {
        Self { activity, ..self }
    }

    pub fn server(&self) -> &Endpoint {
        &self.server
    }

    /// Opens the connection ahead of the first query. An error is ignored, because that query will report it.
    pub async fn preconnect(&self) {
        if let Ok(conn) = self.connect().await {
            self.replace_idle(Some(conn));
        }
    }

    async fn connect(&self) -> Result<Conn> {
        let started = Instant::now();
        let conn = open(&self.server).await?;
        *self.connect_time.lock() = started.elapsed().min(MAX_WAIT);
        Ok(conn)
    }

    fn replace_idle(&self, conn: Option<Conn>) -> Option<Conn> {
        std::mem::replace(&mut self.idle.lock(), conn)
    }

    /// Runs the statements on `conn`, and keeps the connection for reuse unless they fail.
    async fn query_and_keep(&self, mut conn: Conn, statements: &[String]) -> Result<Vec<StatementRows>> {
        let activity = self.activity.register(conn.id());
        activity.begin_request();
        let results = conn.query_batch(statements).await;
        activity.end_request(results.as_ref().err());

        let results = results?;
        self.replace_idle(Some(conn));
        Ok(results)
    }
}

impl BatchQuery for SharedConnection {
    /// Runs the statements, and reconnects once if the reused connection fails. The caller must apply a
    /// timeout.
    async fn query_batch(&mut self, statements: &[String]) -> Result<Vec<StatementRows>> {
        let connect_time = *self.connect_time.lock();
        let _turn = timeout(connect_time, self.turn.lock()).await;

        // The server may have closed the idle connection, so only an error on a new connection is reported.
        if let Some(conn) = self.replace_idle(None)
            && let Ok(results) = self.query_and_keep(conn, statements).await
        {
            return Ok(results);
        }
        self.query_and_keep(self.connect().await?, statements).await
    }
}
