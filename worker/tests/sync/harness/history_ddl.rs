//! DDL between the transactions of random histories.
use anyhow::Result;
use mysql_async::{Conn, Opts, prelude::Queryable};
use rand::{RngExt as _, rngs::StdRng};
use tokio::sync::watch;

/// Alters `e1` and `e2` after every few committed transactions, until the writers end.
pub(super) async fn alter_periodically(
    opts: Opts,
    mut random: StdRng,
    mut committed: watch::Receiver<u64>,
) -> Result<()> {
    let mut conn = Conn::new(opts).await?;
    conn.query_drop("SET lock_wait_timeout = 2").await?;
    let mut columns = [Vec::new(), Vec::new()];
    let mut next = 0;
    let mut due = 0;
    while committed.wait_for(|count| *count >= due).await.is_ok() {
        let which = random.random_range(0..2);
        let (table, columns) = (["e1", "e2"][which], &mut columns[which]);
        next += 1;
        let position = if random.random_bool(0.5) { " FIRST" } else { "" };
        let add = format!("ADD COLUMN c{next} INT NOT NULL DEFAULT {next}{position}");
        let sql = match random.random_range(0..6) {
            0 => format!("TRUNCATE TABLE d.{table}"),
            1..=3 if columns.len() > 2 => format!("ALTER TABLE d.{table} DROP COLUMN {}", columns[0]),
            4 if !columns.is_empty() => format!("ALTER TABLE d.{table} {add}, DROP COLUMN {}", columns[0]),
            _ => format!("ALTER TABLE d.{table} {add}"),
        };
        match conn.query_drop(&sql).await {
            Ok(()) => {
                if sql.contains("DROP COLUMN") {
                    columns.remove(0);
                }
                if sql.contains("ADD COLUMN") {
                    columns.push(format!("c{next}"));
                }
            }
            // The writers hold a metadata lock on the table.
            Err(mysql_async::Error::Server(e)) if matches!(e.code, 1205 | 1213) => {}
            Err(error) => return Err(error.into()),
        }
        // Every third statement is followed by another at once, so that the two can share a commit on the target.
        if next % 3 != 0 {
            due = *committed.borrow() + random.random_range(1..60);
        }
    }
    Ok(conn.disconnect().await?)
}
