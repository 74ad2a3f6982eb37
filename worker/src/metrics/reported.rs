//! What reports say anyway, under DM's names, as of when it is asked for.
use dm_process::metrics::Metrics;
use dm_proto::{status::percent, worker::Report};
use prometheus::{IntGaugeVec, Opts};

const LABELS: &[&str] = &["task", "source_id"];

/// The families.
pub struct ReportedMetrics {
    rows_done: IntGaugeVec,
    rows_total: IntGaugeVec,
    chunks: IntGaugeVec,
    shard_waits: IntGaugeVec,
}

impl ReportedMetrics {
    pub(super) fn new(metrics: &mut Metrics) -> prometheus::Result<Self> {
        let chunks = metrics.add(IntGaugeVec::new(
            Opts::new(
                "lightning_chunks",
                "Thousandths of the copy: those that are done (`state=\"finished\"`), and all of them (`state=\"estimated\"`)",
            ),
            &["task", "source_id", "state"],
        )?)?;
        let mut gauge =
            |name: &str, help: &str| metrics.add(IntGaugeVec::new(Opts::new(name, help), LABELS)?);
        Ok(Self {
            chunks,
            rows_done: gauge("dumpling_dump_finished_rows", "Rows that are copied so far")?,
            rows_total: gauge(
                "dumpling_dump_estimate_total_rows",
                "Rows that are to be copied, an estimate",
            )?,
            shard_waits: gauge(
                "dm_syncer_shard_lock_resolving",
                "1 while the source waits at a DDL statement for other shards",
            )?,
        })
    }

    pub(super) fn set(&self, report: &Report) {
        for family in [&self.rows_done, &self.rows_total, &self.chunks, &self.shard_waits] {
            family.reset();
        }
        let number = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        for source in &report.sources {
            for subtask in &source.subtasks {
                let labels = [subtask.task.as_str(), source.source_id.as_str()];
                if let Some(load) = &subtask.load {
                    self.rows_done.with_label_values(&labels).set(number(load.rows_done));
                    self.rows_total.with_label_values(&labels).set(number(load.rows_total));
                    let [task, source] = labels;
                    let done = (percent(load) * 10.0) as i64;
                    self.chunks.with_label_values(&[task, source, "finished"]).set(done);
                    self.chunks.with_label_values(&[task, source, "estimated"]).set(1000);
                }
                if let Some(shards) = &subtask.shards {
                    let waits = shards.ddl.as_ref().is_some_and(|ddl| ddl.waits);
                    self.shard_waits.with_label_values(&labels).set(waits.into());
                }
            }
        }
    }
}
