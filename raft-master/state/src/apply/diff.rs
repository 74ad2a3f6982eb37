//! Commands about the diff of a task.
use dm_proto::{
    pb::DiffMode,
    raft::{self, Outcome},
    worker::DesiredDiff,
};

use crate::{
    diff::Diff,
    incompatible::Incompatible,
    outcome::{code, done, refused},
    state::State,
};

/// Starts a diff, or attaches to an active diff with the same mode and selection. Any other active diff causes a
/// rejection, unless that diff is automatic, in which case it is replaced.
///
/// An automatic start does nothing if a diff is active, or if the last diff is not the `previous_id` that the proposer
/// has seen.
pub(super) fn start_diff(
    state: &mut State,
    c: &raft::StartDiff,
    proposed_at_ms: u64,
) -> Result<Outcome, Incompatible> {
    let unknown = Incompatible::UnknownValue { field: "diff mode", value: c.mode };
    let mode = DiffMode::try_from(c.mode).map_err(|_| unknown)?;
    let sources: Vec<String> = match state.subtasks_mut(&c.task, &c.sources) {
        Ok(all) => all.keys().filter(|id| c.sources.is_empty() || c.sources.contains(id)).cloned().collect(),
        Err(outcome) => return Ok(outcome),
    };

    let current = &mut state.tasks.entry(c.task.clone()).or_default().diff;
    match current {
        Some(diff) if c.automatic && (diff.is_active() || diff.desired.id != c.previous_id) => {
            return Ok(done(false, 0));
        }
        Some(diff) if diff.is_active() && diff.matches(mode, &sources, &c.tables) => {
            // A user waits for the result, so the diff stops being automatic and other diffs cannot replace it.
            let was_automatic = diff.automatic;
            diff.automatic = false;
            return Ok(done(was_automatic, 0));
        }
        Some(diff) if diff.is_active() && !diff.automatic => {
            return Ok(refused(code::DIFF_REJECTED, format!("task {} has another diff", c.task)));
        }
        _ => {}
    }

    // Targets store results by id and outlive clusters. With a plain counter, a new cluster would take the
    // result of an earlier cluster's diff for its own. So an id is never lower than the time of the proposal.
    state.last_diff_id = state.last_diff_id.saturating_add(1).max(proposed_at_ms);
    let desired = DesiredDiff {
        id: state.last_diff_id,
        mode: c.mode,
        tables: c.tables.clone(),
        sources,
        stopped: false,
        started_at_ms: proposed_at_ms,
    };
    *current = Some(Diff { desired, automatic: c.automatic, ended_at_ms: None });
    Ok(done(true, 0))
}

/// Stops diff `id`, and records its end if `ended_at_ms` is given. A diff that has ended is stopped too, so that a
/// failed repair does not run again when its source moves. Ignores a diff that has ended or been replaced.
pub(super) fn stop_diff(state: &mut State, task: &str, id: u64, ended_at_ms: Option<u64>) -> Outcome {
    let Some(task) = state.tasks.get_mut(task) else { return done(false, 0) };
    let Some(diff) = task.diff.as_mut().filter(|diff| diff.desired.id == id && diff.ended_at_ms.is_none())
    else {
        return done(false, 0);
    };

    let changed = diff.is_active() || ended_at_ms.is_some();
    diff.desired.stopped = true;
    diff.ended_at_ms = ended_at_ms;

    let is_full = diff.desired.tables.is_empty() && diff.desired.sources.len() == task.subtasks.len();
    task.had_full_diff |= is_full;
    done(changed, 0)
}
