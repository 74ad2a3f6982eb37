//! The subtasks in the overview.
use dm_proto::{
    pb::{ComparedTable, SourceView, SubtaskState, SubtaskView},
    status::load_status,
    validation_status::{apply_pending_verdicts, validation_status},
    worker::{RowCounts, Stage},
};
use dm_state::{Diff, Subtask};

use crate::{diff_status::source_progress, status::ObservedSource};

/// Builds the view of `task` on `source` from its desired and its observed state. `observed` is `None` if the source has no live
/// worker. The caller adds the fields that come from the task file, the audit log and the history.
pub fn subtask_view(
    task: &str,
    source: &SourceView,
    stored: &Subtask,
    diff: Option<&Diff>,
    observed: Option<&ObservedSource<'_>>,
    waits_for_shards: bool,
) -> SubtaskView {
    let subtask = observed.and_then(|observed| observed.subtask(task));
    let subtask = subtask.filter(|subtask| subtask.report.task_revision == stored.revision);
    let state = match stored.desired {
        Stage::Stopped | Stage::Paused if !source.enabled => SubtaskState::SourceDisabled,
        Stage::Stopped => SubtaskState::NotStarted,
        Stage::Paused => SubtaskState::PausedByUser,
        _ if observed.is_none() => SubtaskState::NoWorker,
        _ if !observed.is_some_and(ObservedSource::is_fresh) => SubtaskState::StateUnknown,
        _ => match subtask.filter(|subtask| subtask.report.resume_serial >= stored.resume_serial) {
            Some(subtask) => subtask.state(waits_for_shards),
            None => SubtaskState::Starting,
        },
    };

    let mut view = SubtaskView {
        task: task.to_owned(),
        source: source.source.clone(),
        worker: source.worker.clone(),
        state: state.into(),
        report_age_ms: observed
            .and_then(|observed| observed.report_age)
            .map_or(0, |age| age.as_millis() as u64),
        ..Default::default()
    };
    if let Some(diff) = diff.filter(|diff| diff.includes(&source.source)) {
        view.diff = Some(source_progress(observed, task, diff.desired.id, &source.source));
        view.diff_mode = diff.desired.mode;
    }

    let Some(subtask) = subtask else { return view };
    let report = subtask.report;
    view.verification.clone_from(&report.verification);
    if let Some(sync) = &report.sync {
        view.lag_seconds = subtask.lag_seconds();
        view.rows_per_second = subtask.applied_rows_per_second();
        view.position.clone_from(&sync.applied_binlog);
        view.gtid.clone_from(&sync.applied_binlog_gtid);
        view.unsynced_reason.clone_from(&sync.unsynced_reason);
        view.last_poll = sync.last_poll;
        view.caught_up_poll = sync.caught_up_poll;
    } else if let Some(load) = &report.load {
        view.rows_per_second = if state == SubtaskState::Loading { load.rows_per_second as u64 } else { 0 };
        view.load = Some(load_status(load));
    }

    if let Some(validation) = &report.validation {
        let verdicts = stored.validation.as_ref().map(|v| v.verdicts.as_slice()).unwrap_or_default();
        let validation = apply_pending_verdicts(validation, verdicts);
        let rows = |counts: Option<RowCounts>| counts.map_or(0, |c| c.inserted + c.updated + c.deleted);
        view.validation = Some(validation_status(task, subtask.source, &validation));
        view.rows_validated = rows(validation.processed);
        view.rows_pending = rows(validation.pending);
        view.rows_differing = validation.errors_new;
        let differing = validation.tables.into_iter().filter(|table| !table.columns.is_empty());
        view.differing_tables =
            differing.map(|t| ComparedTable { table: t.source, columns: t.columns }).collect();
    }
    view
}
