//! What several task commands check or look up before they act.
use std::{collections::BTreeSet, sync::Arc};

use dm_proto::{
    config::{SourceConfig, TaskConfig, TaskMode},
    error::{Code, Error},
    worker::Stage,
};

use crate::context::LeaderContext;

/// The first cluster version in which a task can be stored first and started later.
pub(crate) const STORED_TASK_MIN_VERSION: u64 = 5;

/// Returns the stored, possibly encrypted, file of the task's latest start. That start may have covered only
/// some sources.
pub(crate) fn stored_config(ctx: &LeaderContext, task: &str) -> Option<Arc<str>> {
    ctx.state(|state| {
        let subtasks = state.tasks.get(task)?.subtasks.values();
        subtasks.max_by_key(|s| s.revision).map(|s| s.config.clone())
    })
}

/// Returns true if a start recreates a subtask in `stage` instead of resuming it. `resets_position` is true
/// if the start requests a new position. A running subtask is never recreated.
pub(crate) fn start_recreates_subtask(stage: Stage, resets_position: bool) -> bool {
    stage == Stage::Stopped || (resets_position && stage == Stage::Paused)
}

/// Fails if any of `sources` does not exist.
pub(crate) fn check_sources_exist(ctx: &LeaderContext, sources: &BTreeSet<String>) -> Result<(), Error> {
    let unknown: Vec<&String> =
        ctx.state(|state| sources.iter().filter(|id| !state.sources.contains_key(*id)).collect());
    if unknown.is_empty() {
        return Ok(());
    }

    let message = format!(
        "sources {unknown:?} not found: the task file refers to them, but they have not been created"
    );
    Err(Error::new(Code::TaskSourceUnknown, message))
}

/// Fails if any of the task's `sources` is disabled.
pub(crate) fn check_sources_enabled<'a>(
    ctx: &LeaderContext,
    task: &str,
    sources: impl IntoIterator<Item = &'a String>,
) -> Result<(), Error> {
    for id in sources {
        let stored = ctx.state(|state| state.sources.get(id).map(|s| s.config.clone()));
        if let Some(stored) = stored
            && !SourceConfig::parse(&ctx.open_config(&stored)?)?.enable
        {
            let message = format!("cannot start task {task}: source {id} is not enabled");
            return Err(Code::InvalidOperation.error(message).with_workaround(format!(
                "Enable the source with `POST /api/v1/sources/{id}/enable`, or set `enable: true` in its \
                 file and run `dmctl operate-source update FILE`."
            )));
        }
    }
    Ok(())
}

/// Rejects a start time unless the task is incremental. This runs before the task is stored, because every
/// later start would fail on the stored time.
pub(crate) fn check_start_time(config: &TaskConfig, start_time: &str) -> Result<(), Error> {
    if start_time.is_empty() || config.mode == TaskMode::Incremental {
        return Ok(());
    }

    let message = format!(
        "cannot start task {} at `{start_time}`: a start time requires an incremental task, but this task \
         copies the tables first",
        config.name
    );
    let workaround = "Start the task without a start time, or set `task-mode: incremental` in its file.";
    Err(Code::StartTimeInvalid.error(message).with_workaround(workaround))
}
