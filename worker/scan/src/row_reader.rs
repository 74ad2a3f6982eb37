//! Streams the rows of a table, or of one key range, from the source.
use std::{collections::VecDeque, pin::pin};

use dm_dial::Query as _;
use dm_schema::TableName;
use dm_worker_db::failure::{Failure, RetryPolicy};
use mysql_async::{Conn, QueryResult, Row, TextProtocol, Value};

use super::{
    KeyBound,
    key_range::SplitKey,
    row_query::RowQuery,
    truncated_scans::{MAX_SCAN_ATTEMPTS, TruncationRisk},
};

/// The memory for the rows that are held back until the source has confirmed that it has omitted none before them.
const MAX_UNCONFIRMED_BYTES: usize = 16 << 20;
/// The memory that a value needs in addition to its bytes.
const VALUE_OVERHEAD_BYTES: usize = 32;
/// The first row limit of a statement whose rows are all held back.
const MAX_UNCONFIRMED_ROWS: u64 = 50_000;

/// The rows of one statement that has not been sent.
struct Statement {
    condition: Option<String>,
    /// The key of the last row that earlier statements have returned for this condition.
    after: Option<KeyBound>,
}

/// A result that was too large to hold back, and must be confirmed after its last row.
struct UnconfirmedResult {
    key_conditions: Vec<String>,
    rows: u64,
}

/// A running [`RowQuery`]. The timeout applies to each row, so the query as a whole may take any time.
pub struct RowReader<'a> {
    query: RowQuery<'a>,
    conn: &'a mut Conn,
    statements: VecDeque<Statement>,
    /// The first rows of the current statement, which were read to confirm its result.
    held_rows: VecDeque<Row>,
    /// The row limit of a statement whose rows are all held back.
    max_held_rows: u64,
    unconfirmed: Option<UnconfirmedResult>,
    /// Whether the source has yet to send the end of the current result.
    is_streaming: bool,
}

impl<'a> RowReader<'a> {
    /// Sends the query and waits for the start of its result.
    pub async fn start(conn: &'a mut Conn, query: RowQuery<'a>) -> Result<Self, Failure> {
        let conditions = query.statement_conditions().into_iter();
        let mut reader = Self {
            statements: conditions.map(|condition| Statement { condition, after: None }).collect(),
            query,
            conn,
            held_rows: VecDeque::new(),
            max_held_rows: MAX_UNCONFIRMED_ROWS,
            unconfirmed: None,
            is_streaming: false,
        };
        Box::pin(reader.start_next_statement()).await?;
        Ok(reader)
    }

    /// Returns the next row, or `None` once the source has sent the end of the result.
    pub async fn next_row(&mut self) -> Result<Option<Row>, Failure> {
        loop {
            let row = match self.held_rows.pop_front() {
                None if self.is_streaming => self.receive_row().await?,
                row => row,
            };
            if row.is_some() {
                self.query.limit = self.query.limit.map(|rows| rows.saturating_sub(1));
                if let Some(result) = &mut self.unconfirmed {
                    result.rows += 1;
                }
                return Ok(row);
            }

            if self.query.limit == Some(0) {
                return Ok(None);
            }
            if let Some(result) = self.unconfirmed.take()
                && Box::pin(self.has_further_row(&result.key_conditions, result.rows)).await?
            {
                return Err(self.truncated_error());
            }
            if self.statements.is_empty() {
                return Ok(None);
            }
            Box::pin(self.start_next_statement()).await?;
        }
    }

    /// Sends the next statement, and repeats it while the source truncates its result.
    async fn start_next_statement(&mut self) -> Result<(), Failure> {
        let Some(Statement { condition, after }) = self.statements.pop_front() else { return Ok(()) };
        let ordered_key = self.query.key.filter(|key| key.is_ordered);
        let mut key_conditions = Vec::from_iter(condition.clone());
        if let (Some(key), Some(after)) = (ordered_key, &after) {
            key_conditions.push(key.after_sql(after));
        }

        for _ in 0..MAX_SCAN_ATTEMPTS {
            let is_intact = match (self.query.truncation_risk, ordered_key) {
                (TruncationRisk::None, _) => return self.send(&key_conditions, self.query.limit).await,
                (TruncationRisk::AllResults, Some(key)) => {
                    self.read_page(key, condition.as_deref(), &key_conditions).await?
                }
                _ => self.read_start(&key_conditions).await?,
            };
            if is_intact {
                return Ok(());
            }
        }
        Err(self.truncated_error())
    }

