//! Creates the tables of a load on several connections, because `CREATE TABLE` mostly waits for the disk.
//!
//! Like the DDL connection, each extra connection takes a user lock before an intent is stored, so the next
//! owner can kill the connection and wait for it. Older workers do not know these locks. A guard before each
//! statement therefore also checks that this attachment's DDL connection still holds its own lock.

use std::iter;

use dm_dial::error_number::GUARD_FAILED;
use futures::future::{join_all, try_join_all};
use tokio::sync::Barrier;

use super::{
    Attachment,
    previous_owner::{lock_acquired, lock_holder_query, lock_query},
};
use crate::{
    ddl::{DdlRecord, DdlStep},
    ddl_run::DdlLayout,
    error::{ConnectionRole, TargetError},
    link::{Link, RequestError},
    literal::text_literal,
    names::{ddl_lock_name, ddl_pool_lock_names},
    profile::DdlTracking,
    shared::Shared,
};

const MAX_POOL_CONNECTIONS: usize = 3;

/// Extra connections that execute statements concurrently with the DDL connection.
///
/// Nothing pings them between two calls of [`Attachment::execute_pooled_ddl`], so a pool must not be kept idle.
#[derive(Default)]
pub struct DdlPool {
    links: Vec<Link>,
    /// The statements that the connections last ran to set up their sessions.
    session: Vec<String>,
    /// A statement that fails unless the DDL connection holds its lock.
    guard: String,
}

impl Attachment {
    /// Opens a pool whose sessions have run the statements in `session`. The pool has fewer connections than
    /// there are lanes. It is smaller, or empty, if the target refuses connections or executes DDL as jobs.
    pub async fn open_ddl_pool(&self, session: &[String]) -> Result<DdlPool, TargetError> {
        let spec = &self.shared.spec;
        if spec.profile.ddl != DdlTracking::UserLock {
            return Ok(DdlPool::default());
        }
        let lock = ddl_lock_name(spec);
        let query = lock_holder_query(&lock);
        let holder: Option<Option<u64>> = self
            .shared
            .with_ddl_link(async |shared, link| link.first(&query, shared.spec.limits.statement).await)
            .await?;
        let Some(holder) = holder.flatten() else { return Ok(DdlPool::default()) };
        let condition = format!("COALESCE(IS_USED_LOCK({}), 0)", text_literal(&lock));
        let mut pool = DdlPool {
            links: Vec::new(),
            session: session.to_vec(),
            guard: spec.profile.guard.text(&[(&condition, holder)]),
        };
        let mut opening = Vec::new();
        for name in
            ddl_pool_lock_names(spec).into_iter().take(MAX_POOL_CONNECTIONS.min(spec.lanes as usize - 1))
        {
            // The guard also rejects a connection that has reached another server.
            let queries = [&[pool.guard.clone(), lock_query(&name)], session].concat();
            opening.push(self.shared.open_pool_link(queries));
        }
        for opened in join_all(opening).await {
            match opened {
                Ok(link) => pool.links.push(link),
                Err(error) => tracing::info!(%error, "creating the tables with one connection fewer"),
            }
        }
        Ok(pool)
    }

    /// Works like [`Self::execute_load_ddl`], but keeps the pool's connections alive. Unless `in_order` is set,
    /// the statements are distributed over them and the DDL connection.
    pub async fn execute_pooled_ddl(
        &self,
        step: DdlStep,
        more: &[String],
        pool: &mut DdlPool,
        in_order: bool,
    ) -> Result<(), TargetError> {
        if pool.links.is_empty() {
            return self.execute_load_ddl(step, more).await;
        }
        let statements: Vec<Vec<u8>> =
            iter::once(step.sql).chain(more.iter().map(|sql| sql.clone().into_bytes())).collect();
        let step = DdlStep { sql: statements.join(SEPARATOR), ..step };
        let connections = if in_order { 1 } else { 1 + pool.links.len() };
        self.shared
            .run_ddl_statements(step, DdlLayout::Pooled(PooledDdl { pool, statements, connections }))
            .await
    }
}

/// Ends a statement. A definition from a file may end in a comment, hence the line break.
const SEPARATOR: &[u8] = b"\n;";

impl DdlPool {
    /// Closes the connections gracefully.
    pub async fn close(self) {
        join_all(self.links.into_iter().map(Link::close)).await;
    }
}

/// The statements of one intent record, and the pool that helps to execute them.
pub(crate) struct PooledDdl<'a> {
    pool: &'a mut DdlPool,
    statements: Vec<Vec<u8>>,
    /// The number of connections that get statements, including the DDL connection.
    connections: usize,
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
    /// Opens a connection of the pool. The second of `queries` takes its lock.
    async fn open_pool_link(&self, queries: Vec<String>) -> Result<Link, TargetError> {
        let (link, results) = Link::open_with_queries(&self.spec, ConnectionRole::Ddl, &queries).await?;
        match lock_acquired(&mut results.skip(1))? {
            true => Ok(link),
            false => {
                Err(TargetError::connection_unusable(link.role, "another connection holds its user lock"))
            }
        }
    }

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
        Err(match is_guard(&first) {
            true => {
                TargetError::connection_unusable(ConnectionRole::Ddl, "the connection has lost its user lock")
            }
            false => first.error,
        })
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
        let failed = match share.sql.is_empty() {
            true => None,
            false => self.send_ddl_with_retries(link, record, &share.sql, &share.starts, true).await.err(),
        };
        let mut waiting = std::pin::pin!(all_done.wait());
        while tokio::time::timeout(self.spec.limits.ping, &mut waiting).await.is_err() {
            if failed.is_none() {
                link.ping(self.spec.limits.statement).await?;
            }
        }
        Ok(failed
            .map(|e| RequestError { statement: share.indexes.get(e.statement).copied().unwrap_or(0), ..e }))
    }
}
