//! Explains why a cutover does not advance.
use std::time::Instant;

use dm_proto::{
    error::{Code, Error},
    pb::CutoverStage,
};
use dm_state::{Binding, Condition, Cutover, State};

use super::{observation::Observation, workers::ObservedWorkers};

/// A stage in which no side may accept writes counts as stalled after this time, even without an error.
const MAX_OPENING_MS: u64 = 60_000;

/// Returns why the cutover's stage does not advance or, in a settled stage, why its idle side is not watched.
pub fn cutover_stall(
    state: &State,
    workers: &ObservedWorkers,
    cutover: &Cutover,
    now_ms: u64,
) -> Option<Error> {
    if !cutover.is_active() {
        return None;
    }

    let task = &cutover.status.task;
    let source = cutover.coordinating_source();
    let stall =
        |message: String, advice: &'static str| Code::CutoverFailed.error(message).with_workaround(advice);

    let Some((Binding { worker, epoch, .. }, observation)) = live_owner(state, workers, source) else {
        let message = format!("source {source} has no worker to run the cutover of task {task}");
        return Some(stall(message, "Start a dm-worker. It continues the cutover automatically."));
    };
    if observation.runs_cutovers == Some(false) {
        let message =
            format!("dm-worker {worker} runs an earlier version that cannot run the cutover of task {task}");
        return Some(stall(message, "Upgrade or stop that worker."));
    }

    let mut reports = observation.source(source, *epoch).into_iter().flat_map(|source| &source.cutovers);
    if let Some(error) = reports.find(|report| report.id == cutover.status.id).and_then(|r| r.error.clone()) {
        return Some(error.into());
    }

    let stage = cutover.stage();
    let is_opening = matches!(stage, CutoverStage::CutoverOpening | CutoverStage::CutoverUndoing);
    if !is_opening || now_ms.saturating_sub(cutover.stage_since_ms()) <= MAX_OPENING_MS {
        return None;
    }
    let stage = stage.label();
    let seconds = MAX_OPENING_MS / 1000;
    let message =
        format!("the cutover of task {task} on dm-worker {worker} has been {stage} for over {seconds} s");
    Some(stall(message, "Check the worker's log. Restarting the worker repeats the stage."))
}

fn live_owner<'a>(
    state: &'a State,
    workers: &ObservedWorkers,
    source: &str,
) -> Option<(&'a Binding, Observation)> {
    let binding = state.binding(source)?;
    if workers.condition(&binding.worker, Instant::now()) == Condition::Dead {
        return None;
    }
    Some((binding, workers.get(&binding.worker)?))
}
