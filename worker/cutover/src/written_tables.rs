//! Finds the tables whose triggers are changed in the pause.
//!
//! Waiting for a table's metadata lock can roll back only a transaction that writes to the table, so the risk grows with
//! the table's rate of writes. Each table that is spared this risk adds three DDL statements to the pause.
use std::{collections::BTreeSet, time::Duration};

use dm_schema::{TableName, quote_string};
use dm_worker_db::failure::Failure;
use tokio::time::sleep;

use crate::gate::Gate;

/// Limits what the written tables add to the pause.
pub(crate) const MAX_WRITTEN_TABLES: usize = 16;
const ACTION: &str = "find the tables in use";
/// A table counts as written if a transaction has changed it within this time.
const WRITTEN_WITHIN_SECONDS: u32 = 60;
/// A table is hot if it is written within this time after the start of each of several seconds. That is nearly certain
/// at 15 writes per second, and happens to one table in 60 at one write per second.
const SAMPLE_TIME: Duration = Duration::from_millis(300);
const SAMPLES: usize = 3;

/// Returns those of `tables` that were written recently, the most recent first.
pub(crate) async fn read_written_tables(
    gate: &Gate,
    tables: &[TableName],
) -> Result<Vec<TableName>, Failure> {
    gate.pool[0].execute(ACTION, &gate.current_statistics_sql()).await?;
    read_written_within(gate, tables, WRITTEN_WITHIN_SECONDS).await
}

/// Works like [`read_written_tables`], but returns only the hot tables if the pause cannot take all written ones. Among
/// hundreds of written tables, the most recent are a random choice, which would lengthen the pause and spare little.
pub(crate) async fn read_tables_at_risk(
    gate: &Gate,
    tables: &[TableName],
) -> Result<Vec<TableName>, Failure> {
    let mut written = read_written_tables(gate, tables).await?;
    if written.len() <= MAX_WRITTEN_TABLES {
        return Ok(written);
    }

    // UPDATE_TIME has whole seconds, so only a query early in a second shows the writes of a shorter time.
    for _ in 0..SAMPLES {
        let elapsed: Vec<u64> = gate.pool[0].rows(ACTION, "SELECT MICROSECOND(NOW(6))").await?;
        let elapsed = Duration::from_micros(elapsed.first().copied().unwrap_or(0));
        sleep((Duration::from_secs(1) + SAMPLE_TIME).saturating_sub(elapsed)).await;
        written = read_written_within(gate, &written, 0).await?;
    }
    Ok(written)
}

/// Returns those of `tables` that were written in the current second or in the `seconds` before it.
async fn read_written_within(
    gate: &Gate,
    tables: &[TableName],
    seconds: u32,
) -> Result<Vec<TableName>, Failure> {
    let tables = BTreeSet::from_iter(tables);
    let mut written = Vec::new();
    for schema in BTreeSet::from_iter(tables.iter().map(|table| &table.schema)) {
        let sql = format!(
            "SELECT TIMESTAMPDIFF(SECOND, UPDATE_TIME, NOW()), TABLE_NAME FROM information_schema.TABLES \
             WHERE TABLE_SCHEMA = {} AND UPDATE_TIME >= NOW() - INTERVAL {seconds} SECOND",
            quote_string(schema)
        );
        let rows: Vec<(i64, String)> = gate.pool[0].rows(ACTION, sql).await?;
        written.extend(rows.into_iter().map(|(age, table)| (age, TableName::new(schema, table))));
    }

    written.retain(|(_, table)| tables.contains(table));
    written.sort();
    Ok(written.into_iter().map(|(_, table)| table).collect())
}
