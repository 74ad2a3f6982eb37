//! Many questions in few round trips. For targets, which take several statements in a packet.
use std::collections::{BTreeSet, HashSet};

use dm_schema::{TableName, quote_string};
use mysql_async::{Conn, Error, Result, Row, prelude::FromRow};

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

    /// The answer to the same question of each table. A missing table would cost a round trip, so the server's list is read first.
    fn of_tables(
        &mut self,
        tables: &[&TableName],
        question: fn(&TableName) -> String,
    ) -> impl Future<Output = Result<Vec<Found>>> + Send {
        async move {
            if tables.is_empty() {
                return Ok(Vec::new());
            }
            let schemas: BTreeSet<String> =
                tables.iter().map(|t| quote_string(&t.schema.to_ascii_lowercase())).collect();
            let schemas = schemas.into_iter().collect::<Vec<_>>().join(", ");
            let list = format!(
                "SELECT LOWER(TABLE_SCHEMA), LOWER(TABLE_NAME) FROM information_schema.TABLES WHERE LOWER(TABLE_SCHEMA) IN ({schemas})"
            );
            let listed: HashSet<(String, String)> = self.rows(list).await?.into_iter().collect();
            // Whether letter case counts, and which letters beyond ASCII are the same, only the server knows.
            let may_be_there = |t: &TableName| {
                !(t.schema.is_ascii() && t.table.is_ascii())
                    || listed.contains(&(t.schema.to_ascii_lowercase(), t.table.to_ascii_lowercase()))
            };
            let questions: Vec<String> =
                tables.iter().filter(|t| may_be_there(t)).map(|t| question(t)).collect();
            let mut answers = self.each(&questions).await?.into_iter();
            Ok(tables.iter().map(|t| if may_be_there(t) { answers.next().flatten() } else { None }).collect())
        }
    }
}

impl Ask for Conn {
    async fn each(&mut self, statements: &[String]) -> Result<Vec<Found>> {
        let mut all = Vec::with_capacity(statements.len());
        while let Some(next) = statements[all.len()..].chunks(AT_ONCE).next() {
            for reply in dm_dial::until_refused(self, next).await? {
                all.push(match reply {
                    Err(refusal) if matches!(refusal.code, 1049 | 1146) => None,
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
