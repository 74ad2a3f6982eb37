//! Compares the subtasks of a restored state with the workers' last assignments.

use dm_failpoints::Safeguard;
use dm_proto::{
    error::Error,
    raft::{Hold, HoldVerdict},
    subtask_digest,
    worker::{Hello, LastAssignment, Stage},
};
use dm_state::{State, judge_subtask};

use crate::vault::Vault;

/// Returns the last assignments of a worker, the latest first. A worker of another cluster has none.
pub fn last_assignments_of<'a>(state: &State, hello: &'a Hello) -> &'a [LastAssignment] {
    let cluster = hello.seen.as_ref().map(|seen| &seen.cluster_id);
    let is_ours = cluster.is_some_and(|id| *id == state.cluster_id || state.former_clusters.contains(id));
    if is_ours { &hello.last_assignments } else { &[] }
}

/// Returns a verdict for each subtask that should run. `restored_epoch` is the epoch counter of the restored state.
pub fn judge_subtasks(
    state: &State,
    vault: &Vault,
    assignments: &[LastAssignment],
    restored_epoch: u64,
) -> Result<Vec<HoldVerdict>, Error> {
    let mut verdicts = Vec::new();
    for (task, source_id, subtask) in
        state.subtasks().filter(|(_, _, subtask)| subtask.desired == Stage::Running)
    {
        let Some(source) = state.sources.get(source_id) else { continue };
        let source_file = vault.open(&source.config)?;
        let task_file = vault.open(&subtask.config)?;
        let digest = subtask_digest(&source_file, &task_file, subtask.start_position.as_ref());

        let mut verdict =
            HoldVerdict { task: task.clone(), source_id: source_id.clone(), ..Default::default() };
        if Safeguard::ConfirmRestored.is_enabled() {
            verdict.set_hold(judge_subtask(assignments, restored_epoch, (task, source_id), &digest));
        }
        verdicts.push(verdict);
    }
    Ok(verdicts)
}

/// Returns why a restored subtask does not run, or `None` if it is not held.
pub fn describe_hold(hold: Hold) -> Option<&'static str> {
    Some(match hold {
        Hold::None => return None,
        Hold::Waiting => {
            "the masters were restored, and no worker has confirmed yet that the task was still running"
        }
        Hold::Stopped => "the task was stopped by a command that the restored masters lack",
        Hold::Paused => "the task was paused by a command that the restored masters lack",
        Hold::Changed => "the task or its source was changed by a command that the restored masters lack",
        Hold::Switched => "the task was in a cutover that the restored masters lack",
        Hold::NoWitness => {
            "no worker can confirm that the task was still running: the source's last worker is gone, was restarted \
             or cut off before the masters were lost, or runs an earlier version"
        }
    })
}
