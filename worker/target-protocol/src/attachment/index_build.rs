//! Builds the deferred indexes of a load on connections of their own, so that builds wait neither for each other nor
//! delay the stream's DDL.
//!
//! A build needs no intent record, because the next owner checks which indexes are missing. Its connection takes a user
//! lock, and only then confirms that this attempt owns the source. Any later owner therefore finds the lock, kills the
//! connection and waits for it.
use dm_failpoints::{Failpoint, hold};

use super::{
    Attachment,
    ddl::join_statements,
    previous_owner::{lock_acquired, lock_holder_query, superseded_error},
};
use crate::{
    ConnectionRole, DdlClass, DdlRecord, DdlStep, DdlTracking, TargetError,
    ddl::Guards,
    link::Link,
    literal::text_literal,
    meta_rows::{self, RowLock},
    names::{ddl_lock_name, ddl_pool_lock_names},
    shared::Shared,
};

/// The error of one statement of a build.
#[derive(Debug)]
pub struct IndexBuildError {
    /// The index of the statement.
    pub statement: usize,
    /// The cause.
    pub error: TargetError,
}

impl Attachment {
    /// Executes `first` and `more` after the `session` statements. Concurrent calls need different `slot`s below
    /// [`crate::MAX_INDEX_BUILDS`].
    ///
    /// A rejected statement leaves the attachment usable, unless the build had to use the DDL connection.
    pub async fn build_indexes(
        &self,
        slot: usize,
        session: Vec<String>,
        first: &str,
        more: &[String],
    ) -> Result<(), IndexBuildError> {
        let shared = &self.shared;
        let class = DdlClass::Neither;
        let opened = shared.open_build_link(slot, &session).await;
        // Without a connection of its own, the build runs on the DDL connection, like other DDL of the load.
        let Some(mut link) = opened.map_err(|error| IndexBuildError { statement: 0, error })? else {
            let step = DdlStep {
                txn: None,
                ordinal: 0,
                last: true,
                sql: first.into(),
                class,
                objects: Vec::new(),
                session,
                concurrent: true,
            };
            let executed = self.execute_load_ddl(step, more).await;
            return executed.map_err(|error| IndexBuildError { statement: self.rejected_statement(), error });
        };

        let (sql, starts) = join_statements(first.into(), more);
        let record = DdlRecord {
            txn_text: String::new(),
            txn: None,
            ordinal: 0,
            last: true,
            hash: 0,
            class,
            sql,
            session,
            before: Vec::new(),
            done: false,
            jobs: None,
        };

        shared.state().index_builds += 1;
        hold(Failpoint::BeforeDdl);
        let sending = shared.send_ddl_with_retries(&mut link, &record, &record.sql, &starts, Guards::None);
        let Some(sent) = shared.dead.run_until_cancelled(sending).await else {
            return Err(IndexBuildError { statement: 0, error: shared.failure_reason() });
        };
        hold(Failpoint::AfterStatement);

        match &sent {
            // The statement may still be running. Only a takeover can end it, so the attachment fails.
            Err(failed) if !failed.error.is_ddl_error() => shared.fail(failed.error.clone()),
            _ => shared.state().index_builds -= 1,
        }
        link.close().await;
        sent.map_err(|failed| IndexBuildError { statement: failed.statement, error: failed.error })
    }
}

impl Shared {
    /// Opens a fenced connection. Returns `None` if the target executes DDL as jobs, or has no connection to spare.
    async fn open_build_link(&self, slot: usize, session: &[String]) -> Result<Option<Link>, TargetError> {
        self.check_alive()?;
        if self.spec.profile.ddl != DdlTracking::UserLock {
            return Ok(None);
        }

        let fence = [
            // The server may still be closing the slot's previous connection.
            format!("SELECT GET_LOCK({}, 2)", text_literal(&ddl_pool_lock_names(&self.spec)[slot])),
            // On another server behind the same address nobody holds the DDL lock, so a holder shows that this
            // connection has reached the right server.
            lock_holder_query(&ddl_lock_name(&self.spec)),
            meta_rows::control_query(&self.spec, &self.names, RowLock::None),
        ];
        let (link, mut results) =
            match Link::open_with_queries(&self.spec, ConnectionRole::Ddl, &[&fence, session].concat()).await
            {
                Ok(opened) => opened,
                Err(error) => {
                    tracing::info!(%error, "building indexes on the DDL connection");
                    return Ok(None);
                }
            };

        if !lock_acquired(&mut results)? || results.first::<Option<u64>>()?.flatten().is_none() {
            return Ok(None);
        }

        let rows = meta_rows::parse_lane_rows(&mut results)?;
        let owner = meta_rows::find_control_row(&rows)?;
        if owner.attempt != self.attempt && !self.spec.breaks_build_fence() {
            self.fail(superseded_error(&self.spec, owner));
        }

        self.check_alive()?;
        Ok(Some(link))
    }
}
