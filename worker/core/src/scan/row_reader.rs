//! Streams the rows of a table, or of one key range, from the source.
use std::{
    collections::VecDeque,
    pin::{Pin, pin},
    time::Duration,
};

use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use dm_worker_db::{
    connection::QueryTimeout,
    failure::{Failure, from_mysql},
};
use futures::FutureExt as _;
use mysql_async::{Conn, QueryResult, Row, TextProtocol, Value};

use super::{
    key_range::SplitKey,
    truncated_scans::{SHORT_RESULT_READS, hide_from_optimiser, may_truncate_scans},
};

/// If no row arrives for this long, the source hangs or the connection is half-open.
const ROW_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(300));
/// MySQL's `ER_BAD_FIELD_ERROR` and `ER_PARSE_ERROR`.
const INVALID_FILTER_ERRORS: [u16; 2] = [1054, 1064];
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
    pub limit: Option<u64>,
    /// The error code to report if the source stops sending rows.
    pub timeout_code: Code,
}

impl RowQuery<'_> {
    fn to_sql(&self, range: &str, may_truncate: bool) -> String {
        let mut filters = self.filters.join(" AND ");
        if may_truncate && !filters.is_empty() {
            filters = hide_from_optimiser(&filters);
        }
        let conjunction = match (filters.as_str(), range) {
            ("", _) => "",
            (_, "") => " WHERE ",
            _ => " AND ",
        };
        let (modifiers, table) = (select_modifiers(self.flavor), self.table.quoted());
        // Without an order, the scan of one partition could truncate that of the next.
        let order = self.key.filter(|key| key.is_ordered || (may_truncate && !range.is_empty()));
        let hint = order.map_or("", SplitKey::index_hint);
        let order = order.map(|key| format!(" ORDER BY {}", key.column_list())).unwrap_or_default();
        let limit = self.limit.map(|rows| format!(" LIMIT {rows}")).unwrap_or_default();
        format!(
            "SELECT {modifiers}{} FROM {table}{hint}{range}{conjunction}{filters}{order}{limit}",
            self.select_list
        )
    }

    /// Awaits the source's next response to this query, and converts a timeout or a driver error into a failure.
    async fn receive<T>(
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
                    failure.workaround(INVALID_FILTER_WORKAROUND)
                }
                _ => failure,
            }
        })
    }
}

/// A running [`RowQuery`]. The timeout applies to each row, so the query as a whole may take any time.
pub struct RowReader<'a> {
    query: RowQuery<'a>,
    conn: &'a mut Conn,
    /// The ` WHERE ...` clauses of the statements that have not been sent.
    ranges: VecDeque<String>,
    /// The rows that were read to confirm the current statement's result.
    first_rows: VecDeque<Row>,
    /// Whether the source has yet to send the end of the current result.
    is_streaming: bool,
}

impl<'a> RowReader<'a> {
    /// Sends the query and waits for the start of its result.
    pub async fn start(conn: &'a mut Conn, query: RowQuery<'a>) -> Result<Self, Failure> {
        let ranges = if may_truncate_scans(conn) && !query.intervals.is_empty() {
            query.intervals.iter().map(|interval| format!(" WHERE {interval}")).collect()
        } else {
            VecDeque::from([query.range.to_owned()])
        };
        let mut reader = Self { query, conn, ranges, first_rows: VecDeque::new(), is_streaming: false };
        Box::pin(reader.send_next_statement()).await?;
        Ok(reader)
    }

    /// Returns the next row, or `None` once the source has sent the end of the result.
    pub async fn next_row(&mut self) -> Result<Option<Row>, Failure> {
        loop {
            let row = match self.first_rows.pop_front() {
                None if self.is_streaming => self.receive_row().await?,
                row => row,
            };
            if row.is_some() {
                self.query.limit = self.query.limit.map(|rows| rows.saturating_sub(1));
                return Ok(row);
            }
            if self.ranges.is_empty() || self.query.limit == Some(0) {
                return Ok(None);
            }
            Box::pin(self.send_next_statement()).await?;
        }
    }

    /// Sends the statement for the next range, and repeats it if the server may have truncated its result.
    async fn send_next_statement(&mut self) -> Result<(), Failure> {
        let Some(range) = self.ranges.pop_front() else { return Ok(()) };
        let may_truncate = may_truncate_scans(self.conn);
        let sql = self.query.to_sql(&range, may_truncate);
        for _ in 0..SHORT_RESULT_READS {
            self.query.receive(pin!(self.conn.query_iter(sql.clone()))).await?;
            self.is_streaming = true;
            self.first_rows.clear();
            while may_truncate && self.is_streaming && self.first_rows.len() < 2 {
                let row = self.receive_row().await?;
                self.first_rows.extend(row);
            }
            if self.is_streaming {
                break;
            }
        }
        Ok(())
    }

    async fn receive_row(&mut self) -> Result<Option<Row>, Failure> {
        // The driver keeps the state of a result in the connection.
        let mut result = QueryResult::<TextProtocol>::new(&mut *self.conn);
        let row = self.query.receive(pin!(result.next())).await?;
        self.is_streaming = row.is_some();
        Ok(row)
    }
}

/// Returns the modifiers that follow `SELECT` in a table scan.
///
/// The hint keeps MySQL's `max_execution_time` from aborting the scan. `HIGH_PRIORITY` lets the scan overtake
/// pending writes to a non-transactional table, which may be waiting for this worker's own lock.
pub fn select_modifiers(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::MySql => "/*+ MAX_EXECUTION_TIME(0) */ HIGH_PRIORITY ",
        Flavor::MariaDb => "HIGH_PRIORITY ",
    }
}

/// Returns a row's values as the text protocol sent them, with `None` for NULL.
pub fn text_values<'a>(row: &'a Row, table: &TableName) -> Result<Vec<Option<&'a [u8]>>, Failure> {
    let value = |i| match row.as_ref(i) {
        Some(Value::NULL) => Ok(None),
        Some(Value::Bytes(bytes)) => Ok(Some(bytes.as_slice())),
        other => Err(Failure::internal(format!(
            "the source returned the non-text value {other:?} for column {i} of table {table}"
        ))),
    };
    (0..row.len()).map(value).collect()
}
