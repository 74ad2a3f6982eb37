//! Lists the sources that a command affects, so the leader recomputes no others. An unlisted command affects everything.

use dm_proto::{
    raft::{self, command::Body},
    worker::Stage,
};

use crate::state::State;

/// Returns the sources whose assignments can change when `body` is applied to `state`, or `None` for all workers.
pub fn affected_sources(state: &State, body: &Body) -> Option<Vec<String>> {
    match body {
        Body::Note(_) | Body::PutDocument(_) | Body::RevokeKeys(_) => Some(Vec::new()),
        Body::Bind(raft::Bind { source_id, .. })
        | Body::Unbind(raft::Unbind { source_id, .. })
        | Body::SetRelay(raft::SetRelay { source_id, .. }) => Some(vec![source_id.clone()]),
        // Diffs and cutovers carry the files of other sources. So replacing a file, or changing a source that a cutover
        // uses, affects all workers.
        Body::PutSource(raft::PutSource { source_id, replaces: false, .. })
        | Body::RemoveSource(raft::RemoveSource { source_id })
            if !state.cutovers.values().any(|cutover| cutover.uses_source(source_id)) =>
        {
            Some(vec![source_id.clone()])
        }
        Body::SetStage(raft::SetStage { task, sources, .. })
        | Body::SetLoadLimit(raft::SetLoadLimit { task, sources, .. })
        | Body::SetValidation(raft::SetValidation { task, sources, .. }) => {
            sources_of_task(state, task, sources)
        }
        Body::SetMeta(raft::SetMeta { task, source_id, .. })
        | Body::SetOperator(raft::SetOperator { task, source_id, .. })
        | Body::RemoveOperator(raft::RemoveOperator { task, source_id, .. }) => {
            sources_of_task(state, task, std::slice::from_ref(source_id))
        }
        Body::RemoveSubtasks(raft::RemoveSubtasks { task, .. })
        | Body::SetShards(raft::SetShards { task, .. })
        | Body::StartDiff(raft::StartDiff { task, .. })
        | Body::EndDiff(raft::EndDiff { task, .. }) => sources_of_task(state, task, &[]),
        Body::StartTask(c) => Some([sources_of_task(state, &c.task, &[])?, c.sources.clone()].concat()),
        _ => None,
    }
}

/// Returns whether a command can change the workers, the sources or their bindings, or where a source may run.
pub fn affects_placement(state: &State, body: &Body) -> bool {
    // A source stays unbound while its subtasks are held. Setting their stage ends the hold, so the scheduler may then
    // have to bind the source. A subtask that was only stored begins to need its credentials.
    if let Body::SetStage(c) = body {
        let mut subtasks = state.tasks.get(&c.task).into_iter().flat_map(|task| &task.subtasks);
        return subtasks
            .any(|(id, subtask)| subtask.desired == Stage::Stopped || state.binding(id).is_none());
    }

    !matches!(
        body,
        Body::Note(_)
            | Body::PutDocument(_)
            | Body::SetLoadLimit(_)
            | Body::SetValidation(_)
            | Body::SetMeta(_)
            | Body::SetShards(_)
    )
}

/// Returns the `selected` sources of a task, or all of them if none is selected or its shards depend on each other.
/// Returns `None`, which stands for all workers, if the task has a cutover or is a reverse task.
fn sources_of_task(state: &State, name: &str, selected: &[String]) -> Option<Vec<String>> {
    if state.cutover_of(name).is_some() || state.cutovers.contains_key(name) {
        return None;
    }

    let Some(task) = state.tasks.get(name) else { return Some(Vec::new()) };
    let is_sharded = task.subtasks.values().any(|subtask| subtask.shards.is_some());
    Some(if selected.is_empty() || is_sharded {
        task.subtasks.keys().cloned().collect()
    } else {
        selected.to_vec()
    })
}
