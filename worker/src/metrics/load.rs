//! How far the copy of the tables is.
use dm_process::metrics::Metrics;
use dm_proto::{status::percent, worker::LoadProgress};
use prometheus::{GaugeVec, Opts};

/// The families.
pub(super) struct LoadMetrics {
    rows_done: GaugeVec,
    rows_total: GaugeVec,
    bytes_done: GaugeVec,
    chunks: GaugeVec,
    progress: GaugeVec,
    remaining: GaugeVec,
    tables_left: GaugeVec,
    table_progress: GaugeVec,
}

impl LoadMetrics {
    pub(super) fn new(metrics: &mut Metrics) -> prometheus::Result<Self> {
        let mut gauge = |name: &str, help: &str, more: &[&str]| {
            metrics.add(GaugeVec::new(Opts::new(name, help), &[&["task", "source_id"], more].concat())?)
        };
        Ok(Self {
            rows_done: gauge("dumpling_dump_finished_rows", "Rows that are copied so far", &[])?,
            rows_total: gauge(
                "dumpling_dump_estimate_total_rows",
                "Rows that are to be copied, an estimate",
                &[],
            )?,
            bytes_done: gauge("dumpling_dump_finished_size", "Bytes that are copied so far", &[])?,
            chunks: gauge(
                "lightning_chunks",
                "Thousandths of the copy: those that are done (`state=\"finished\"`), and all of them (`state=\"estimated\"`)",
                &["state"],
            )?,
            progress: gauge(
                "dm_loader_progress",
                "Part of the rows that is copied, from 0 to 1; there until the copy has ended, as the other gauges `dm_loader_*`",
                &[],
            )?,
            remaining: gauge(
                "dm_loader_remaining_time",
                "Seconds until the copy is expected to end; not there while no rows come",
                &[],
            )?,
            tables_left: gauge("dm_loader_tables_left", "Tables that are not copied whole yet", &[])?,
            table_progress: gauge(
                "dm_loader_table_progress",
                "Part of a table's rows that is copied, from 0 to 1; only of tables that are begun and not finished",
                &["source_schema", "source_table"],
            )?,
        })
    }

    pub(super) fn reset(&self) {
        let Self {
            rows_done,
            rows_total,
            bytes_done,
            chunks,
            progress,
            remaining,
            tables_left,
            table_progress,
        } = self;
        for family in
            [rows_done, rows_total, bytes_done, chunks, progress, remaining, tables_left, table_progress]
        {
            family.reset();
        }
    }

    /// `under_way`: the copy has not ended.
    pub(super) fn set(&self, labels: [&str; 2], load: &LoadProgress, under_way: bool) {
        let [task, source] = labels;
        self.rows_done.with_label_values(&labels).set(load.rows_done as f64);
        self.rows_total.with_label_values(&labels).set(load.rows_total as f64);
        self.bytes_done.with_label_values(&labels).set(load.bytes_done as f64);
        self.chunks.with_label_values(&[task, source, "finished"]).set((percent(load) * 10.0).floor());
        self.chunks.with_label_values(&[task, source, "estimated"]).set(1000.0);
        if !under_way {
            return;
        }
        self.progress.with_label_values(&labels).set(percent(load) / 100.0);
        if load.rows_per_second > 0.0 {
            self.remaining.with_label_values(&labels).set(load.eta_seconds as f64);
        }
        let left = || load.tables.iter().filter(|table| !table.finished);
        self.tables_left.with_label_values(&labels).set(left().count() as f64);
        for table in left().filter(|table| table.rows_done > 0) {
            // The total is an estimate, and may be too low.
            let part = table.rows_done as f64 / table.rows_total.max(table.rows_done) as f64;
            self.table_progress.with_label_values(&[task, source, &table.schema, &table.table]).set(part);
        }
    }
}
