//! Puts rows into the tables of any schema.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use dm_tests::Database;
use mysql_async::prelude::Queryable;

/// Every table gets the same numbers, so that the rows satisfy foreign keys. The last row has NULL where it can.
const ROWS: u32 = 3;

/// Fills the empty tables of `database`, except those whose names end in one of `skipped`.
pub(super) async fn fill_empty_tables(server: &Database, database: &str, skipped: &[&str]) -> Result<()> {
    let mut conn = server.conn().await?;
    conn.query_drop(format!("USE {database}; SET NAMES utf8mb4, sql_mode = ''")).await?;
    let columns = "SELECT TABLE_NAME, DATA_TYPE, IS_NULLABLE = 'YES' FROM information_schema.COLUMNS \
                   WHERE TABLE_SCHEMA = DATABASE() ORDER BY ORDINAL_POSITION";
    let mut tables = BTreeMap::<String, Vec<(String, bool)>>::new();
    for (table, data_type, nullable) in conn.query(columns).await? {
        tables.entry(table).or_default().push((data_type, nullable));
    }
    tables.retain(|table, _| !skipped.iter().any(|suffix| table.ends_with(suffix)));
    // A child table accepts its rows only in a pass after its parent's.
    loop {
        let mut inserted = 0;
        for (table, columns) in &tables {
            if conn.query_first::<u8, _>(format!("SELECT 1 FROM `{table}` LIMIT 1")).await?.is_some() {
                continue;
            }
            for row in 1..=ROWS {
                let values: Vec<String> =
                    columns.iter().map(|(data_type, nullable)| literal(data_type, *nullable, row)).collect();
                let insert = format!("INSERT IGNORE INTO `{table}` VALUES ({})", values.join(", "));
                conn.query_drop(&insert).await.context(insert)?;
                inserted += conn.affected_rows();
            }
        }
        if inserted == 0 {
            return Ok(conn.disconnect().await?);
        }
    }
}

fn literal(data_type: &str, nullable: bool, row: u32) -> String {
    match data_type {
        _ if nullable && row == ROWS => "NULL".to_owned(),
        "date" | "datetime" | "timestamp" => format!("'2020-01-0{row} 01:02:03'"),
        // Flags and type codes start at zero.
        "tinyint" => (row % ROWS).to_string(),
        _ if data_type.ends_with("char") || data_type.ends_with("text") => format!("'{row}é'"),
        _ => row.to_string(),
    }
}
