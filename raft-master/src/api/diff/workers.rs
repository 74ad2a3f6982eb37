//! Checks that the workers can run a diff.
use std::collections::BTreeMap;

use dm_proto::error::{Code, Error, shell_word};
use dm_state::State;

use crate::{api::forward::MAX_MESSAGE_BYTES, context::LeaderContext, status::ObservedSource};

/// The share of one worker's assignment that a diff may take. An assignment that is too large is not sent, which
/// would block all commands for that worker.
const MAX_ASSIGNED_BYTES: usize = MAX_MESSAGE_BYTES / 4;

/// Fails if the worker of one of `sources` does not support diffs, or could not receive this diff.
pub(crate) fn check_diff_workers(
    ctx: &LeaderContext,
    state: &State,
    task: &str,
    sources: &[String],
    tables: &[String],
) -> Result<(), Error> {
    let all_sources = state.tasks.get(task).into_iter().flat_map(|task| task.subtasks.keys());
    let files = all_sources.filter_map(|id| Some(id.len() + state.sources.get(id)?.config.len()));
    let subtask_bytes: usize = files.chain(sources.iter().chain(tables).map(String::len)).sum();

    let mut bytes_by_worker: BTreeMap<String, usize> = BTreeMap::new();
    for observed in sources.iter().filter_map(|id| ObservedSource::capture(ctx, state, id)) {
        let source = observed.id;
        let worker = &observed.binding.worker;
        if observed.lacks_diff_support() {
            let message = format!(
                "cannot compare task {task}: dm-worker {worker} of source {source} runs an earlier version \
                 that does not support diffs"
            );
            return Err(Code::DiffRejected.error(message).with_workaround("Upgrade the worker, then retry."));
        }

        let bytes = bytes_by_worker.entry(worker.clone()).or_default();
        *bytes += subtask_bytes;
        if *bytes > MAX_ASSIGNED_BYTES {
            let message = format!(
                "cannot compare so many sources of task {task} at once: dm-worker {worker} would receive \
                 more than {MAX_ASSIGNED_BYTES} bytes of configuration"
            );
            let task = shell_word(task);
            let source = shell_word(source);
            let workaround = format!("Select fewer sources, as in `dmctl diff {task} -s {source}`.");
            return Err(Code::DiffRejected.error(message).with_workaround(workaround));
        }
    }
    Ok(())
}
