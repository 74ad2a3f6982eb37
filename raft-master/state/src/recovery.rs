//! Turns the state of a lost cluster into the state of a new cluster.
use dm_proto::{
    pb::CutoverStage,
    worker::{LogHistory, MetaStage, Stage},
};

use crate::{
    cutover_lookup::set_desired,
    diff::DIFFS_SINCE,
    holds::{HOLDS_SINCE, hold_cutovers, hold_subtasks},
    state::State,
};

/// How far recovery advances epochs and diff ids. The lost members may have assigned values that this state
/// does not contain.
const RECOVERY_EPOCH_GAP: u64 = 1 << 32;

/// Returns the state of a new cluster that inherits the workers and targets of the lost cluster. Pending
/// requests to discard a checkpoint (`--remove-meta`, `--start-time`) are cancelled, and their subtasks are
/// paused. The other running subtasks and the cutovers are held; see `holds.rs`.
///
/// Every source is unbound, and is later rebound with an epoch above any that a target can hold. That fences
/// a worker that still follows the lost cluster.
pub fn recovered(mut state: State, cluster_id: &str) -> State {
    let previous = std::mem::replace(&mut state.cluster_id, cluster_id.to_owned());
    // The cluster may have been lost before its first command.
    if !previous.is_empty() {
        state.former_clusters.push(previous);
    }

    state.history = LogHistory::default();
    state.retirement.clear();
    // A master that would ignore the holds must not join, so the cluster version is raised. That is safe, because the
    // new cluster's only master runs this program.
    state.cluster_version = state.cluster_version.max(HOLDS_SINCE);
    supersede_lost_changes(&mut state);
    state
}

/// Makes a state safe to continue from although workers and targets may have seen later changes.
pub(crate) fn supersede_lost_changes(state: &mut State) {
    state.lost_entry = None;
    let restored_epoch = state.epoch_counter;
    state.epoch_counter = state.epoch_counter.saturating_add(RECOVERY_EPOCH_GAP);
    if state.cluster_version >= DIFFS_SINCE {
        state.last_diff_id = state.last_diff_id.saturating_add(RECOVERY_EPOCH_GAP);
    }

    // A repair that the lost cluster has stopped or replaced must not run again.
    for task in state.tasks.values_mut() {
        task.diff = None;
    }

    // The meta rows on the target may already have been removed and created again. Resuming from them is safer than
    // starting over, so all pending requests to discard a checkpoint are cancelled.
    state.meta_to_remove.clear();
    let subtasks = state.tasks.values_mut().flat_map(|task| task.subtasks.values_mut());
    for subtask in subtasks.filter(|s| s.meta != MetaStage::MetaCreated && s.starts_from_scratch()) {
        subtask.remove_meta = false;
        subtask.start_time.clear();
        subtask.set_desired(Stage::Paused);
    }

    for source in state.sources.values_mut() {
        source.binding = None;
    }

    // Masters of earlier versions apply `accept-history` without holds, and all masters must reach the same state. So
    // nothing is held until the cluster version has holds.
    let has_holds = state.cluster_version >= HOLDS_SINCE;
    if has_holds {
        hold_cutovers(state);
    }
    abandon_running_cutovers(state);
    if has_holds {
        hold_subtasks(state, restored_epoch);
    }
}

/// Ends the cutovers that were in progress, and pauses their tasks. The lost members may have committed later steps, so
/// both undoing and completing a switch could open a second side.
fn abandon_running_cutovers(state: &mut State) {
    let mut channels = Vec::new();
    for cutover in state.cutovers.values_mut().filter(|cutover| !cutover.stage().is_settled()) {
        let text = "The cluster was recovered during the cutover. Check by hand which side accepts writes.";
        cutover.enter(CutoverStage::CutoverFinished, 0, text);

        // A finished cutover does not keep its reverse tasks from resuming, so those that must not run are removed.
        state
            .tasks
            .retain(|task, _| !(cutover.status.reverse_tasks.contains(task) && cutover.has_ended(task)));
        channels.extend(cutover.running_channels());
    }
    set_desired(state, &channels, Stage::Paused);
}

#[cfg(test)]
mod tests {
    use dm_proto::raft::{self, command::Body};

    use super::*;
    use crate::{apply, command, decode, encode};

    #[test]
    fn sources_are_rebound_above_every_epoch_of_the_lost_cluster() {
        let mut state = State::default();
        let mut run = |body| apply(&mut state, &command(0, body)).unwrap();
        run(Body::InitCluster(raft::InitCluster { cluster_id: "old".into(), cluster_version: 4 }));
        run(Body::RegisterWorker(raft::RegisterWorker {
            name: "w".into(),
            address: "a:1".into(),
            incarnation: 7,
        }));
        run(Body::PutSource(raft::PutSource {
            source_id: "s".into(),
            config: "c".into(),
            ..raft::PutSource::default()
        }));
        let bind =
            raft::Bind { source_id: "s".into(), worker: "w".into(), incarnation: 7, ..raft::Bind::default() };
        run(Body::Bind(bind.clone()));

        let mut state = recovered(recovered(state, "new"), "newest");
        assert_eq!(
            (&*state.cluster_id, &state.former_clusters[..]),
            ("newest", &["old".to_owned(), "new".into()][..])
        );
        assert!(state.sources["s"].binding.is_none() && state.workers.contains_key("w"));
        assert_eq!(decode(&encode(&state)).unwrap(), state);
        apply(&mut state, &command(0, Body::Bind(bind))).unwrap();
        assert!(state.sources["s"].binding.as_ref().unwrap().epoch > RECOVERY_EPOCH_GAP);
    }
}
