//! Several statements in one packet, and so in one round trip.

use mysql_async::{Conn, Error, Row, ServerError, prelude::Queryable as _};

/// What the server says to one statement: its rows, if it has any, or why not.
pub type Reply = Result<Vec<Row>, ServerError>;

/// A reply to each statement, up to the first that is refused: the server executes none behind that.
///
/// # Errors
/// The driver's. An answer that is missing is one of them, and never passes for one without rows.
pub async fn until_refused(conn: &mut Conn, statements: &[String]) -> Result<Vec<Reply>, Error> {
    let mut replies = Vec::with_capacity(statements.len());
    if statements.is_empty() {
        return Ok(replies);
    }
    let reading = async {
        let mut result = conn.query_iter(statements.join(";")).await?;
        for _ in statements {
            let answered = result.columns().is_some();
            let mut rows = Vec::new();
            // A refusal stands in the place of its statement's answer, and only `next` tells it.
            while let Some(row) = result.next().await? {
                rows.push(row);
            }
            if !answered {
                return Err(Error::Other("fewer answers than statements".into()));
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
}
