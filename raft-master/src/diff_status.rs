//! The observed progress of a task's diff, from the workers' reports.
use dm_proto::pb::{DiffProgress, DiffStage};
use dm_state::State;

use crate::{context::LeaderContext, status::ObservedSource};

/// Returns the progress of diff `id` on each of `sources`.
pub(crate) fn observe_diff(
    ctx: &LeaderContext,
    state: &State,
    task: &str,
    id: u64,
    sources: &[String],
) -> Vec<DiffProgress> {
    let observe = |source: &String| {
        source_progress(ObservedSource::capture(ctx, state, source).as_ref(), task, id, source)
    };
    sources.iter().map(observe).collect()
}

/// Returns what the live worker of a source has reported on diff `id`.
pub(crate) fn reported_progress<'a>(
    observed: &'a ObservedSource<'_>,
    task: &str,
    id: u64,
) -> Option<&'a DiffProgress> {
    let progress = observed.subtask(task)?.report.diff.as_ref()?;
    (observed.is_alive && progress.id == id).then_some(progress)
}

/// Returns the progress of diff `id` on one source. Without a report, the diff counts as running, because
/// nothing is known about the source's rows.
pub(crate) fn source_progress(
    observed: Option<&ObservedSource<'_>>,
    task: &str,
    id: u64,
    source: &str,
) -> DiffProgress {
    let source = source.to_owned();
    if let Some(progress) = observed.and_then(|observed| reported_progress(observed, task, id)) {
        return DiffProgress { source, ..progress.clone() };
    }

    let waiting = match observed.filter(|observed| observed.is_alive) {
        None => format!("source {source} has no worker"),
        Some(observed) if observed.lacks_diff_support() => {
            format!("worker {} runs an earlier version that does not support diffs", observed.binding.worker)
        }
        Some(observed) => format!("worker {} has not reported on the diff yet", observed.binding.worker),
    };
    DiffProgress { id, source, stage: DiffStage::DiffRunning.into(), waiting, ..DiffProgress::default() }
}

/// Returns the stage of a diff as a whole. It is finished only if it has finished on every source.
pub(crate) fn overall_stage(sources: &[DiffProgress]) -> DiffStage {
    let any = |stage| sources.iter().any(|source| source.stage() == stage);
    // A stage that this version does not know reads as `DiffNone`. It counts as running, because it may not be an end.
    if any(DiffStage::DiffRunning) || any(DiffStage::DiffNone) {
        return DiffStage::DiffRunning;
    }
    let ends = [DiffStage::DiffFailed, DiffStage::DiffStopped, DiffStage::DiffFinished];
    ends.into_iter().find(|stage| any(*stage)).unwrap_or(DiffStage::DiffNone)
}

/// Returns the id of the task's diff if every source has reported its end, and that end is not recorded yet.
pub(crate) fn unrecorded_end(ctx: &LeaderContext, state: &State, task: &str) -> Option<u64> {
    let diff = &state.diff(task).filter(|diff| diff.ended_at_ms.is_none())?.desired;
    let stage = overall_stage(&observe_diff(ctx, state, task, diff.id, &diff.sources));
    (stage != DiffStage::DiffRunning).then_some(diff.id)
}
