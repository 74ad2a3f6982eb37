//! Metrics of the sync unit.
use std::{collections::HashMap, sync::Arc};

use dm_process::metrics::Metrics;
use dm_schema::{TableName, ddl::StoredObject};
use parking_lot::Mutex;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    exponential_buckets, linear_buckets,
};

use super::{
    RowMetrics,
    rows::{AppliedChanges, TableSeries},
};
use crate::status::SyncStats;

/// The sync metric families. [`SyncMetrics::for_subtask`] returns the series of one subtask.
pub struct SyncMetrics {
    worker: String,
    lag: HistogramVec,
    finished_transactions: IntCounterVec,
    binlog_file: IntGaugeVec,
    binlog_pos: IntGaugeVec,
    event_size: HistogramVec,
    event_rows: HistogramVec,
    batch: HistogramVec,
    read_duration: HistogramVec,
    transaction_duration: HistogramVec,
    ddl_duration: HistogramVec,
    finished_jobs: IntCounterVec,
    added_jobs: IntCounterVec,
    flush_interval: HistogramVec,
    rows_missed: IntGaugeVec,
    spool_bytes: IntGaugeVec,
    rows_filtered: IntGaugeVec,
    skipped_object_ddl: IntCounterVec,
    /// The series of `added_jobs` and `finished_jobs`, by task and source.
    table_series: Mutex<HashMap<[String; 2], Arc<TableSeries>>>,
}

/// The sync metric series of one subtask.
pub struct SubtaskSyncMetrics {
    pub lag: Histogram,
    pub rows: RowMetrics,
    pub finished_transactions: IntCounter,
    pub source_file: IntGauge,
    pub source_pos: IntGauge,
    pub applied_file: IntGauge,
    pub applied_pos: IntGauge,
    pub event_size: Histogram,
    pub event_rows: Histogram,
    pub batch_rows: Histogram,
    pub read_duration: Histogram,
    pub transaction_duration: Histogram,
    pub ddl_duration: Histogram,
    pub flush_interval: Histogram,
    pub rows_missed: IntGauge,
    pub spool_bytes: IntGauge,
    pub rows_filtered: IntGauge,
    /// In the order of [`StoredObject::ALL`].
    pub skipped_object_ddl: [IntCounter; StoredObject::ALL.len()],
}

impl SubtaskSyncMetrics {
    /// Sets the gauges of the source's binlog position and the applied position.
    pub fn set_positions(&self, sync: &SyncStats) {
        let (source, applied) = sync.positions();
        let number = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        self.source_file.set(source.file_number().cast_signed());
        self.source_pos.set(number(source.pos));
        self.applied_file.set(applied.file_number().cast_signed());
        self.applied_pos.set(number(applied.pos));
    }
}

