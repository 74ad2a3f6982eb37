//! Commands for continuous validation. They take precedence over the task file.
use dm_proto::{
    raft,
    worker::{RowVerdict, RowVerdictKind, Stage, Validation},
};

use crate::{
    incompatible::Incompatible,
    outcome::{code, done, refused},
    state::State,
};

/// Maximum number of pending verdicts per subtask. A verdict is pending until the worker has written it to
/// the target.
pub const MAX_VERDICTS: usize = 1000;

/// Starts or stops validation. A different mode or start time restarts it under a new revision.
pub(super) fn set_validation(
    state: &mut State,
    c: &raft::SetValidation,
) -> Result<raft::Outcome, Incompatible> {
    let unknown = Incompatible::UnknownValue { field: "stage", value: c.stage };
    let stage = Stage::try_from(c.stage).map_err(|_| unknown)?;
    if !matches!(stage, Stage::Running | Stage::Stopped) {
        let message = format!("a validation can't be asked to be {}", stage.as_str_name());
        return Ok(refused(code::STAGE_INVALID, message));
    }

    // The revision must be unique even across removed tasks, because the target stores it.
    let revision = state.revision_counter + 1;
    let subtasks = match state.subtasks_mut(&c.task, &c.sources) {
        Ok(subtasks) => subtasks,
        Err(outcome) => return Ok(outcome),
    };

    let mut changed = false;
    let mut started = false;
    for (_, subtask) in subtasks.iter_mut().filter(|(id, _)| c.sources.is_empty() || c.sources.contains(id)) {
        let validation = subtask.validation.get_or_insert_with(Validation::default);
        let differs = |given: &String, current: &String| !given.is_empty() && given != current;
        let starts = stage == Stage::Running
            && (validation.stage() != Stage::Running
                || differs(&c.start_time, &validation.start_time)
                || differs(&c.mode, &validation.mode));
        if starts {
            validation.revision = revision;
            started = true;
            validation.start_time.clone_from(&c.start_time);
        }
        if !c.mode.is_empty() {
            validation.mode.clone_from(&c.mode);
        }
        changed |= starts || validation.stage() != stage;
        validation.set_stage(stage);
    }

    if started {
        state.revision_counter = revision;
    }
    Ok(done(changed, 0))
}

/// Queues the operator's verdict (ignore, resolve or clear) on a range of validation errors, for the workers
/// of the listed sources to write to the target. An empty list selects no source.
pub(super) fn judge_rows(state: &mut State, c: &raft::JudgeRows) -> Result<raft::Outcome, Incompatible> {
    let verdict = c.verdict.unwrap_or_default();
    let kind = RowVerdictKind::try_from(verdict.kind)
        .map_err(|_| Incompatible::UnknownValue { field: "kind of verdict", value: verdict.kind })?;
    if kind == RowVerdictKind::VerdictNone || verdict.first == 0 || verdict.last < verdict.first {
        return Ok(refused(code::OPERATION_INVALID, "a verdict needs a kind and ids of errors"));
    }

    let id = state.revision_counter + 1;
    let subtasks = match state.subtasks_mut(&c.task, &c.sources) {
        Ok(subtasks) => subtasks,
        Err(outcome) => return Ok(outcome),
    };

    let full = |v: &Option<Validation>| v.as_ref().is_some_and(|v| v.verdicts.len() >= MAX_VERDICTS);
    if subtasks.values().any(|s| full(&s.validation)) {
        let message = format!(
            "{MAX_VERDICTS} verdicts wait for the target; they are taken up when task {} runs",
            c.task
        );
        return Ok(refused(code::OPERATION_INVALID, message));
    }

    let mut changed = false;
    // The command names only sources whose validation has found errors.
    for (_, subtask) in subtasks.iter_mut().filter(|(id, _)| c.sources.contains(id)) {
        let verdicts = &mut subtask.validation.get_or_insert_with(Validation::default).verdicts;
        // The same verdict twice in a row counts once.
        let is_repeated = verdicts.last().is_some_and(|last| RowVerdict { id: last.id, ..verdict } == *last);
        if !is_repeated {
            verdicts.push(RowVerdict { id, ..verdict });
            changed = true;
        }
    }

    if changed {
        // Ids come from the counter of task revisions, as those of operators do.
        state.revision_counter = id;
    }
    Ok(done(changed, 0))
}

/// Removes the pending verdicts with the given ids.
pub(super) fn drop_verdicts(state: &mut State, c: &raft::DropVerdicts) -> raft::Outcome {
    let subtask = state.tasks.get_mut(&c.task).and_then(|t| t.subtasks.get_mut(&c.source_id));
    let Some(validation) = subtask.and_then(|s| s.validation.as_mut()) else { return done(false, 0) };
    let before = validation.verdicts.len();
    validation.verdicts.retain(|v| !c.ids.contains(&v.id));
    done(validation.verdicts.len() != before, 0)
}

/// Sets or clears the binlog position and GTID set of the validation's cutover.
pub(super) fn set_cutover(state: &mut State, c: &raft::SetCutover) -> raft::Outcome {
    let subtasks = match state.subtasks_mut(&c.task, &c.sources) {
        Ok(subtasks) => subtasks,
        Err(outcome) => return outcome,
    };

    let mut changed = false;
    for (_, subtask) in subtasks.iter_mut().filter(|(id, _)| c.sources.is_empty() || c.sources.contains(id)) {
        if subtask.validation.is_none() && c.binlog.is_empty() && c.gtid.is_empty() {
            continue;
        }
        let validation = subtask.validation.get_or_insert_with(Validation::default);
        changed |= validation.cutover_binlog != c.binlog || validation.cutover_gtid != c.gtid;
        validation.cutover_binlog.clone_from(&c.binlog);
        validation.cutover_gtid.clone_from(&c.gtid);
    }
    done(changed, 0)
}
