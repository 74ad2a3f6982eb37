//! Commands for binlog operators (`dmctl binlog`).
use dm_proto::{
    raft,
    worker::{ErrorOperator, OperatorKind, Stage},
};

use crate::{
    incompatible::Incompatible,
    operators::{MAX_OPERATORS, MAX_STATEMENTS},
    outcome::{code, done, refused},
    state::State,
};

/// Sets the binlog operator for an event, replacing a different operator at the same position, and resumes
/// the subtask.
pub(super) fn set_operator(state: &mut State, c: &raft::SetOperator) -> Result<raft::Outcome, Incompatible> {
    let Some(requested) = &c.operator else {
        return Ok(refused(code::OPERATION_INVALID, "no operator is given"));
    };
    let kind = OperatorKind::try_from(requested.kind)
        .map_err(|_| Incompatible::UnknownValue { field: "operator kind", value: requested.kind })?;
    let needs_statements = match kind {
        OperatorKind::OperatorInvalid => return Ok(refused(code::OPERATION_INVALID, "no kind of operator")),
        OperatorKind::OperatorSkip
        | OperatorKind::OperatorOverwrite
        | OperatorKind::OperatorSkipStatements => false,
        OperatorKind::OperatorReplace | OperatorKind::OperatorInject => true,
    };
    let has_statements = !requested.sqls.is_empty();
    if has_statements != needs_statements || requested.sqls.len() > MAX_STATEMENTS {
        let message =
            format!("replace and inject take 1 to {MAX_STATEMENTS} statements, and skip takes none");
        return Ok(refused(code::OPERATION_INVALID, message));
    }
    if requested.file.is_empty() || requested.pos == 0 {
        return Ok(refused(code::OPERATION_INVALID, "an operator needs a binlog file and position"));
    }

    let id = state.revision_counter + 1;
    let subtasks = match state.subtasks_mut(&c.task, std::slice::from_ref(&c.source_id)) {
        Ok(subtasks) => subtasks,
        Err(outcome) => return Ok(outcome),
    };
    let Some(subtask) = subtasks.get_mut(&c.source_id) else {
        return Ok(refused(code::TASK_NOT_EXIST, format!("task {} is not on {}", c.task, c.source_id)));
    };

    let existing = subtask.operators.at(&requested.file, requested.pos);
    let is_already_pending = existing.is_some_and(|o| {
        o.kind == requested.kind
            && o.sqls == requested.sqls
            && o.server == requested.server
            && (o.gtid == requested.gtid || requested.gtid.is_empty())
    });
    if existing.is_none() && subtask.operators.len() >= MAX_OPERATORS {
        let message = format!("{MAX_OPERATORS} operators are pending; revert those that are not needed");
        return Ok(refused(code::OPERATION_INVALID, message));
    }

    // Resume the subtask even if the operator is already pending.
    subtask.set_desired(Stage::Running);
    subtask.resume_serial += 1;
    if !is_already_pending {
        subtask.operators.put(ErrorOperator { id, ..requested.clone() });
        // Ids come from the counter of task revisions, so that they are unique and only grow.
        state.revision_counter = id;
    }
    Ok(done(true, 0))
}

/// Removes a binlog operator by id, or by position if the id is 0.
pub(super) fn remove_operator(state: &mut State, c: &raft::RemoveOperator) -> raft::Outcome {
    let Some(subtask) = state.subtask_mut(&c.task, &c.source_id) else { return done(false, 0) };

    let removed = subtask.operators.retain(|o| match c.id {
        0 => o.file != c.file || o.pos != c.pos,
        id => o.id != id,
    });
    done(removed, 0)
}
