//! Metrics of the validation, under DM's names.
use dm_binlog::BinlogPosition;
use dm_process::metrics::Metrics;
use dm_proto::worker::ValidationReport;
use prometheus::{IntGaugeVec, Opts};

pub struct ValidationMetrics {
    errors: IntGaugeVec,
    behind_bytes: IntGaugeVec,
    behind_files: IntGaugeVec,
    pos: IntGaugeVec,
    file: IntGaugeVec,
}

const LABELS: &[&str] = &["task", "source_id"];

impl ValidationMetrics {
    pub(super) fn new(metrics: &mut Metrics) -> prometheus::Result<Self> {
        let mut gauge = |name: &str, help: &str| {
            metrics.add(IntGaugeVec::new(Opts::new(format!("dm_validator_validator_{name}"), help), LABELS)?)
        };
        Ok(Self {
            errors: gauge(
                "error_count",
                "Rows that differ between source and target, excluding ignored and resolved ones",
            )?,
            behind_bytes: gauge(
                "logpos_latency",
                "Binlog bytes applied but not yet validated; 0 while validation is in an earlier file",
            )?,
            behind_files: gauge("logfile_latency", "Binlog files applied but not yet validated")?,
            pos: gauge("binlog_pos", "Binlog position up to which all changes are validated")?,
            file: gauge(
                "binlog_file",
                "Number of the binlog file that `dm_validator_validator_binlog_pos` belongs to",
            )?,
        })
    }

    /// Sets a subtask's validation gauges from its report and the binlog positions up to which changes are
    /// `validated` and `applied`.
    pub fn set(
        &self,
        task: &str,
        source: &str,
        report: &ValidationReport,
        (validated, applied): (&BinlogPosition, &BinlogPosition),
    ) {
        let labels = [task, source];
        let number = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        let files = applied.file_number().saturating_sub(validated.file_number());
        let bytes = if files == 0 { applied.pos.saturating_sub(validated.pos) } else { 0 };

        self.errors.with_label_values(&labels).set(number(report.errors_new));
        self.behind_files.with_label_values(&labels).set(number(files));
        self.behind_bytes.with_label_values(&labels).set(number(bytes));
        self.file.with_label_values(&labels).set(validated.file_number().cast_signed());
        self.pos.with_label_values(&labels).set(number(validated.pos));
    }

    /// Removes the gauges of a subtask that has stopped validating.
    pub fn forget(&self, task: &str, source: &str) {
        for family in [&self.errors, &self.behind_bytes, &self.behind_files, &self.pos, &self.file] {
            // The series may not exist.
            let _ = family.remove_label_values(&[task, source]);
        }
    }
}
