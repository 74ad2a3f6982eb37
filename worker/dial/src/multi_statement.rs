//! Runs several statements in one request, and therefore in one round trip.

use futures::future::BoxFuture;
use mysql_async::{Conn, Error, Row, ServerError, prelude::Queryable as _};

/// The result of one statement: its rows, if any, or the server's error.
pub type RowsOrError = Result<Vec<Row>, ServerError>;

/// Sends `statements` as one multi-statement request and returns their results, up to and including the first
/// error. The server executes no statement after an error.
///
/// # Errors
/// Returns the driver's error. A missing result is an error too, and is never treated as an empty result.
pub fn query_until_error<'a>(
    conn: &'a mut Conn,
    statements: &'a [String],
) -> BoxFuture<'a, Result<Vec<RowsOrError>, Error>> {
    Box::pin(async move {
        let mut replies = Vec::with_capacity(statements.len());
        if statements.is_empty() {
            return Ok(replies);
        }

        let reading = async {
            let mut result = conn.query_iter(statements.join(";")).await?;
            for _ in statements {
                let answered = result.columns().is_some();
                let mut rows = Vec::new();
                // An error takes the place of its statement's result, and only `next` reports it.
                while let Some(row) = result.next().await? {
                    rows.push(row);
                }
                if !answered {
                    return Err(Error::Other(
                        "the server returned fewer results than the request had statements".into(),
                    ));
                }
                replies.push(Ok(rows));
            }
            result.drop_result().await
        };

        match reading.await {
            Ok(()) => {}
            Err(Error::Server(refusal)) if replies.len() < statements.len() => replies.push(Err(refusal)),
            Err(error) => return Err(error),
        }
        Ok(replies)
    })
}
