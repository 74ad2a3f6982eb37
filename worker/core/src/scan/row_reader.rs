//! Streams the rows of a table, or of one key range, from the source.
use std::{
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

use super::key_range::SplitKey;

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
    /// The conditions from the task configuration that a row must also meet.
    pub filters: &'a [String],
    /// The key in whose order the rows are read, if the order matters.
    pub order: Option<&'a SplitKey>,
    pub limit: Option<u64>,
    /// The error code to report if the source stops sending rows.
    pub timeout_code: Code,
}

impl RowQuery<'_> {
    fn to_sql(&self) -> String {
        let filters = self.filters.join(" AND ");
        let conjunction = match (filters.as_str(), self.range) {
            ("", _) => "",
            (_, "") => " WHERE ",
            _ => " AND ",
        };
        let (modifiers, table) = (select_modifiers(self.flavor), self.table.quoted());
        let hint = self.order.map_or("", SplitKey::index_hint);
        let order = self.order.map(|key| format!(" ORDER BY {}", key.column_list())).unwrap_or_default();
        let limit = self.limit.map(|rows| format!(" LIMIT {rows}")).unwrap_or_default();
        format!(
            "SELECT {modifiers}{} FROM {table}{hint}{}{conjunction}{filters}{order}{limit}",
            self.select_list, self.range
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
    result: QueryResult<'a, 'static, TextProtocol>,
}

impl<'a> RowReader<'a> {
    /// Sends the query and waits for the start of its result.
    pub async fn start(conn: &'a mut Conn, query: RowQuery<'a>) -> Result<Self, Failure> {
        let result = query.receive(pin!(conn.query_iter(query.to_sql()))).await?;
        Ok(Self { query, result })
    }

    /// Returns the next row, or `None` once the source has sent the end of the result.
    pub async fn next_row(&mut self) -> Result<Option<Row>, Failure> {
        self.query.receive(pin!(self.result.next())).await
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
