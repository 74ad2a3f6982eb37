//! Opens a [`DdlPool`], and executes the DDL of a load on it.

use std::iter;

use futures::future::join_all;

use super::{
    Attachment,
    previous_owner::{lock_acquired, lock_holder_query, lock_query},
};
use crate::{
    ddl::DdlStep,
    ddl_pool::{DdlPool, PooledDdl, SEPARATOR},
    ddl_run::DdlLayout,
    error::{ConnectionRole, TargetError},
    link::Link,
    literal::text_literal,
    names::{ddl_lock_name, ddl_pool_lock_names},
    profile::DdlTracking,
    shared::Shared,
};

const MAX_POOL_CONNECTIONS: usize = 3;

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
        // The pool's guard compares the lock's holder with this id, so there is no pool without a holder.
        let Some(holder) = holder.flatten() else { return Ok(DdlPool::default()) };

        let condition = format!("COALESCE(IS_USED_LOCK({}), 0)", text_literal(&lock));
        let mut pool = DdlPool {
            links: Vec::new(),
            session: session.to_vec(),
            guard: spec.profile.guard.text(&[(&condition, holder)]),
        };

        let size = MAX_POOL_CONNECTIONS.min(spec.lanes as usize - 1);
        let mut opening = Vec::new();
        for name in ddl_pool_lock_names(spec).into_iter().take(size) {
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
    /// the statements are distributed over those connections and the DDL connection.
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

impl Shared {
    /// Opens a connection of the pool. The second of `queries` takes its lock.
    async fn open_pool_link(&self, queries: Vec<String>) -> Result<Link, TargetError> {
        let (link, results) = Link::open_with_queries(&self.spec, ConnectionRole::Ddl, &queries).await?;
        if !lock_acquired(&mut results.skip(1))? {
            return Err(TargetError::connection_unusable(
                link.role,
                "another connection holds its user lock",
            ));
        }
        Ok(link)
    }
}
