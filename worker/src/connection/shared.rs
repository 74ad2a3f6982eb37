//! A reading connection that the steps of an attempt hand on to each other: opening one takes three round trips.
use std::sync::Arc;

use dm_proto::config::Endpoint;
use mysql_async::{Conn, Result};
use parking_lot::Mutex;

use super::{Ask, Found, open};

/// Clones share the connection; whoever finds it in use opens another. Questions have to leave the session as it was.
#[derive(Clone)]
pub struct Reading {
    server: Endpoint,
    idle: Arc<Mutex<Option<Conn>>>,
}

impl Reading {
    /// It is opened when it is first needed.
    pub fn new(server: Endpoint) -> Self {
        Self { server, idle: Arc::default() }
    }

    pub fn server(&self) -> &Endpoint {
        &self.server
    }

    /// Opens it for questions that are soon to come; they tell what is wrong, if it can't be opened.
    pub async fn prepare(&self) {
        if let Ok(conn) = open(&self.server).await {
            self.swap(Some(conn));
        }
    }

    fn swap(&self, conn: Option<Conn>) -> Option<Conn> {
        std::mem::replace(&mut self.idle.lock(), conn)
    }

    /// A connection that has failed is not kept.
    async fn on(&self, mut conn: Conn, statements: &[String]) -> Result<Vec<Found>> {
        let found = conn.each(statements).await?;
        self.swap(Some(conn));
        Ok(found)
    }
}

impl Ask for Reading {
    /// Deadlines are the caller's.
    async fn each(&mut self, statements: &[String]) -> Result<Vec<Found>> {
        // The server may have closed an idle one meanwhile: only the error of a new one counts.
        if let Some(conn) = self.swap(None)
            && let Ok(found) = self.on(conn, statements).await
        {
            return Ok(found);
        }
        self.on(open(&self.server).await?, statements).await
    }
}
