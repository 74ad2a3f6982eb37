//! A connection that the steps of an attempt reuse, because opening a connection takes three round trips.
use std::sync::Arc;

use dm_proto::config::Endpoint;
use mysql_async::{Conn, Result};
use parking_lot::Mutex;

use super::{Ask, Found, open};

/// A lazily opened connection that all clones share. A clone that finds the connection busy opens a second
/// one. Queries must leave the session state unchanged.
#[derive(Clone)]
pub struct Reading {
    server: Endpoint,
    idle: Arc<Mutex<Option<Conn>>>,
}

impl Reading {
    /// Creates the handle without connecting. The first query opens the connection.
    pub fn new(server: Endpoint) -> Self {
        Self { server, idle: Arc::default() }
    }

    pub fn server(&self) -> &Endpoint {
        &self.server
    }

    /// Opens the connection ahead of the first query. An error is ignored, because that query will report it.
    pub async fn prepare(&self) {
        if let Ok(conn) = open(&self.server).await {
            self.swap(Some(conn));
        }
    }

    fn swap(&self, conn: Option<Conn>) -> Option<Conn> {
        std::mem::replace(&mut self.idle.lock(), conn)
    }

    /// Runs the statements on `conn`, and keeps the connection for reuse unless they fail.
    async fn on(&self, mut conn: Conn, statements: &[String]) -> Result<Vec<Found>> {
        let results = conn.each(statements).await?;
        self.swap(Some(conn));
        Ok(results)
    }
}

impl Ask for Reading {
    /// Runs the statements, and reconnects once if the reused connection fails. The caller must apply a
    /// timeout.
    async fn each(&mut self, statements: &[String]) -> Result<Vec<Found>> {
        // The server may have closed the idle connection, so only an error on a new connection is reported.
        if let Some(conn) = self.swap(None)
            && let Ok(results) = self.on(conn, statements).await
        {
            return Ok(results);
        }
        self.on(open(&self.server).await?, statements).await
    }
}
