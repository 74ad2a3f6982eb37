//! The history of the log, and the alarm for an entry that a worker has seen and the masters have lost.

use dm_proto::{
    raft::{AcceptHistory, Outcome, WitnessedEntry},
    worker::Stage,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    holds::resolve_holds, incompatible::Incompatible, outcome::done, recovery::supersede_lost_changes,
    state::State,
};

/// The first cluster version that records the history, compares states, and can be retired.
pub const HISTORY_SINCE: u64 = 12;

impl State {
    /// Records that a log entry was applied. Membership changes and the first entry of a leader have no `command`.
    pub fn record_entry(&mut self, term: u64, index: u64, command: Option<&[u8]>) {
        if self.cluster_version >= HISTORY_SINCE {
            self.history.record(term, index, || command.map_or(0, xxh3_64));
        }
    }
}

/// Raises the alarm if the history lacks the entry that a worker has seen.
///
/// The leader cannot decide that alone, because a deposed leader also lacks entries that workers have seen. This
/// command is committed after the entry, so any intact log contains the entry by the time that the command is applied.
pub(crate) fn report_lost_entry(state: &mut State, c: &WitnessedEntry) -> Outcome {
    let is_lost = c.seen.as_ref().is_some_and(|seen| !state.history.supersedes(seen));
    let is_new = is_lost && state.lost_entry.is_none();
    if is_new {
        state.lost_entry = Some(c.clone());
    }
    done(is_new, 0)
}

/// Clears the alarm, and starts a new generation of the history, which the workers follow regardless of the entries
/// that they have seen. Also unbinds all sources, applies the command's verdicts and pauses the subtasks that it lists.
pub(crate) fn accept_history(state: &mut State, c: &AcceptHistory) -> Result<Outcome, Incompatible> {
    let Some(lost) = &state.lost_entry else { return Ok(done(false, 0)) };
    let seen = lost.seen.as_ref().map_or(0, |seen| seen.generation);
    state.history.generation = state.history.generation.max(seen).saturating_add(1);

    supersede_lost_changes(state);
    resolve_holds(state, &c.verdicts)?;

    for key in &c.pause {
        if let Some(subtask) = state.subtask_mut(&key.task, &key.source_id)
            && subtask.desired == Stage::Running
        {
            subtask.set_desired(Stage::Paused);
        }
    }
    Ok(done(true, 0))
}
