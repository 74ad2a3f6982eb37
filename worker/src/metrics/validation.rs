//! Metrics of the validation, under DM's names.
use dm_binlog::BinlogPosition;
use dm_process::metrics::Metrics;
use dm_proto::worker::ValidationReport;
use prometheus::{IntGaugeVec, Opts};

/// The families.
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
                "Rows that differ between source and target, without those that a user has ignored or resolved",
            )?,
            behind_bytes: gauge(
                "logpos_latency",
                "Bytes of the binlog that are applied and not compared yet; 0 while whole files are behind",
            )?,
            behind_files: gauge("logfile_latency", "Binlog files that are applied and not compared yet")?,
            pos: gauge("binlog_pos", "Position in the binlog before which every change is compared")?,
            file: gauge(
                "binlog_file",
                "Number of the binlog file that `dm_validator_validator_binlog_pos` belongs to",
            )?,
        })
    }

    /// What is known of one subtask; `done`: every change before it is compared, `applied`: and is at the target.
    pub fn set(
        &self,
        task: &str,
        source: &str,
        report: &ValidationReport,
        (done, applied): (&BinlogPosition, &BinlogPosition),
    ) {
        let labels = [task, source];
        let number = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        let files = applied.file_number().saturating_sub(done.file_number());
        let bytes = if files == 0 { applied.pos.saturating_sub(done.pos) } else { 0 };
        self.errors.with_label_values(&labels).set(number(report.errors_new));
        self.behind_files.with_label_values(&labels).set(number(files));
        self.behind_bytes.with_label_values(&labels).set(number(bytes));
        self.file.with_label_values(&labels).set(done.file_number().cast_signed());
        self.pos.with_label_values(&labels).set(number(done.pos));
    }

    /// The subtask validates no more.
    pub fn forget(&self, task: &str, source: &str) {
        for family in [&self.errors, &self.behind_bytes, &self.behind_files, &self.pos, &self.file] {
            // It may never have validated.
            let _ = family.remove_label_values(&[task, source]);
        }
    }
}
