//! Queries as root, each on a new connection.

use anyhow::{Context as _, Result};
use mysql_async::prelude::{FromRow, Queryable as _};
use mysql_async::{Row, Value};

use super::{Database, START_TIMEOUT, STATEMENT_TIMEOUT};
use crate::{wait_until, within};

impl Database {
    /// Returns the rows of a query as sorted lines, such as `'1', 'a', Null`, including duplicates.
    ///
    /// Bytes that are not printable ASCII are escaped, so two lines are equal only if their values are.
    pub async fn rows(&self, query: &str) -> Result<Vec<String>> {
        let mut lines: Vec<String> = self.fetch(query).await?.into_iter().map(format_row).collect();
        lines.sort();
        Ok(lines)
    }

    /// Returns the first row of a query: a single value, or a tuple for several columns. Fails if there is no row.
    pub async fn value<T: FromRow>(&self, query: &str) -> Result<T> {
        let first_row = self.fetch(query).await?.into_iter().next();
        let first_row = first_row.with_context(|| format!("no row on {}: {query}", self.server))?;
        T::from_row_opt(first_row).with_context(|| format!("unexpected type on {}: {query}", self.server))
    }

    /// Waits until a query returns a row. The query may fail until then, for example while its table is missing.
    pub async fn wait_for_row(&self, query: &str) -> Result<()> {
        wait_until(START_TIMEOUT, query, async || Ok(!self.fetch(query).await?.is_empty())).await
    }

    /// Returns the number of failed logins, including those that a client has abandoned, which count towards a lock too.
    pub async fn failed_logins(&self) -> Result<u64> {
        // The server sends a refusal before it counts it, and lists the session until it has done both.
        let logging_in = "SELECT 1 FROM information_schema.PROCESSLIST WHERE COMMAND = 'Connect' AND USER <> 'system user'";
        wait_until(START_TIMEOUT, "the logins in progress to end", async || {
            Ok(self.fetch(logging_in).await?.is_empty())
        })
        .await?;

        let (_, count): (String, u64) = self.value("SHOW GLOBAL STATUS LIKE 'Aborted_connects'").await?;
        Ok(count)
    }

    async fn fetch(&self, query: &str) -> Result<Vec<Row>> {
        let mut conn = self.conn().await?;
        let rows = within(STATEMENT_TIMEOUT, format!("{}: {query}", self.server), conn.query(query)).await?;
        conn.disconnect().await?;
        Ok(rows)
    }
}

fn format_row(row: Row) -> String {
    let format_value = |value: &Value| match value {
        // The driver's `Debug` output would show only the first bytes.
        Value::Bytes(bytes) => format!("'{}'", bytes.escape_ascii()),
        other => format!("{other:?}"),
    };
    let values: Vec<String> = row.unwrap().iter().map(format_value).collect();
    values.join(", ")
}
