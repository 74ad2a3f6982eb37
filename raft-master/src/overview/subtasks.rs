//! The true state of a subtask.
use std::time::{Duration, Instant};

use dm_proto::{
    pb::{ComparedTable, SubtaskState, SubtaskView},
    status::{load_status, recent_rps},
    validated::{judged, validation_status},
    worker::{RowCounts, Stage, SubtaskReport, Verdict},
};
use dm_state::{Binding, Subtask};

use crate::leader::Observation;

/// A report says nothing about the present when it is older. Workers report at least every second.
const STALE: Duration = Duration::from_secs(3);

/// What is known of a source.
pub struct Served {
    /// Its owner, unless that counts as dead.
    pub owner: Option<(Binding, Observation)>,
    pub enabled: bool,
}

impl Served {
    pub fn worker(&self) -> String {
        self.owner.as_ref().map(|(binding, _)| binding.worker.clone()).unwrap_or_default()
    }

    /// The age of the owner's last report.
    fn age(&self, now: Instant) -> Option<Duration> {
        let (_, at) = self.owner.as_ref()?.1.report.as_ref()?;
        Some(now.saturating_duration_since(*at))
    }

    pub fn report(&self, source: &str, task: &str) -> Option<&SubtaskReport> {
        let (binding, observation) = self.owner.as_ref()?;
        observation.subtask(source, binding.epoch, task)
    }
}

/// Without what only configuration, audit log and history know. `waits`: a shard of it waits at a DDL.
pub fn view(
    (task, source): (&str, &str),
    wanted: &Subtask,
    served: &Served,
    waits: bool,
    now: Instant,
) -> SubtaskView {
    let age = served.age(now);
    let fresh = age.is_some_and(|age| age < STALE);
    let report = served.report(source, task).filter(|report| report.task_revision == wanted.revision);
    let state = match wanted.desired {
        Stage::Stopped | Stage::Paused if !served.enabled => SubtaskState::SourceDisabled,
        Stage::Stopped => SubtaskState::NotStarted,
        Stage::Paused => SubtaskState::PausedByUser,
        _ if served.owner.is_none() => SubtaskState::NoWorker,
        _ if !fresh => SubtaskState::StateUnknown,
        _ => match report.filter(|report| report.resume_serial >= wanted.resume_serial) {
            Some(report) => reported_state(report, waits),
            None => SubtaskState::Starting,
        },
    };
    let mut view = SubtaskView {
        task: task.to_owned(),
        source: source.to_owned(),
        worker: served.worker(),
        state: state.into(),
        report_age_ms: age.map_or(0, |age| age.as_millis() as u64),
        ..Default::default()
    };
    let Some(report) = report else { return view };
    if let Some(sync) = &report.sync {
        // While the source is away, nobody knows what it has written.
        let source_is_away = report.waits_for_server && report.errors.iter().any(|e| e.scope == "upstream");
        view.lag_seconds = (fresh && !source_is_away).then_some(sync.seconds_behind);
        view.rows_per_second = if fresh { recent_rps(sync) } else { 0 };
        view.position.clone_from(&sync.applied_binlog);
        view.gtid.clone_from(&sync.applied_binlog_gtid);
    } else if let Some(load) = &report.load {
        view.rows_per_second = if state == SubtaskState::Loading { load.rows_per_second as u64 } else { 0 };
        view.load = Some(load_status(load));
    }
    if let Some(validation) = &report.validation {
        let verdicts = wanted.validation.as_ref().map(|v| v.verdicts.as_slice()).unwrap_or_default();
        let validation = judged(validation, verdicts);
        let rows = |counts: Option<RowCounts>| counts.map_or(0, |c| c.inserted + c.updated + c.deleted);
        view.validation = Some(validation_status(task, source, &validation));
        (view.rows_validated, view.rows_pending) = (rows(validation.processed), rows(validation.pending));
        view.rows_differing = validation.errors_new;
        let differing = validation.tables.into_iter().filter(|table| !table.columns.is_empty());
        view.differing_tables =
            differing.map(|t| ComparedTable { table: t.source, columns: t.columns }).collect();
    }
    view
}

fn reported_state(report: &SubtaskReport, waits: bool) -> SubtaskState {
    let has_error = !report.errors.is_empty();
    let is_resumed =
        !report.waits_for_server && report.errors.iter().any(|e| e.verdict() != Verdict::Retryable);
    match (report.stage(), report.unit.as_str()) {
        (Stage::Paused, _) if has_error && !report.waits_for_server => SubtaskState::Failed,
        // The error from before a resume stays in the reports until the task runs.
        _ if is_resumed => SubtaskState::Starting,
        _ if has_error => SubtaskState::Retrying,
        (Stage::Finished, _) => SubtaskState::Done,
        (Stage::Running, "Sync") if waits => SubtaskState::WaitsAtLock,
        (Stage::Running, "Sync") => SubtaskState::Replicating,
        (Stage::Running, "Load" | "Dump") => SubtaskState::Loading,
        _ => SubtaskState::Starting,
    }
}
