//! Runs many queries in few round trips, as multi-statement requests.
use mysql_async::{Conn, Error, Result, Row, prelude::FromRow};

use super::is_missing_object_code;

/// The limit for one request. The server stops at a statement that names a missing table, and the remaining
/// statements must then be sent again.
const MAX_STATEMENTS_PER_REQUEST: usize = 200;

/// The rows of one statement, or `None` if the statement names a table or a database that does not exist.
pub type StatementRows = Option<Vec<Row>>;

/// A connection that runs batches of queries, and does not treat a missing table as an error.
pub trait BatchQuery: Send {
    /// Runs the statements in order, and returns one result for each statement.
    fn query_batch(
        &mut self,
        statements: &[String],
    ) -> impl Future<Output = Result<Vec<StatementRows>>> + Send;

    /// Runs one query and returns its rows. The result is empty if the table does not exist.
    fn query_rows<T: FromRow>(&mut self, sql: String) -> impl Future<Output = Result<Vec<T>>> + Send {
        async { convert_rows(self.query_batch(&[sql]).await?.pop().flatten().unwrap_or_default()) }
    }

    /// Like [`Self::query_rows`] for several queries, in as few round trips as possible.
    fn query_each<T: FromRow>(
        &mut self,
        queries: &[String],
    ) -> impl Future<Output = Result<Vec<Vec<T>>>> + Send {
        async {
            self.query_batch(queries)
                .await?
                .into_iter()
                .map(|rows| convert_rows(rows.unwrap_or_default()))
                .collect()
        }
    }
}

impl BatchQuery for Conn {
    async fn query_batch(&mut self, statements: &[String]) -> Result<Vec<StatementRows>> {
        let mut results = Vec::with_capacity(statements.len());
        // A request ends at its first error, so the next one starts with the first statement that has no result.
        while let Some(batch) = statements[results.len()..].chunks(MAX_STATEMENTS_PER_REQUEST).next() {
            for reply in dm_dial::query_until_error(self, batch).await? {
                results.push(match reply {
                    Err(error) if is_missing_object_code(error.code) => None,
                    reply => Some(reply?),
                });
            }
        }
        Ok(results)
    }
}

/// Converts each row to `T`. Fails if a row has other columns or types than `T` expects.
pub fn convert_rows<T: FromRow>(rows: Vec<Row>) -> Result<Vec<T>> {
    rows.into_iter().map(|row| T::from_row_opt(row).map_err(|e| Error::Other(Box::new(e)))).collect()
}
