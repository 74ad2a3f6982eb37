//! Selects the running subtasks with which a new task could close a replication loop.
use std::collections::BTreeSet;

use dm_proto::worker::{RunningSubtask, Stage};

use crate::{api::workers::source_access::SourceAccess, context::LeaderContext};

/// The limit for all requests of one pre-check together. Each source's request has its own copy of the list, and sending
/// too much at once delays the leader's heartbeats.
const MAX_BYTES: usize = 1 << 20;

/// Lists the running subtasks of other tasks, starting with those that write to the address of one of `sources`.
///
/// Workers also detect a loop in the stream, so the list can omit subtasks that do not fit or whose files cannot be
/// decrypted.
pub(super) fn loop_candidates(
    ctx: &LeaderContext,
    task: &str,
    sources: &[SourceAccess],
) -> Vec<RunningSubtask> {
    let writers = tasks_that_write_to(ctx, sources);
    let stored = ctx.state(|state| {
        let mut others: Vec<_> = state.tasks.iter().filter(|(name, _)| *name != task).collect();
        others.sort_by_key(|(name, _)| !writers.contains(*name));
        let subtasks = others.into_iter().flat_map(|(_, other)| &other.subtasks);
        let running = subtasks.filter(|(_, subtask)| subtask.desired == Stage::Running);
        let with_source = running.filter_map(|(id, subtask)| {
            Some((id.clone(), state.sources.get(id)?.config.clone(), subtask.config.clone()))
        });
        with_source.collect::<Vec<_>>()
    });

    let mut candidates = Vec::new();
    let mut bytes = 0;
    for (source_id, source_file, task_file) in stored {
        let Ok(source_config) = ctx.open_config(&source_file) else { continue };
        let Ok(task_config) = ctx.open_config(&task_file) else { continue };
        bytes += (source_config.len() + task_config.len()) * sources.len();
        if bytes > MAX_BYTES {
            break;
        }
        candidates.push(RunningSubtask { source_id, source_config, task_config });
    }
    candidates
}

/// Returns the candidates that `worker` may receive. Their files have passwords, so a worker-only host gets only the
/// subtasks that it runs.
pub(super) fn candidates_for_worker(
    ctx: &LeaderContext,
    worker: &str,
    candidates: &[RunningSubtask],
) -> Vec<RunningSubtask> {
    if ctx.leader.workers.get(worker).is_some_and(|observation| !observation.is_worker_only) {
        return candidates.to_vec();
    }

    let is_own = |candidate: &&RunningSubtask| {
        ctx.binding(&candidate.source_id).is_some_and(|binding| binding.worker == worker)
    };
    candidates.iter().filter(is_own).cloned().collect()
}

fn tasks_that_write_to(ctx: &LeaderContext, sources: &[SourceAccess]) -> BTreeSet<String> {
    let summaries = &ctx.leader.config_summaries;
    let files = ctx.state(|state| summaries.stored_files(state));
    let (stored_sources, tasks) = summaries.summarise(files, &ctx.node.settings.vault);
    let addresses: BTreeSet<_> =
        sources.iter().filter_map(|source| Some(&stored_sources.get(&source.id)?.address)).collect();
    tasks.into_iter().filter(|(_, task)| addresses.contains(&task.target)).map(|(name, _)| name).collect()
}