impl SyncMetrics {
    pub(super) fn new(worker: &str, metrics: &mut Metrics) -> prometheus::Result<Self> {
        let durations = exponential_buckets(0.000_005, 2.0, 25)?;
        let batches = linear_buckets(1.0, 50.0, 20)?;
        let int_gauge =
            |name: &str, help: &str, labels: &[&str]| IntGaugeVec::new(Opts::new(name, help), labels);
        let counter =
            |name: &str, help: &str, labels: &[&str]| IntCounterVec::new(Opts::new(name, help), labels);
        let histogram = |name: &str, help: &str, labels: &[&str], buckets: Vec<f64>| {
            HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets), labels)
        };
        const JOB: &[&str] =
            &["type", "task", "queueNo", "source_id", "worker", "target_schema", "target_table"];
        Ok(Self {
            worker: worker.to_owned(),
            table_series: Mutex::default(),
            lag: metrics.add(histogram(
                "dm_syncer_replication_lag",
                "Seconds between a commit on the source and on the target",
                &["task", "source_id", "worker"],
                vec![0.5, 1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0],
            )?)?,
            finished_transactions: metrics.add(counter(
                "dm_syncer_finished_transaction_total",
                "Transactions applied to the target",
                &["task", "worker", "source_id"],
            )?)?,
            binlog_file: metrics.add(int_gauge(
                "dm_syncer_binlog_file",
                "Number of the source's current binlog file (`node=\"master\"`) and of the file with the \
                 task's applied position (`node=\"syncer\"`)",
                &["node", "task", "source_id"],
            )?)?,
            binlog_pos: metrics.add(int_gauge(
                "dm_syncer_binlog_pos",
                "Position in the file of `dm_syncer_binlog_file`",
                &["node", "task", "source_id"],
            )?)?,
            event_size: metrics.add(histogram(
                "dm_syncer_binlog_event_size",
                "Size in bytes of each binlog event",
                &["task", "worker", "source_id"],
                exponential_buckets(16.0, 2.0, 20)?,
            )?)?,
            event_rows: metrics.add(histogram(
                "dm_syncer_binlog_event_row",
                "Rows per binlog event",
                &["worker", "task", "source_id"],
                linear_buckets(0.0, 100.0, 101)?,
            )?)?,
            batch: metrics.add(histogram(
                "dm_syncer_replication_transaction_batch",
                "Rows changed on the target per source transaction; `type` is `rows`",
                &["worker", "task", "source_id", "queueNo", "type"],
                batches.clone(),
            )?)?,
            read_duration: metrics.add(histogram(
                "dm_syncer_read_binlog_duration",
                "Seconds spent idle, waiting for the next binlog event",
                &["task", "source_id"],
                durations.clone(),
            )?)?,
            transaction_duration: metrics.add(histogram(
                "dm_syncer_txn_duration_time",
                "Duration in seconds of each transaction on the target",
                &["task", "worker", "source_id"],
                durations.clone(),
            )?)?,
            ddl_duration: metrics.add(histogram(
                "dm_syncer_query_duration_time",
                "Duration in seconds of each DDL statement on the target",
                &["task", "worker", "source_id"],
                durations,
            )?)?,
            finished_jobs: metrics.add(counter(
                "dm_syncer_finished_jobs_total",
                "Row changes applied to the target, by table; `type` is `insert`, `update` or `delete`",
                JOB,
            )?)?,
            added_jobs: metrics.add(counter(
                "dm_syncer_added_jobs_total",
                "Row changes read from the binlog for the target, by table",
                JOB,
            )?)?,
            flush_interval: metrics.add(histogram(
                "dm_syncer_flush_checkpoints_time_interval",
                "Seconds between two checkpoints",
                &["worker", "task", "source_id"],
                batches,
            )?)?,
            rows_filtered: metrics.add(int_gauge(
                "dm_syncer_rows_filtered",
                "Rows that binlog event filters and expression filters have skipped",
                &["worker", "task", "source_id"],
            )?)?,
            skipped_object_ddl: metrics.add(counter(
                "dm_syncer_skipped_object_ddl_total",
                "DDL statements on views, triggers, routines and events of migrated databases, which are not replicated",
                &["worker", "task", "source_id", "type"],
            )?)?,
            rows_missed: metrics.add(int_gauge(
                "dm_syncer_rows_missed",
                "Row changes that did not match exactly one row on the target",
                &["worker", "task", "source_id"],
            )?)?,
            spool_bytes: metrics.add(int_gauge(
                "dm_syncer_spool_bytes",
                "Bytes spooled to the worker's disk for transactions whose commit has not been read yet",
                &["worker", "task", "source_id"],
            )?)?,
        })
    }

    /// Returns the series of one subtask, creating them if necessary.
    pub fn for_subtask(&self, task: &str, source: &str) -> SubtaskSyncMetrics {
        let worker = self.worker.as_str();
        SubtaskSyncMetrics {
            lag: self.lag.with_label_values(&[task, source, worker]),
            rows: RowMetrics::new(self.table_series(task, source)),
            finished_transactions: self.finished_transactions.with_label_values(&[task, worker, source]),
            source_file: self.binlog_file.with_label_values(&["master", task, source]),
            source_pos: self.binlog_pos.with_label_values(&["master", task, source]),
            applied_file: self.binlog_file.with_label_values(&["syncer", task, source]),
            applied_pos: self.binlog_pos.with_label_values(&["syncer", task, source]),
            event_size: self.event_size.with_label_values(&[task, worker, source]),
            event_rows: self.event_rows.with_label_values(&[worker, task, source]),
            batch_rows: self.batch.with_label_values(&[worker, task, source, "0", "rows"]),
            read_duration: self.read_duration.with_label_values(&[task, source]),
            transaction_duration: self.transaction_duration.with_label_values(&[task, worker, source]),
            ddl_duration: self.ddl_duration.with_label_values(&[task, worker, source]),
            flush_interval: self.flush_interval.with_label_values(&[worker, task, source]),
            rows_filtered: self.rows_filtered.with_label_values(&[worker, task, source]),
            skipped_object_ddl: StoredObject::ALL.map(|object| {
                self.skipped_object_ddl.with_label_values(&[worker, task, source, object.name()])
            }),
            rows_missed: self.rows_missed.with_label_values(&[worker, task, source]),
            spool_bytes: self.spool_bytes.with_label_values(&[worker, task, source]),
        }
    }

    fn table_series(&self, task: &str, source: &str) -> Arc<TableSeries> {
        let create = || {
            let families = [self.added_jobs.clone(), self.finished_jobs.clone()];
            Arc::new(TableSeries::new(families, [task, source, &self.worker]))
        };
        Arc::clone(self.table_series.lock().entry([task, source].map(str::to_owned)).or_insert_with(create))
    }

    /// Returns the row changes that this worker has applied for a subtask.
    pub(crate) fn applied_changes(&self, task: &str, source: &str) -> AppliedChanges {
        let series = self.table_series.lock().get(&[task, source].map(str::to_owned)).cloned();
        series.map(|series| series.applied_changes()).unwrap_or_default()
    }

    /// Removes the row counters of a subtask's target tables, unless `exists` returns true for one of their source tables.
    pub fn retain_tables(&self, task: &str, source: &str, exists: impl Fn(&TableName) -> bool) {
        self.table_series(task, source).retain(exists);
    }

    /// Removes the gauges of a subtask that has left this worker, and the counters of its tables, because this worker
    /// would not learn that they are dropped.
    pub(super) fn forget(&self, task: &str, source: &str) {
        if let Some(series) = self.table_series.lock().remove(&[task, source].map(str::to_owned)) {
            series.retain(|_| false);
        }

        let worker = self.worker.as_str();
        // The series do not exist if the subtask never reached the sync unit.
        for family in [&self.rows_missed, &self.spool_bytes, &self.rows_filtered] {
            let _ = family.remove_label_values(&[worker, task, source]);
        }
        for node in ["master", "syncer"] {
            let _ = self.binlog_file.remove_label_values(&[node, task, source]);
            let _ = self.binlog_pos.remove_label_values(&[node, task, source]);
        }
    }
}
