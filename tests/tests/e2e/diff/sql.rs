//! Statements that the tests run as root in the database `shop`.

use anyhow::{Context as _, Result};
use dm_tests::Database;
use mysql_async::Row;
use mysql_async::prelude::Queryable as _;

/// Runs the statements of `script` in one session. Every semicolon ends a statement.
pub(super) async fn execute(server: &Database, script: &str) -> Result<()> {
    let mut statements = vec!["SET NAMES utf8mb4", "USE shop"];
    statements.extend(script.split(';').map(str::trim).filter(|sql| !sql.is_empty()));
    server.run(&statements).await
}

/// Returns the rows of a query as sorted lines of SQL literals.
pub(super) async fn sorted_rows(server: &Database, sql: &str) -> Result<Vec<String>> {
    let mut conn = server.conn().await?;
    conn.query_drop("USE shop").await?;
    let rows: Vec<Row> = conn.query(sql).await.with_context(|| sql.to_owned())?;
    conn.disconnect().await?;
    let line = |row: Row| row.unwrap().iter().map(|value| value.as_sql(true)).collect::<Vec<_>>().join(" ");
    let mut lines: Vec<String> = rows.into_iter().map(line).collect();
    lines.sort();
    Ok(lines)
}

/// Counts the rows of `from`, which is a table with an optional WHERE clause.
pub(super) async fn count(server: &Database, from: &str) -> Result<usize> {
    Ok(sorted_rows(server, &format!("SELECT 1 FROM {from}")).await?.len())
}

/// Returns a statement that inserts `values`, which are expressions of `n`, for each `n` from 1 to `rows`.
pub(super) fn fill(table: &str, rows: u64, values: &str) -> String {
    let side = rows.isqrt() + 1;
    let range = (0..side).map(|i| format!("SELECT {i} i")).collect::<Vec<_>>().join(" UNION ALL ");
    format!(
        "INSERT INTO {table} SELECT {values} FROM (SELECT x.i * {side} + y.i + 1 n FROM ({range}) x, ({range}) y) numbers \
         WHERE n <= {rows} ORDER BY n;"
    )
}

/// Returns a script that creates a table with a primary key, in which `id` and `v` both count from 1 to `rows`.
pub(super) fn keyed(table: &str, rows: u64) -> String {
    format!("CREATE TABLE {table} (id INT PRIMARY KEY, v INT); {}", fill(table, rows, "n, n"))
}

/// Returns a script like that of [`keyed`] for a table without any index.
pub(super) fn keyless(table: &str, rows: u64) -> String {
    format!("CREATE TABLE {table} (id INT, v INT); {}", fill(table, rows, "n, n"))
}

pub(super) async fn start_general_log(server: &Database) -> Result<()> {
    server.run(&["SET GLOBAL log_output = 'TABLE', GLOBAL general_log = 1"]).await
}

/// Returns the requests of raft-dm's accounts in the general log that match the regular expression.
pub(super) async fn logged_requests(server: &Database, pattern: &str) -> Result<Vec<String>> {
    let pattern = regex::Regex::new(&format!("(?is){pattern}"))?;
    let sql = "SELECT argument FROM mysql.general_log WHERE user_host LIKE 'dm%'";
    let requests: Vec<Vec<u8>> = server.conn().await?.query(sql).await?;
    let requests = requests.iter().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    Ok(requests.filter(|request| pattern.is_match(request)).collect())
}