    /// Sends a statement, and holds its rows back while the result may be truncated. Returns false if it is.
    async fn read_start(&mut self, key_conditions: &[String]) -> Result<bool, Failure> {
        let risk = self.query.truncation_risk;
        self.send(key_conditions, self.query.limit).await?;

        let mut bytes = 0;
        while risk.affects(self.held_rows.len() as u64) {
            if bytes >= MAX_UNCONFIRMED_BYTES && risk == TruncationRisk::AllResults {
                // The result is too large to hold back, so pass its rows on and confirm it after the last row. The
                // caller keeps no progress within an unordered result, so a failure at its end loses no row.
                self.unconfirmed =
                    Some(UnconfirmedResult { key_conditions: key_conditions.to_vec(), rows: 0 });
                break;
            }

            let Some(row) = self.receive_row().await? else {
                let rows = self.held_rows.len() as u64;
                return Ok(
                    self.query.limit == Some(rows) || !self.has_further_row(key_conditions, rows).await?
                );
            };
            bytes += row_bytes(&row);
            self.held_rows.push_back(row);
        }
        Ok(true)
    }

    /// Holds back the next rows in key order, and queues a statement for the others. Returns false if the source has omitted
    /// a row. The caller records the last key as its progress, so it must not receive a row that follows an omitted one.
    async fn read_page(
        &mut self,
        key: &SplitKey,
        condition: Option<&str>,
        key_conditions: &[String],
    ) -> Result<bool, Failure> {
        let limit = self.query.limit.unwrap_or(u64::MAX).min(self.max_held_rows);
        self.send(key_conditions, Some(limit)).await?;

        let mut bytes = 0;
        while let Some(row) = self.receive_row().await? {
            if bytes < MAX_UNCONFIRMED_BYTES {
                bytes += row_bytes(&row);
                self.held_rows.push_back(row);
            }
        }

        let rows = self.held_rows.len() as u64;
        if bytes >= MAX_UNCONFIRMED_BYTES {
            // Lower the limit to the rows that have fitted, so that the next statements do not send rows that are
            // discarded.
            self.max_held_rows = rows;
        }

        let is_last_page = rows < limit && bytes < MAX_UNCONFIRMED_BYTES;
        let last_key = match self.held_rows.back() {
            Some(row) if !is_last_page => {
                key.bound_of_row(row, self.query.key_positions, self.query.table)?
            }
            _ => return Ok(!self.has_further_row(key_conditions, rows).await?),
        };

        let up_to_last_key = [key_conditions, &[key.up_to_sql(&last_key)]].concat();
        if self.has_further_row(&up_to_last_key, rows).await? {
            return Ok(false);
        }

        self.statements
            .push_front(Statement { condition: condition.map(str::to_owned), after: Some(last_key) });
        Ok(true)
    }

    async fn send(&mut self, key_conditions: &[String], limit: Option<u64>) -> Result<(), Failure> {
        let sql = self.query.select_sql(key_conditions, limit);
        self.query.receive(pin!(self.conn.query_iter(sql))).await?;
        self.is_streaming = true;
        self.held_rows.clear();
        Ok(())
    }

    async fn receive_row(&mut self) -> Result<Option<Row>, Failure> {
        // The driver keeps the state of a result in the connection, so a new handle continues the current result.
        let mut result = QueryResult::<TextProtocol>::new(&mut *self.conn);
        let row = self.query.receive(pin!(result.next())).await?;
        self.is_streaming = row.is_some();
        Ok(row)
    }

    async fn has_further_row(&mut self, key_conditions: &[String], received: u64) -> Result<bool, Failure> {
        let sql = self.query.further_row_sql(key_conditions, received);
        let found: Option<Row> = self.query.receive(pin!(self.conn.query_first(sql))).await?;
        Ok(found.is_some())
    }

    fn truncated_error(&self) -> Failure {
        let message =
            format!("the source has truncated a scan of table {} (MySQL Bug #33384537)", self.query.table);
        Failure::new(self.query.timeout_code, message)
            .workaround(
                "The task reads the rows again. If this happens often, upgrade the source to MySQL 5.7.37 or 8.0.28, or \
                 copy from a replica that the application does not read.",
            )
            .retry_policy(RetryPolicy::Retry)
    }
}

impl SplitKey {
    /// Returns the key of a selected row of `table`, which has the key's columns at `positions`.
    pub fn bound_of_row(
        &self,
        row: &Row,
        positions: &[usize],
        table: &TableName,
    ) -> Result<KeyBound, Failure> {
        let values = text_values(row, table)?;
        let values: Vec<&[u8]> = positions.iter().filter_map(|position| values[*position]).collect();
        self.bound(&values)
            .ok_or_else(|| Failure::internal(format!("a row of {table} has an incomplete key")))
    }
}

/// Estimates the memory that a row occupies.
pub fn row_bytes(row: &Row) -> usize {
    let bytes = |i| match row.as_ref(i) {
        Some(Value::Bytes(bytes)) => bytes.len(),
        _ => 0,
    };
    (0..row.len()).map(|i| bytes(i) + VALUE_OVERHEAD_BYTES).sum()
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
