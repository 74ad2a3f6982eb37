//! Compares the rows of errors again for `validation resolve-error`, and resolves those that are equal.
//!
//! This does not use the validator's stream, so it also works while the validation is stopped.
use std::{collections::BTreeMap, time::Duration};

use dm_proto::worker::{ResolveResult, RowVerdict};
use dm_schema::TableName;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::failure::Failure;
use mysql_async::Conn;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{
    comparison::{RowLookup, changed_on_source, differences},
    connections::{ConnectionPool, QueryError, Server},
    pending::ROW_MISSING,
    row_key::RowKey,
    store::{UnresolvedError, ValidationStore},
    sync_link::SyncLink,
    table_comparer::TableComparer,
    tables::ValidatedTables,
};

/// A row that is being changed can differ for a moment, so a differing row is read up to this many times.
const MAX_COMPARISONS: usize = 3;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The updates of this many pages of errors are committed together.
const MAX_QUEUED_PAGES: usize = 50;

/// An error with the condition that finds its row.
struct ErrorRow<'a> {
    error: &'a UnresolvedError,
    condition: Vec<u8>,
}

/// Resolves the errors of one request.
pub(super) struct ErrorResolver<'a> {
    context: &'a SubtaskContext,
    tables: ValidatedTables,
    connections: ConnectionPool,
    /// Set once the target has failed to catch up in time. Later comparisons do not wait for it.
    is_lagging: bool,
    result: ResolveResult,
}

impl<'a> ErrorResolver<'a> {
    pub(super) fn new(context: &'a SubtaskContext, verdict: &RowVerdict) -> Result<Self, Failure> {
        Ok(Self {
            context,
            tables: ValidatedTables::new(context, true)?,
            connections: ConnectionPool::new(context.clone()),
            is_lagging: false,
            result: ResolveResult { first: verdict.first, last: verdict.last, ..ResolveResult::default() },
        })
    }

    /// Queues the updates that resolve the errors of equal rows, and counts the errors that remain.
    pub(super) async fn run(
        mut self,
        store: &ValidationStore,
        conn: &mut Conn,
        link: &SyncLink,
    ) -> Result<ResolveResult, Failure> {
        let mut first = self.result.first;
        for page in 0_usize.. {
            if page.is_multiple_of(MAX_QUEUED_PAGES) {
                // Before the first page, this commits the requests that precede this one.
                link.wait_until_all_committed().await;
            }

            let errors = store.read_unresolved(conn, first, self.result.last).await?;
            let Some(last) = errors.last() else { break };
            first = last.id + 1;
            link.enqueue(store.resolve_sql(&self.select_resolved(&errors).await?));
        }

        let ResolveResult { different, not_compared, .. } = self.result;
        if different + not_compared > 0 {
            warn!(
                different,
                not_compared,
                "validation errors were not resolved, because their rows differ or cannot be compared"
            );
        }
        Ok(self.result)
    }

    /// Returns the ids of the errors that may be resolved.
    async fn select_resolved(&mut self, errors: &[UnresolvedError]) -> Result<Vec<u64>, Failure> {
        // The user has accepted the difference of an ignored row, so a request for several errors does not report it.
        let is_single = self.result.first == self.result.last;
        let count = |error: &UnresolvedError| u64::from(is_single || !error.is_ignored);

        let mut resolved = Vec::new();
        let mut by_table: BTreeMap<TableName, Vec<ErrorRow<'_>>> = BTreeMap::new();
        for error in errors {
            match error.key.as_deref().map(RowKey::decode) {
                // Earlier releases stored no key, so the user's statement has to be trusted.
                None => resolved.push(error.id),
                Some(None) => self.result.not_compared += count(error),
                Some(Some(RowKey { table, condition })) => {
                    by_table.entry(table).or_default().push(ErrorRow { error, condition })
                }
            }
        }

        for (table, mut rows) in by_table {
            let remaining = match self.remove_equal_rows(&table, &mut rows, &mut resolved).await {
                Ok(()) => &mut self.result.different,
                Err(QueryError::Rejected(_)) => &mut self.result.not_compared,
                Err(QueryError::Unreachable(failure)) => return Err(failure),
            };
            *remaining += rows.iter().map(|row| count(row.error)).sum::<u64>();
        }
        Ok(resolved)
    }

    /// Moves the errors whose rows are equal from `rows` to `resolved`.
    async fn remove_equal_rows(
        &mut self,
        table: &TableName,
        rows: &mut Vec<ErrorRow<'_>>,
        resolved: &mut Vec<u64>,
    ) -> Result<(), QueryError> {
        let comparer = self.tables.comparer_of(table).await.map_err(QueryError::Unreachable)?;
        let comparer = comparer.map_err(|reason| QueryError::Rejected(reason.to_string()))?;

        for _ in 0..MAX_COMPARISONS {
            let first = self.fetch(Server::Source, &comparer, rows).await?;
            self.wait_for_target().await.map_err(QueryError::Unreachable)?;
            let target = self.fetch(Server::Target, &comparer, rows).await?;
            let second = self.fetch(Server::Source, &comparer, rows).await?;

            for (n, row) in std::mem::take(rows).into_iter().enumerate() {
                let changed = changed_on_source(&comparer, &first[n], &second[n]);
                // A column that keeps changing is rarely read as equal, and replication overwrites it anyway. So it may
                // differ, unless the row itself has appeared or disappeared between the two reads.
                let excused = if changed & ROW_MISSING == 0 { changed } else { 0 };
                let is_equal =
                    differences(&comparer, &first[n], &target[n]).is_some_and(|mask| mask & !excused == 0);
                if is_equal {
                    resolved.push(row.error.id);
                } else {
                    rows.push(row);
                }
            }
            if rows.is_empty() {
                break;
            }
        }
        Ok(())
    }

    async fn fetch(
        &self,
        server: Server,
        table: &TableComparer,
        rows: &[ErrorRow<'_>],
    ) -> Result<Vec<RowLookup>, QueryError> {
        let sql = table.row_queries(server, rows.iter().map(|row| row.condition.as_slice()));
        let results = self.connections.query_rows(server, sql, rows.len()).await?;
        Ok(results.into_iter().map(RowLookup::Row).collect())
    }

    /// Waits until the target has applied everything that the source has logged, unless it lags.
    async fn wait_for_target(&mut self) -> Result<(), Failure> {
        let end = self.connections.binlog_end().await?;
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        while !self.is_lagging && !self.context.status.sync.has_applied(&end) {
            sleep(CATCH_UP_POLL_INTERVAL).await;
            self.is_lagging = Instant::now() >= deadline;
        }
        Ok(())
    }
}
