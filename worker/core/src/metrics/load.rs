//! Metrics of the full load.
use dm_process::metrics::Metrics;
use dm_proto::{status::load_percent, worker::LoadProgress};
use prometheus::{GaugeVec, Opts};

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
            rows_done: gauge("dumpling_dump_finished_rows", "Rows copied so far", &[])?,
            rows_total: gauge(
                "dumpling_dump_estimate_total_rows",
                "Estimated total number of rows to copy",
                &[],
            )?,
            bytes_done: gauge("dumpling_dump_finished_size", "Bytes copied so far", &[])?,
            chunks: gauge(
                "lightning_chunks",
                "Load progress in thousandths: completed (`state=\"finished\"`) and total \
                 (`state=\"estimated\"`)",
                &["state"],
            )?,
            progress: gauge(
                "dm_loader_progress",
                "Fraction of rows copied, from 0 to 1; like the other `dm_loader_*` gauges, absent after \
                 the load",
                &[],
            )?,
            remaining: gauge(
                "dm_loader_remaining_time",
                "Estimated seconds until the load finishes; absent while no rows are being copied",
                &[],
            )?,
            tables_left: gauge("dm_loader_tables_left", "Tables that are not completely copied yet", &[])?,
            table_progress: gauge(
                "dm_loader_table_progress",
                "Fraction of a table's rows copied, from 0 to 1; only for tables in progress",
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

    /// Sets the load gauges of a task and source. The `dm_loader_*` gauges are set only while the load is
    /// `in_progress`.
    pub(super) fn set(&self, labels: [&str; 2], load: &LoadProgress, in_progress: bool) {
        let [task, source] = labels;
        self.rows_done.with_label_values(&labels).set(load.rows_done as f64);
        self.rows_total.with_label_values(&labels).set(load.rows_total as f64);
        self.bytes_done.with_label_values(&labels).set(load.bytes_done as f64);
        self.chunks.with_label_values(&[task, source, "finished"]).set((load_percent(load) * 10.0).floor());
        self.chunks.with_label_values(&[task, source, "estimated"]).set(1000.0);
        if !in_progress {
            return;
        }

        self.progress.with_label_values(&labels).set(load_percent(load) / 100.0);
        if load.rows_per_second > 0.0 {
            self.remaining.with_label_values(&labels).set(load.eta_seconds as f64);
        }

        let left = || load.tables.iter().filter(|table| !table.finished);
        self.tables_left.with_label_values(&labels).set(left().count() as f64);
        for table in left().filter(|table| table.rows_done > 0) {
            // The total is an estimate and may be too low, so the fraction is capped at 1.
            let part = table.rows_done as f64 / table.rows_total.max(table.rows_done) as f64;
            self.table_progress.with_label_values(&[task, source, &table.schema, &table.table]).set(part);
        }
    }
}
