//! All metrics of the process.

use dm_net::Security;
use dm_process::metrics::Description;
use dm_proto::{
    UnitKind,
    worker::{Report, Stage},
};
use dm_worker_db::failure::Failure;
use parking_lot::Mutex;
use prometheus::{GaugeVec, IntCounterVec, IntGauge, IntGaugeVec, Opts};

use super::{RelayMetrics, ReportedMetrics, SyncMetrics, ValidationMetrics};

/// All metrics of one worker process.
pub struct Metrics {
    registry: dm_process::metrics::Metrics,
    worker: String,
    task_state: IntGaugeVec,
    exits: [(UnitKind, IntCounterVec); 3],
    /// Requests that the target's fence rejected.
    fence_rejections: IntCounterVec,
    healing: IntCounterVec,
    operate_error: IntCounterVec,
    goroutines: GaugeVec,
    security: Security,
    certificate_expires: IntGauge,
    certificate_stale: IntGauge,
    pub ready: IntGauge,
    pub storage_failed: IntGauge,
    pub sync: SyncMetrics,
    pub validation: ValidationMetrics,
    pub relay: RelayMetrics,
    /// Each scrape resets and refills these gauges. The lock hides that from concurrent scrapes.
    reported: Mutex<ReportedMetrics>,
}

/// An action that a task with `auto-repair` has taken on a table.
#[derive(Debug, Clone, Copy)]
pub enum HealingAction {
    Verify,
    Repair,
    Rebuild,
    GiveUp,
}

impl HealingAction {
    const LABELS: [&str; 4] = ["verify", "repair", "rebuild", "give-up"];
}

impl Metrics {
    pub fn new(worker: &str, security: Security) -> prometheus::Result<Self> {
        let mut registry = dm_process::metrics::Metrics::with_process_metrics()?;
        let exit = |name: &str, what: &str| {
            let help = format!(
                "Errors that stopped {what}; `resumable_err` is true if the task retries automatically"
            );
            IntCounterVec::new(Opts::new(name, help), &["task", "source_id", "resumable_err"])
        };

        let info = Opts::new("dm_worker_info", "Always 1; the labels identify the worker and its version");
        let info = registry.add(IntGaugeVec::new(info, &["worker", "version"])?)?;
        info.with_label_values(&[worker, env!("CARGO_PKG_VERSION")]).set(1);

        let metrics = Self {
            task_state: registry.add(IntGaugeVec::new(
                Opts::new(
                    "dm_worker_task_state",
                    "State of the task: 1 new, 2 running, 3 paused; absent for a stopped or finished task",
                ),
                &["task", "source_id", "worker"],
            )?)?,
            exits: [
                (
                    UnitKind::Sync,
                    registry.add(exit("dm_syncer_exit_with_error_count", "binlog replication")?)?,
                ),
                (UnitKind::Load, registry.add(exit("dm_loader_exit_with_error_count", "the full load")?)?),
                (UnitKind::Dump, registry.add(exit("dm_dumpling_exit_with_error_count", "the dump")?)?),
            ],
            healing: registry.add(IntCounterVec::new(
                Opts::new(
                    "dm_healing_actions_total",
                    "What `auto-repair` has done to tables: `verify`, `repair`, `rebuild` or `give-up`",
                ),
                &["task", "source_id", "action"],
            )?)?,
            fence_rejections: registry.add(IntCounterVec::new(
                Opts::new(
                    "dm_target_refused_packets_total",
                    "Writes that the target rejected because another worker took over the source",
                ),
                &["task", "source_id", "worker"],
            )?)?,
            operate_error: registry.add(IntCounterVec::new(
                Opts::new(
                    "dm_worker_operate_error",
                    "Always 0, because the leader's requests are retried until they succeed. DM's alerts use \
                 this metric",
                ),
                &["worker", "type"],
            )?)?,
            goroutines: registry.add(GaugeVec::new(
                Opts::new(
                    "go_goroutines",
                    "Asynchronous tasks of the process, under the name by which DM's dashboards find workers",
                ),
                &[],
            )?)?,
            certificate_expires: registry.add(IntGauge::new(
                "dm_worker_certificate_expires",
                "Expiry time of the certificate in use, as a Unix timestamp; 0 without TLS",
            )?)?,
            certificate_stale: registry.add(IntGauge::new(
                "dm_worker_certificate_stale",
                "1 while changed certificate files cannot be loaded and the previous ones stay in use",
            )?)?,
            ready: registry.add(IntGauge::new("dm_worker_ready", "1 while `/ready` responds with 200")?)?,
            storage_failed: registry.add(IntGauge::new(
                "dm_worker_storage_failed",
                "1 while the worker cannot write `authority.json`, and continues from memory",
            )?)?,
            sync: SyncMetrics::new(worker, &mut registry)?,
            validation: ValidationMetrics::new(&mut registry)?,
            relay: RelayMetrics::new(&mut registry)?,
            reported: Mutex::new(ReportedMetrics::new(worker, &mut registry)?),
            worker: worker.to_owned(),
            security,
            registry,
        };
        metrics.operate_error.with_label_values(&[worker, "SourceBound"]);
        Ok(metrics)
    }

