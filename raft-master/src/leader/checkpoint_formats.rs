//! Explains why a source is not assigned to workers of an earlier version.
use dm_proto::error::{Code, Error, with_task};
use dm_state::State;

/// Returns an error if none of `workers` can read the checkpoints of the source. Returns `None` if one of
/// them can, or if none has reported its format.
pub fn workers_too_old_error(state: &State, source_id: &str, workers: &[String]) -> Option<Error> {
    let (task, latest) = state.tasks_of(source_id).max_by_key(|(_, subtask)| subtask.checkpoint_format)?;
    let format = latest.checkpoint_format;
    let read = workers.iter().filter_map(|name| state.workers.get(name)).map(|w| w.checkpoint_format).max();
    let read = read.filter(|read| (1..format).contains(read))?;

    let message = format!(
        "the checkpoint of task {task} on source {source_id} may have format {format}, written by a later version: run that \
         one; dm-worker {} reads up to format {read}",
        workers.join(", ")
    );
    let remedy = with_task(Code::WorkerTooOld.entry().workaround, task);
    Some(Error::new(Code::WorkerTooOld, message).with_workaround(remedy))
}
