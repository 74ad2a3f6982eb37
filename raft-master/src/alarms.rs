//! The conditions under which a cluster accepts no changes until the operator has made a decision.

use dm_proto::{
    error::{Code, Error},
    raft::command::Body,
};
use dm_state::State;

/// Returns the error of a cluster that has lost an entry that a worker has seen.
pub fn lost_history_error(state: &State) -> Option<Error> {
    let lost = state.lost_entry.as_ref()?;
    let entry = lost.seen.as_ref()?.describe_last_entry();
    Some(Code::HistoryLost.error(format!(
        "worker {} has seen {entry}, which the masters' log lacks: a master's disk has gone back in time. Running \
         tasks continue, but the cluster accepts no changes and cannot move sources",
        lost.worker
    )))
}

/// Returns the error of a cluster that another one has replaced.
pub fn retirement_error(state: &State) -> Option<Error> {
    let State { cluster_id, retirement, .. } = state;
    if retirement.is_empty() {
        return None;
    }
    Some(Code::ClusterRetired.error(format!("cluster {cluster_id} is retired: {retirement}")))
}

/// Returns why the cluster accepts no changes, if that is so.
pub fn active_alarm(state: &State) -> Option<Error> {
    retirement_error(state).or_else(|| lost_history_error(state))
}

/// Returns whether a command is allowed during an alarm. An allowed command either ends the alarm, or cannot make a
/// worker write.
pub fn is_allowed_during_alarm(body: &Body) -> bool {
    matches!(
        body,
        Body::AcceptHistory(_)
            | Body::SetRetired(_)
            | Body::RegisterWorker(_)
            | Body::RevokeKeys(_)
            | Body::RaiseVersion(_)
            | Body::Note(_)
    )
}