    /// Returns the description of each metric.
    pub fn descriptions(&self) -> &[Description] {
        self.registry.descriptions()
    }

    /// Updates the gauges from the current `report` and returns all metrics in Prometheus's text format.
    pub fn render(&self, report: &Report) -> prometheus::Result<Vec<u8>> {
        let mut reported = self.reported.lock();
        reported.set(report);
        if report.sources.iter().all(|source| source.relay.is_none()) {
            self.relay.forget_space();
        }
        for source in &report.sources {
            for subtask in &source.subtasks {
                self.set_task_state(&subtask.task, &source.source_id, subtask.stage());
            }
        }

        let tasks = tokio::runtime::Handle::try_current().map_or(0, |h| h.metrics().num_alive_tasks());
        self.goroutines
            .with_label_values::<&str>(&[])
            .set(f64::from(u32::try_from(tasks).unwrap_or(u32::MAX)));
        if let Some(health) = self.security.certificate_status() {
            self.certificate_expires.set(i64::try_from(health.expires.as_secs()).unwrap_or(i64::MAX));
            self.certificate_stale.set(health.stale.into());
        }

        self.registry.encode_text()
    }

    /// Sets a subtask's `dm_worker_task_state`, or removes it if the subtask is stopped or finished.
    pub fn set_task_state(&self, task: &str, source: &str, stage: Stage) {
        // DM has no numbers for transitional stages, so they count as running.
        let number = match stage {
            Stage::Pausing | Stage::Resuming | Stage::Stopping => Stage::Running as i64,
            other => other as i64,
        };
        let labels = [task, source, self.worker.as_str()];
        if matches!(stage, Stage::Stopped | Stage::Finished) {
            // The series may not exist.
            let _ = self.task_state.remove_label_values(&labels);
        } else {
            self.task_state.with_label_values(&labels).set(number);
        }

        // Samples exist with value 0 before the first event.
        for (_, counter) in &self.exits {
            for resumable in ["true", "false"] {
                counter.with_label_values(&[task, source, resumable]);
            }
        }
        self.fence_rejections.with_label_values(&labels);
        for action in HealingAction::LABELS {
            self.healing.with_label_values(&[task, source, action]);
        }
    }

    /// Counts an error that stopped the dump, load or sync unit. Errors outside these units are not counted.
    pub fn count_unit_error(&self, task: &str, source: &str, unit: Option<UnitKind>, failure: &Failure) {
        let resumable = if failure.error.retryable() { "true" } else { "false" };
        if let Some((_, counter)) = self.exits.iter().find(|(kind, _)| Some(*kind) == unit) {
            counter.with_label_values(&[task, source, resumable]).inc();
        }
    }

    pub fn count_healing(&self, task: &str, source: &str, action: HealingAction) {
        self.healing.with_label_values(&[task, source, HealingAction::LABELS[action as usize]]).inc();
    }

    pub fn count_fence_rejection(&self, task: &str, source: &str) {
        self.fence_rejections.with_label_values(&[task, source, &self.worker]).inc();
    }

    /// Removes the gauges of a subtask that has left this worker, because they would be stale.
    pub fn forget_subtask(&self, task: &str, source: &str) {
        let _ = self.task_state.remove_label_values(&[task, source, &self.worker]);
        self.sync.forget(task, source);
        self.validation.forget(task, source);
    }
}
