//! Gauges for the diff of a subtask, and for the tables that diffs have verified.
use dm_process::metrics::Metrics;
use dm_proto::pb::{DiffProgress, DiffStage, Verification};
use prometheus::{GaugeVec, Opts};

pub(super) struct DiffMetrics {
    verified_tables: GaugeVec,
    oldest_result: GaugeVec,
    all_equal: GaugeVec,
    uncompared_tables: GaugeVec,
    pass_duration: GaugeVec,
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
                "Unix time at which the oldest comparison of a verified table began; absent if there is none",
            )?,
            all_equal: gauge(
                "dm_verification_all_equal_timestamp_seconds",
                &[],
                "Unix time at which every row that can be compared was last seen equal; absent until then",
            )?,
            uncompared_tables: gauge(
                "dm_verification_uncompared_tables",
                &[],
                "Target tables whose last comparison was skipped or incomplete",
            )?,
            pass_duration: gauge(
                "dm_verification_pass_seconds",
                &[],
                "Duration of the last background pass, or of the current one if longer; absent if the verification is off",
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
        let families = [
            &self.verified_tables,
            &self.oldest_result,
            &self.all_equal,
            &self.uncompared_tables,
            &self.pass_duration,
            &self.stage,
            &self.tables,
            &self.rows_read,
            &self.differences,
        ];
        for family in families {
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
        if tables.all_equal_at_ms > 0 {
            self.all_equal.with_label_values(&subtask).set(tables.all_equal_at_ms as f64 / 1000.0);
        }
        self.uncompared_tables.with_label_values(&subtask).set(tables.not_compared as f64);
        if let Some(background) = tables.background.as_ref().filter(|background| !background.is_off()) {
            self.pass_duration.with_label_values(&subtask).set(background.pass_seconds as f64);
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
