//! Says why a worker of an earlier version does not get a source.
use dm_proto::error::{Code, Error, with_task};
use dm_state::State;

/// Why none of these workers may have the source. `None` where one of them may, or no format is known of any.
pub fn too_old(state: &State, source_id: &str, workers: &[String]) -> Option<Error> {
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
