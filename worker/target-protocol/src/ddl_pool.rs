//! Creates the tables of a load on several connections, because `CREATE TABLE` mostly waits for the disk.
//!
//! Like the DDL connection, each extra connection takes a user lock before an intent is stored, so the next
//! owner can kill the connection and wait for it. Older workers do not know these locks. A guard before each
//! statement therefore also checks that this attachment's DDL connection still holds its own lock.

use std::iter;

use dm_dial::error_number::GUARD_FAILED;
use futures::future::{join_all, try_join_all};
use tokio::sync::Barrier;

use crate::{
    ddl::{DdlRecord, Guards},
    error::{ConnectionRole, TargetError},
    link::{Link, RequestError},
    shared::Shared,
};

/// Extra connections that execute statements concurrently with the DDL connection.
///
/// Nothing pings them between two calls of [`crate::Attachment::execute_pooled_ddl`], so a pool must not be kept idle.
#[derive(Default)]
pub struct DdlPool {
    pub(crate) links: Vec<Link>,
    /// The statements that the connections last ran to set up their sessions.
    pub(crate) session: Vec<String>,
    /// A statement that fails unless the DDL connection holds its lock.
    pub(crate) guard: String,
}

/// Ends a statement. A definition from a file may end in a comment, hence the line break.
pub(crate) const SEPARATOR: &[u8] = b"\n;";

impl DdlPool {
    /// Closes the connections gracefully.
    pub async fn close(self) {
        join_all(self.links.into_iter().map(Link::close)).await;
    }
}

/// The statements of one intent record, and the pool that helps to execute them.
pub(crate) struct PooledDdl<'a> {
    pub(crate) pool: &'a mut DdlPool,
    pub(crate) statements: Vec<Vec<u8>>,
    /// The number of connections that get statements, including the DDL connection.
    pub(crate) connections: usize,
}

/// The statements of one connection.
#[derive(Default)]
struct DdlShare {
    sql: Vec<u8>,
    /// For each statement, the offset of its guard in `sql`.
    starts: Vec<usize>,
    /// For each statement, its index in the intent record.
    indexes: Vec<usize>,
}

impl PooledDdl<'_> {
    /// Distributes the statements round-robin. The first share is for the DDL connection.
    fn shares(&self) -> Vec<DdlShare> {
        let mut shares: Vec<_> =
            iter::repeat_with(DdlShare::default).take(1 + self.pool.links.len()).collect();
        for (index, statement) in self.statements.iter().enumerate() {
            let share = &mut shares[index % self.connections];
            if !share.sql.is_empty() {
                share.sql.extend_from_slice(SEPARATOR);
            }
            share.starts.push(share.sql.len());
            share.indexes.push(index);
            share.sql.extend([self.pool.guard.as_bytes(), b";", statement].concat());
        }
        shares
    }
}

impl Shared {
    /// Executes the statements on `link`, the DDL connection, and on the pool.
    pub(crate) async fn run_pooled(
        &self,
        link: &mut Link,
        record: &DdlRecord,
        ddl: PooledDdl<'_>,
    ) -> Result<(), TargetError> {
        if ddl.pool.session != record.session {
            try_join_all(Vec::from_iter(
                ddl.pool.links.iter_mut().map(|link| self.set_session(link, record)),
            ))
            .await?;
            ddl.pool.session.clone_from(&record.session);
        }

        let shares = ddl.shares();
        let all_done = Barrier::new(shares.len());
        let mut running = Vec::new();
        for (link, share) in iter::once(link).chain(&mut ddl.pool.links).zip(shares) {
            running.push(self.run_share(link, record, share, &all_done));
        }
        let errors = try_join_all(running).await?.into_iter().flatten();

        // An error closes the DDL connection, after which the guards fail too. Report the cause.
        let is_guard = |e: &RequestError| matches!(e.error, TargetError::Sql { code: GUARD_FAILED, .. });
        let Some(first) = errors.min_by_key(|e| (is_guard(e), e.statement)) else { return Ok(()) };
        self.state().rejected_statement = first.statement;
        if is_guard(&first) {
            return Err(TargetError::connection_unusable(
                ConnectionRole::Ddl,
                "the connection has lost its user lock",
            ));
        }
        Err(first.error)
    }

    /// Executes one share, and keeps its connection alive until all shares have ended. Returns the error of the
    /// statement that has failed, if any.
    async fn run_share(
        &self,
        link: &mut Link,
        record: &DdlRecord,
        share: DdlShare,
        all_done: &Barrier,
    ) -> Result<Option<RequestError>, TargetError> {
        let failed = if share.sql.is_empty() {
            None
        } else {
            self.send_ddl_with_retries(link, record, &share.sql, &share.starts, Guards::PerStatement)
                .await
                .err()
        };

        let mut waiting = std::pin::pin!(all_done.wait());
        while tokio::time::timeout(self.spec.limits.ping, &mut waiting).await.is_err() {
            if failed.is_none() {
                link.ping(self.spec.limits.statement).await?;
            }
        }

        let Some(RequestError { statement, error }) = failed else { return Ok(None) };
        let index_in_record = share.indexes.get(statement).copied().unwrap_or(0);
        Ok(Some(RequestError { statement: index_in_record, error }))
    }
}
