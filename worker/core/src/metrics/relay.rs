//! Metrics of relay logs, under DM's names. They add a source label, which DM's single-source worker does not
//! need.
use std::sync::Arc;

use dm_binlog::BinlogPosition;
use dm_process::metrics::Metrics;
use dm_relay::DiskSpace;
use dm_worker_db::failure::Failure;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Opts, exponential_buckets,
};

/// The relay metric families. [`RelayMetrics::for_source`] returns the series of one source.
pub struct RelayMetrics {
    file: IntGaugeVec,
    pos: IntGaugeVec,
    space: IntGaugeVec,
    corruption: IntCounterVec,
    write_errors: IntCounterVec,
    read_errors: IntCounterVec,
    exits: IntCounterVec,
    write_size: HistogramVec,
    write_duration: HistogramVec,
    read_duration: HistogramVec,
}

/// The relay metric series of one source.
pub struct SourceRelayMetrics {
    source: String,
    file: IntGaugeVec,
    pos: IntGaugeVec,
    /// Corrupt events.
    pub corruption: IntCounter,
    pub write_errors: IntCounter,
    /// Interruptions of the source's binlog stream.
    pub read_errors: IntCounter,
    /// Bytes of each event.
    pub write_size: Histogram,
    /// Seconds of each write with its flush.
    pub write_duration: Histogram,
    /// Seconds spent waiting for events.
    pub read_duration: Histogram,
}

const NODES: [&str; 2] = ["master", "relay"];

impl RelayMetrics {
    pub(super) fn new(metrics: &mut Metrics) -> prometheus::Result<Self> {
        let gauge = |name: &str, help: &str, labels: &[&str]| IntGaugeVec::new(Opts::new(name, help), labels);
        let counter =
            |name: &str, help: &str, label: &str| IntCounterVec::new(Opts::new(name, help), &[label]);
        let histogram = |name: &str, help: &str, buckets: Vec<f64>| {
            HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets), &["source_id"])
        };
        let seconds = || exponential_buckets(0.000_005, 2.0, 25);
        Ok(Self {
            file: metrics.add(gauge(
                "dm_relay_binlog_file",
                "Number of the current binlog file of the source (`node=\"master\"`) and of the relay log \
                 (`node=\"relay\"`)",
                &["node", "source_id"],
            )?)?,
            pos: metrics.add(gauge(
                "dm_relay_binlog_pos",
                "Position in the file of `dm_relay_binlog_file`",
                &["node", "source_id"],
            )?)?,
            space: metrics.add(gauge(
                "dm_relay_space",
                "Space in bytes on the relay log's disk; `type` is `capacity` or `available`",
                &["type"],
            )?)?,
            corruption: metrics.add(counter(
                "dm_relay_data_corruption",
                "Corrupt binlog events received from the source",
                "source_id",
            )?)?,
            write_errors: metrics.add(counter(
                "dm_relay_write_error_count",
                "Failed writes to the relay log",
                "source_id",
            )?)?,
            read_errors: metrics.add(counter(
                "dm_relay_read_error_count",
                "Interruptions of the binlog stream from the source to the relay log",
                "source_id",
            )?)?,
            exits: metrics.add(counter(
                "dm_relay_exit_with_error_count",
                "Errors that stopped a relay log; `resumable_err` is true if it retries automatically",
                "resumable_err",
            )?)?,
            write_size: metrics.add(histogram(
                "dm_relay_write_size",
                "Size in bytes of each event written to the relay log",
                exponential_buckets(16.0, 2.0, 20)?,
            )?)?,
            write_duration: metrics.add(histogram(
                "dm_relay_write_duration",
                "Duration in seconds of each write to the relay log",
                seconds()?,
            )?)?,
            read_duration: metrics.add(histogram(
                "dm_relay_read_binlog_duration",
                "Seconds spent waiting for the next events from the source",
                seconds()?,
            )?)?,
        })
    }

    /// Returns the series of `source`, creating counters with value 0 before the first event.
    pub fn for_source(&self, source: &str) -> Arc<SourceRelayMetrics> {
        for resumable in ["true", "false"] {
            self.exits.with_label_values(&[resumable]);
        }
        Arc::new(SourceRelayMetrics {
            source: source.to_owned(),
            file: self.file.clone(),
            pos: self.pos.clone(),
            corruption: self.corruption.with_label_values(&[source]),
            write_errors: self.write_errors.with_label_values(&[source]),
            read_errors: self.read_errors.with_label_values(&[source]),
            write_size: self.write_size.with_label_values(&[source]),
            write_duration: self.write_duration.with_label_values(&[source]),
            read_duration: self.read_duration.with_label_values(&[source]),
        })
    }

    pub fn set_disk_space(&self, space: DiskSpace) {
        let bytes = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        self.space.with_label_values(&["capacity"]).set(bytes(space.capacity));
        self.space.with_label_values(&["available"]).set(bytes(space.available));
    }

    /// Removes the disk space gauges, which are not updated while this worker has no relay log.
    pub(super) fn forget_space(&self) {
        self.space.reset();
    }

    /// Counts an error that stopped a relay log, labelled by whether it is retried automatically.
    pub fn count_exit(&self, failure: &Failure) {
        let resumable = if failure.error.retryable() { "true" } else { "false" };
        self.exits.with_label_values(&[resumable]).inc();
    }

    /// Removes the position gauges of a source that has left this worker, because they would be stale.
    pub fn forget(&self, source: &str) {
        for node in NODES {
            // The series may not exist.
            let _ = self.file.remove_label_values(&[node, source]);
            let _ = self.pos.remove_label_values(&[node, source]);
        }
    }
}

impl SourceRelayMetrics {
    /// Sets the binlog file and position gauges of the source and its relay log.
    pub fn set_positions(&self, source: &BinlogPosition, relay: &BinlogPosition) {
        for (node, position) in NODES.into_iter().zip([source, relay]) {
            let labels = [node, self.source.as_str()];
            self.file.with_label_values(&labels).set(position.file_number().cast_signed());
            self.pos.with_label_values(&labels).set(i64::try_from(position.pos).unwrap_or(i64::MAX));
        }
    }
}
