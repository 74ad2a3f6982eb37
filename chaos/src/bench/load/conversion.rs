//! Compares a load that converts latin1 to utf8mb4 with a plain load of the same tables.
use anyhow::{Result, ensure};
use dm_tests::Database;
use mysql_async::prelude::Queryable;

use super::{Bench, Variant, format_conditions, median_run};

/// The least rate of a conversion, as a share of the rate of a plain load.
const GOAL: f64 = 0.8;

impl Bench<'_> {
    /// Measures both kinds of load in turn, and prints the median rates of the `rows` and their ratio.
    pub(super) async fn measure_conversion(&self, connections: u32, rows: u64) -> Result<()> {
        let distance = self.options.setting.distance;
        let mut plain_runs = Vec::new();
        let mut converting_runs = Vec::new();
        for _ in 0..self.options.repeat.max(1) {
            print!("  plain:");
            plain_runs.push(self.measure_raft_dm(connections, distance, None, Variant::Plain).await?);
            print!("  converting:");
            converting_runs
                .push(self.measure_raft_dm(connections, distance, None, Variant::Converting).await?);
        }

        let [plain, converting] = [plain_runs, converting_runs]
            .map(|runs| rows as f64 / median_run(runs, |run| run.time).time.as_secs_f64());
        let ratio = converting / plain;
        println!(
            "medians, {}: plain {plain:.0} rows/s, converting {converting:.0} rows/s, ratio {ratio:.2}, goal {GOAL} {}",
            format_conditions(connections, distance),
            if ratio >= GOAL { "met" } else { "missed" }
        );
        Ok(())
    }

    /// Fails unless the target stores the bytes that the source's own conversion of each latin1 column gives.
    pub(super) async fn compare_converted(&self, target: &Database) -> Result<()> {
        let mut on_source = self.source.conn().await?;
        let mut on_target = target.conn().await?;
        for table in &self.tables {
            let list_columns = format!(
                "SELECT COLUMN_NAME FROM information_schema.COLUMNS \
                 WHERE TABLE_SCHEMA = '{}' AND TABLE_NAME = '{}' AND CHARACTER_SET_NAME = 'latin1'",
                table.schema, table.name
            );
            let columns: Vec<String> = on_source.query(list_columns).await?;

            let name = table.qualified_name();
            let checksum = |bytes_of: fn(&String) -> String| {
                let fields = Vec::from_iter(columns.iter().map(bytes_of)).join(",");
                format!(
                    "SELECT CONCAT_WS(' ', COUNT(*), SUM(CRC32(CONCAT_WS(',', id, {fields})))) FROM {name}"
                )
            };
            let converted = checksum(|column| format!("CAST(CONVERT({column} USING utf8mb4) AS BINARY)"));
            let stored = checksum(|column| format!("CAST({column} AS BINARY)"));

            let expected: Option<String> = on_source.query_first(converted).await?;
            let actual: Option<String> = on_target.query_first(stored).await?;
            ensure!(
                expected == actual,
                "the text of {name} differs after the conversion: {expected:?}, {actual:?}"
            );
        }
        Ok(())
    }
}
