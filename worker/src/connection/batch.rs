//! Many questions in few round trips. For targets, which take several statements in a packet.
use dm_schema::TableName;
use mysql_async::{Conn, Error, Result, Row, prelude::FromRow};

use super::is_missing_object_code;

/// Questions of one packet. Each that names a missing table makes the rest go again.
const AT_ONCE: usize = 200;

/// The rows of one statement; `None`: it names a table or a database that is not there.
pub type Found = Option<Vec<Row>>;

/// What answers questions.
pub trait Ask: Send {
    /// An answer to each statement.
    fn each(&mut self, statements: &[String]) -> impl Future<Output = Result<Vec<Found>>> + Send;

    /// The rows of one statement; none where its table is not there.
    fn rows<T: FromRow>(&mut self, sql: String) -> impl Future<Output = Result<Vec<T>>> + Send {
        async { typed(self.each(&[sql]).await?.pop().flatten().unwrap_or_default()) }
    }

    // SHIM
    fn of_tables(
        &mut self,
        tables: &[&TableName],
        question: fn(&TableName) -> String,
    ) -> impl Future<Output = Result<Vec<Found>>> + Send
    where
        Self: Sized,
    {
        crate::catalog::query_each_table(self, tables, question)
    }
}

impl Ask for Conn {
    async fn each(&mut self, statements: &[String]) -> Result<Vec<Found>> {
        let mut all = Vec::with_capacity(statements.len());
        while let Some(next) = statements[all.len()..].chunks(AT_ONCE).next() {
            for reply in dm_dial::until_refused(self, next).await? {
                all.push(match reply {
                    Err(refusal) if is_missing_object_code(refusal.code) => None,
                    reply => Some(reply?),
                });
            }
        }
        Ok(all)
    }
}

/// Rows as values.
pub fn typed<T: FromRow>(rows: Vec<Row>) -> Result<Vec<T>> {
    rows.into_iter().map(|row| T::from_row_opt(row).map_err(|e| Error::Other(Box::new(e)))).collect()
}
