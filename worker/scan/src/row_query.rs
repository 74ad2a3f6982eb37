//! Describes the rows to read from one source table, and builds the statements that select them.
use std::{pin::Pin, time::Duration};

use dm_binlog::Flavor;
use dm_dial::error_number::{ER_BAD_FIELD_ERROR, ER_PARSE_ERROR};
use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use dm_worker_db::{
    connection::QueryTimeout,
    failure::{Failure, RetryPolicy, from_mysql},
};
use futures::FutureExt as _;

use super::{
    key_range::SplitKey,
    truncated_scans::{TruncationRisk, further_row_sql, hide_from_optimiser},
};

/// If no row arrives for this long, the source hangs or the connection is half-open.
const ROW_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(300));
/// The errors that an invalid filter condition causes. A retry would send the same condition.
const INVALID_FILTER_ERRORS: [u16; 2] = [ER_BAD_FIELD_ERROR, ER_PARSE_ERROR];
const INVALID_FILTER_WORKAROUND: &str = "Check `where` in the task's `mydumpers`, which applies to every table, and \
     the table's `insert-value-expr`, in which column names may need backticks. Then start the task again.";

/// The rows and columns to read from one table.
pub struct RowQuery<'a> {
    pub flavor: Flavor,
    pub table: &'a TableName,
    pub select_list: String,
    /// The ` WHERE ...` clause of a key range, or an empty string for the entire table.
    pub range: &'a str,
    /// The [intervals](super::KeyRange::intervals) of `range`, if separate statements may read them.
    pub intervals: &'a [String],
    /// The conditions from the task configuration that a row must also meet.
    pub filters: &'a [String],
    /// The key of `range`. The rows are read in its order if [`SplitKey::is_ordered`] is set.
    pub key: Option<&'a SplitKey>,
    /// The positions of an ordered key's columns in a selected row.
    pub key_positions: &'a [usize],
    pub truncation_risk: TruncationRisk,
    pub limit: Option<u64>,
    /// The error code to report if the source stops sending rows.
    pub timeout_code: Code,
}

impl RowQuery<'_> {
    /// Returns the conditions of the statements that together read the range. `None` selects every row.
    pub(super) fn statement_conditions(&self) -> Vec<Option<String>> {
        if self.truncation_risk == TruncationRisk::None || self.intervals.is_empty() {
            return vec![self.range.strip_prefix(" WHERE ").map(str::to_owned)];
        }
        self.intervals.iter().cloned().map(Some).collect()
    }

    /// Returns the statement for the rows that meet the filters and these conditions on the key.
    pub(super) fn select_sql(&self, key_conditions: &[String], limit: Option<u64>) -> String {
        let modifiers = select_modifiers(self.flavor);
        let limit = limit.map(|rows| format!(" LIMIT {rows}")).unwrap_or_default();
        format!("SELECT {modifiers}{} FROM {}{limit}", self.select_list, self.rows_sql(key_conditions))
    }

    /// Returns a query that has a result only if [`Self::select_sql`] selects more rows than `received`.
    pub(super) fn further_row_sql(&self, key_conditions: &[String], received: u64) -> String {
        further_row_sql(&self.rows_sql(key_conditions), received)
    }

    /// Returns the table, the conditions and the order.
    fn rows_sql(&self, key_conditions: &[String]) -> String {
        let may_truncate = self.truncation_risk != TruncationRisk::None;
        let mut conditions = key_conditions.to_vec();
        if may_truncate && !self.filters.is_empty() {
            conditions.push(hide_from_optimiser(&self.filters.join(" AND ")));
        } else {
            conditions.extend_from_slice(self.filters);
        }
        let keyword = if conditions.is_empty() { "" } else { " WHERE " };

        // Without an order, the scan of one partition could truncate that of the next.
        let needs_order = may_truncate && !key_conditions.is_empty();
        let key = self.key.filter(|key| key.is_ordered || needs_order);
        let hint = key.map_or("", SplitKey::index_hint);
        let order = key.map(|key| format!(" ORDER BY {}", key.column_list())).unwrap_or_default();
        format!("{}{hint}{keyword}{}{order}", self.table.quoted(), conditions.join(" AND "))
    }

    /// Awaits the source's next response to this query, and converts a timeout or a driver error into a failure.
    pub(super) async fn receive<T>(
        &self,
        mut response: Pin<&mut impl Future<Output = mysql_async::Result<T>>>,
    ) -> Result<T, Failure> {
        let message = || format!("cannot read the rows of table {} from the source", self.table);

        // Most rows are already buffered and need no timer.
        let result = match response.as_mut().now_or_never() {
            Some(result) => Ok(result),
            None => tokio::time::timeout(ROW_TIMEOUT.duration(), response).await,
        };
        let Ok(result) = result else {
            return Err(ROW_TIMEOUT.with_code(self.timeout_code).expired(message()));
        };

        result.map_err(|error| {
            let failure = from_mysql(&error, Scope::Upstream, message());
            match error {
                mysql_async::Error::Server(e)
                    if INVALID_FILTER_ERRORS.contains(&e.code) && !self.filters.is_empty() =>
                {
                    failure.workaround(INVALID_FILTER_WORKAROUND).retry_policy(RetryPolicy::Manual)
                }
                _ => failure,
            }
        })
    }
}

/// Returns the modifiers that follow `SELECT` in a table scan.
///
/// The hint keeps MySQL's `max_execution_time` from aborting the scan. `HIGH_PRIORITY` lets the scan overtake
/// pending writes to a non-transactional table, which may be waiting for this worker's own lock.
pub(crate) fn select_modifiers(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::MySql => "/*+ MAX_EXECUTION_TIME(0) */ HIGH_PRIORITY ",
        Flavor::MariaDb => "HIGH_PRIORITY ",
    }
}
