//! Queries that return an error where the driver's own methods panic.

use futures::future::BoxFuture;
use mysql_async::prelude::{AsQuery, FromRow, Queryable};
use mysql_async::{Conn, Error, Params, QueryResult, Result, Row, TextProtocol};

/// Replaces [`Queryable`], with the same method names.
///
/// The driver panics if a value does not convert to the requested type: an unexpected NULL, a number out of range, or
/// text that is not UTF-8. These methods return an error instead. For a single column of a [`Row`], use `get_opt`;
/// `get` and `take` panic too.
pub trait Query: Send {
    /// Runs a query and streams its rows.
    fn query_iter<'a, Q: AsQuery + 'a>(
        &'a mut self,
        sql: Q,
    ) -> impl Future<Output = Result<QueryResult<'a, 'static, TextProtocol>>> + Send;

    /// Runs a statement and discards its result.
    fn query_drop<'a, Q: AsQuery + 'a>(&'a mut self, sql: Q) -> impl Future<Output = Result<()>> + Send;

    /// Returns all rows of a query.
    fn query<'a, T: FromRow, Q: AsQuery + 'a>(
        &'a mut self,
        sql: Q,
    ) -> impl Future<Output = Result<Vec<T>>> + Send;

    /// Returns the first row of a query.
    fn query_first<'a, T: FromRow, Q: AsQuery + 'a>(
        &'a mut self,
        sql: Q,
    ) -> impl Future<Output = Result<Option<T>>> + Send;

    /// Returns the first row of a prepared statement.
    fn exec_first<'a, T: FromRow, P: Into<Params> + Send + 'a>(
        &'a mut self,
        sql: &'a str,
        params: P,
    ) -> impl Future<Output = Result<Option<T>>> + Send;

    /// Checks that the server still answers.
    fn ping(&mut self) -> impl Future<Output = Result<()>> + Send;
}

impl Query for Conn {
    fn query_iter<'a, Q: AsQuery + 'a>(
        &'a mut self,
        sql: Q,
    ) -> impl Future<Output = Result<QueryResult<'a, 'static, TextProtocol>>> + Send {
        Queryable::query_iter(self, sql)
    }

    async fn query_drop<'a, Q: AsQuery + 'a>(&'a mut self, sql: Q) -> Result<()> {
        discard_rows(self, &sql.as_query()).await
    }

    async fn query<'a, T: FromRow, Q: AsQuery + 'a>(&'a mut self, sql: Q) -> Result<Vec<T>> {
        let rows = all_rows(self, &sql.as_query()).await?;
        rows.into_iter().map(convert_row).collect()
    }

    async fn query_first<'a, T: FromRow, Q: AsQuery + 'a>(&'a mut self, sql: Q) -> Result<Option<T>> {
        let row = first_row(self, &sql.as_query()).await?;
        row.map(convert_row).transpose()
    }

    async fn exec_first<'a, T: FromRow, P: Into<Params> + Send + 'a>(
        &'a mut self,
        sql: &'a str,
        params: P,
    ) -> Result<Option<T>> {
        let row: Option<Row> = Queryable::exec_first(self, sql, params).await?;
        row.map(convert_row).transpose()
    }

    fn ping(&mut self) -> impl Future<Output = Result<()>> + Send {
        Queryable::ping(self)
    }
}

// The next three functions are not generic, so the driver's code is compiled once instead of for each type of
// statement in each calling crate.

fn discard_rows<'a>(conn: &'a mut Conn, sql: &'a [u8]) -> BoxFuture<'a, Result<()>> {
    Queryable::query_drop(conn, sql)
}

fn all_rows<'a>(conn: &'a mut Conn, sql: &'a [u8]) -> BoxFuture<'a, Result<Vec<Row>>> {
    Queryable::query(conn, sql)
}

fn first_row<'a>(conn: &'a mut Conn, sql: &'a [u8]) -> BoxFuture<'a, Result<Option<Row>>> {
    Queryable::query_first(conn, sql)
}

/// Converts a result row to `T`. The error names the columns and not their values, which may be user data.
fn convert_row<T: FromRow>(row: Row) -> Result<T> {
    let columns = row.columns();
    T::from_row_opt(row).map_err(|_| {
        let names: Vec<_> = columns.iter().map(|column| column.name_str()).collect();
        let message = format!(
            "the server returned an unexpected NULL, an out-of-range number or non-UTF-8 text in one of \
             the columns ({})",
            names.join(", ")
        );
        Error::Other(message.into())
    })
}
