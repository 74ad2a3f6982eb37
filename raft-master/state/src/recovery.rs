//! Recovery: the state of a lost cluster becomes that of a new one.
use dm_proto::worker::{MetaStage, Stage};

use crate::State;

/// The lost members may have given out epochs that this state does not have. The new ones begin so much higher.
const UNKNOWN_EPOCHS: u64 = 1 << 32;

/// Makes the state that of a new cluster with the workers and targets of the former one.
///
/// Every source is bound again, with an epoch above all that a target can have. That fences a worker which still follows the old cluster.
pub fn recovered(mut state: State, cluster_id: &str) -> State {
    let former = std::mem::replace(&mut state.cluster_id, cluster_id.to_owned());
    // The cluster may have been lost before its first command.
    if !former.is_empty() {
        state.former_clusters.push(former);
    }
    state.epoch_counter = state.epoch_counter.saturating_add(UNKNOWN_EPOCHS);
    // Whether the target's meta rows were removed already is not known. Continuing from them is safer than beginning again.
    state.meta_to_remove.clear();
    let subtasks = state.tasks.values_mut().flat_map(|task| task.subtasks.values_mut());
    for subtask in subtasks.filter(|s| s.meta != MetaStage::MetaCreated && s.begins_anew()) {
        subtask.remove_meta = false;
        subtask.start_time.clear();
        subtask.desired = Stage::Paused;
    }
    for source in state.sources.values_mut() {
        source.binding = None;
    }
    state
}

#[cfg(test)]
mod tests {
    use dm_proto::raft::{self, command::Body};

    use super::*;
    use crate::{apply, command, decode, encode};

    #[test]
    fn sources_are_bound_anew_above_every_epoch_of_the_former_cluster() {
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
        assert!(state.sources["s"].binding.as_ref().unwrap().epoch > UNKNOWN_EPOCHS);
    }
}
