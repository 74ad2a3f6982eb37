//! Gauges that are derived from the worker's report at each scrape.
use std::{collections::HashMap, time::Instant};

use dm_process::metrics::Metrics;
use dm_proto::{
    UnitKind,
    error::Code,
    worker::{Report, Stage, SubtaskReport},
};
use prometheus::{GaugeVec, Opts};

use super::{diff::DiffMetrics, lag_trend::LagTrend, load::LoadMetrics};

/// Lag trends by task and source.
type Trends = HashMap<[String; 2], LagTrend>;

pub(super) struct ReportedMetrics {
    worker: String,
    load: LoadMetrics,
    diff: DiffMetrics,
    lag: GaugeVec,
    remaining: GaugeVec,
    shard_waits: GaugeVec,
    task_error: GaugeVec,
    stalled: GaugeVec,
    relay_error: GaugeVec,
    trends: Trends,
}

impl ReportedMetrics {
    pub(super) fn new(worker: &str, metrics: &mut Metrics) -> prometheus::Result<Self> {
        let load = LoadMetrics::new(metrics)?;
        let diff = DiffMetrics::new(metrics)?;
        let mut gauge = |name: &str, help: &str, labels: &[&str]| {
            metrics.add(GaugeVec::new(Opts::new(name, help), labels)?)
        };
        Ok(Self {
            worker: worker.to_owned(),
            load,
            diff,
            lag: gauge(
                "dm_syncer_replication_lag_gauge",
                "Replication lag of the target in seconds",
                &["task", "source_id", "worker"],
            )?,
            remaining: gauge(
                "dm_syncer_remaining_time",
                "Estimated seconds until the task catches up with the source; absent while the lag is not \
                 decreasing",
                &["task", "source_id", "worker"],
            )?,
            shard_waits: gauge(
                "dm_syncer_shard_lock_resolving",
                "1 while the source waits at a DDL statement for other shards",
                &["task", "source_id"],
            )?,
            task_error: gauge(
                "dm_worker_task_error",
                "1 while the task has an error, otherwise absent; `unit` is `Check`, `Dump`, `Load` or \
                 `Sync`",
                &["task", "source_id", "worker", "unit", "code"],
            )?,
            stalled: gauge(
                "dm_worker_task_stalled",
                "1 while a running task makes no progress, otherwise 0; `query-status` names the cause",
                &["task", "source_id"],
            )?,
            relay_error: gauge(
                "dm_relay_error",
                "1 while the relay log has an error, otherwise absent",
                &["source_id", "code"],
            )?,
            trends: Trends::new(),
        })
    }

    /// Replaces all gauges with the values in `report`.
    pub(super) fn set(&mut self, report: &Report) {
        self.load.reset();
        self.diff.reset();
        for family in [
            &self.lag,
            &self.remaining,
            &self.shard_waits,
            &self.task_error,
            &self.stalled,
            &self.relay_error,
        ] {
            family.reset();
        }

        let mut trends = std::mem::take(&mut self.trends);
        for source in &report.sources {
            let id = source.source_id.as_str();
            if let Some(error) = source.relay.as_ref().and_then(|relay| relay.errors.first()) {
                self.relay_error.with_label_values(&[id, &error.code.to_string()]).set(1.0);
            }
            // A subtask that has moved to another worker stays in the report for a while, so stopped ones are skipped.
            for subtask in source.subtasks.iter().filter(|subtask| subtask.stage() != Stage::Stopped) {
                self.set_subtask(id, subtask, &mut trends);
            }
        }
    }

    /// Sets the gauges of one subtask, and carries its lag trend over from `trends`.
    fn set_subtask(&mut self, source: &str, subtask: &SubtaskReport, trends: &mut Trends) {
        let task = subtask.task.as_str();
        let worker = self.worker.as_str();
        let unit = subtask.unit.as_str();

        if let Some(error) = subtask.errors.first() {
            self.task_error
                .with_label_values(&[task, source, worker, unit, &error.code.to_string()])
                .set(1.0);
        }
        let is_stalled = subtask.findings.iter().any(|finding| finding.code == Code::NoProgress.number());
        self.stalled.with_label_values(&[task, source]).set(u8::from(is_stalled).into());

        if let Some(load) = &subtask.load {
            let in_progress =
                subtask.unit().is_some_and(UnitKind::copies_tables) && subtask.stage() != Stage::Finished;
            self.load.set([task, source], load, in_progress);
        }
        if let Some(verification) = &subtask.verification {
            self.diff.set_verification([task, source], verification);
        }
        if let Some(diff) = &subtask.diff {
            self.diff.set_diff([task, source], diff);
        }
        if let Some(shards) = &subtask.shards {
            let waits = shards.ddl.as_ref().is_some_and(|ddl| ddl.waits);
            self.shard_waits.with_label_values(&[task, source]).set(u8::from(waits).into());
        }

        if let Some(sync) = &subtask.sync {
            let lag = sync.seconds_behind;
            self.lag.with_label_values(&[task, source, worker]).set(lag as f64);

            let now = Instant::now();
            let key = [task, source].map(str::to_owned);
            let mut trend = trends.remove(&key).unwrap_or_else(|| LagTrend::new(lag, now));
            if let Some(seconds) = trend.seconds_to_catch_up(lag, now) {
                self.remaining.with_label_values(&[task, source, worker]).set(seconds);
            }
            self.trends.insert(key, trend);
        }
    }
}
