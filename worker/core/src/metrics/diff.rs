//! Gauges for the diff of a subtask, and for the tables that diffs have verified.
use dm_process::metrics::Metrics;
use dm_proto::pb::{DiffProgress, DiffStage, Verification};
use prometheus::{GaugeVec, Opts};

pub(super) struct DiffMetrics {
    verified_tables: GaugeVec,
    oldest_result: GaugeVec,
    stage: GaugeVec,
    tables: GaugeVec,
    rows_read: GaugeVec,
    differences: GaugeVec,
}

impl DiffMetrics {
    pub(super) fn new(metrics: &mut Metrics) -> prometheus::Result<Self> {
        let mut gauge = |name: &str, labels: &[&str], help: &str| {
            metrics.add(GaugeVec::new(Opts::new(name, help), &[&["task", "source_id"], labels].concat())?)
        };
        Ok(Self {
            verified_tables: gauge(
                "dm_verification_tables",
                &["state"],
                "Target tables that are `verified`, `never-verified`, `outdated` or `different`",
            )?,
            oldest_result: gauge(
                "dm_verification_oldest_timestamp_seconds",
                &[],
                "Unix time of the oldest result among the verified tables; absent if there are none",
            )?,
            stage: gauge(
                "dm_diff_stage",
                &["stage"],
                "1 for the stage of the latest diff: `running`, `finished`, `stopped` or `failed`",
            )?,
            tables: gauge(
                "dm_diff_tables",
                &["state"],
                "Tables of the latest diff that are `pending`, `equal`, `different` or `not-compared`",
            )?,
            rows_read: gauge("dm_diff_rows_read", &[], "Source rows that the latest diff has read")?,
            differences: gauge(
                "dm_diff_differences",
                &["kind"],
                "Rows of the latest diff that are `missing`, `extra`, `different` or `repaired`",
            )?,
        })
    }

    pub(super) fn reset(&self) {
        let Self { verified_tables, oldest_result, stage, tables, rows_read, differences } = self;
        for family in [verified_tables, oldest_result, stage, tables, rows_read, differences] {
            family.reset();
        }
    }

    pub(super) fn set_verification(&self, subtask: [&str; 2], tables: &Verification) {
        let counts = [
            ("verified", tables.verified),
            ("never-verified", tables.never_verified),
            ("outdated", tables.outdated),
            ("different", tables.different),
        ];
        set_counts(&self.verified_tables, subtask, &counts);
        if tables.verified > 0 {
            self.oldest_result.with_label_values(&subtask).set(tables.oldest_verified_at_ms as f64 / 1000.0);
        }
    }

    pub(super) fn set_diff(&self, subtask: [&str; 2], diff: &DiffProgress) {
        let stage = match diff.stage() {
            DiffStage::DiffNone => return,
            DiffStage::DiffRunning => "running",
            DiffStage::DiffFinished => "finished",
            DiffStage::DiffStopped => "stopped",
            DiffStage::DiffFailed => "failed",
        };
        set_counts(&self.stage, subtask, &[(stage, 1)]);
        let done = diff.tables_equal + diff.tables_different + diff.tables_not_compared;
        let tables = [
            ("pending", diff.tables.saturating_sub(done)),
            ("equal", diff.tables_equal),
            ("different", diff.tables_different),
            ("not-compared", diff.tables_not_compared),
        ];
        set_counts(&self.tables, subtask, &tables);
        let rows = [
            ("missing", diff.missing),
            ("extra", diff.extra),
            ("different", diff.different),
            ("repaired", diff.repaired),
        ];
        set_counts(&self.differences, subtask, &rows);
        self.rows_read.with_label_values(&subtask).set(diff.rows as f64);
    }
}

fn set_counts(family: &GaugeVec, [task, source]: [&str; 2], counts: &[(&str, u64)]) {
    for &(label, count) in counts {
        family.with_label_values(&[task, source, label]).set(count as f64);
    }
}
