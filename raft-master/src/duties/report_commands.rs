//! Derives Raft commands from the reports of the worker that owns a source.
use dm_proto::{
    raft::{DropVerdicts, RemoveOperator, SetMeta, SetShards, command::Body},
    worker::{MetaStage, SourceReport, SubtaskReport},
};
use dm_state::{SHARDS_SINCE, State, Subtask};

use crate::leader::oversized_shards_message;

/// The first cluster version in which a starting task adopts the meta rows that another cluster left on the
/// target.
const ADOPT_META_MIN_VERSION: u64 = 7;

/// Returns the commands that the report on one source requires and that are not committed yet. No command
/// exceeds `max_command` bytes.
pub(super) fn commands_from_report(state: &State, source: &SourceReport, max_command: usize) -> Vec<Body> {
    let mut commands = Vec::new();
    for subtask in &source.subtasks {
        let Some(stored) = state.subtask(&subtask.task, &source.source_id) else { continue };
        commands.extend(remove_applied_operators(stored, source, subtask));
        commands.extend(drop_stored_verdicts(stored, source, subtask));
        if stored.revision == subtask.task_revision {
            commands.extend(advance_meta_stage(state, stored, source, subtask));
            commands.extend(store_changed_shards(state, stored, source, subtask, max_command));
        }
    }
    commands
}

/// Returns the command that advances the subtask's [`MetaStage`] by one step, if the worker requests that
/// step.
fn advance_meta_stage(
    state: &State,
    stored: &Subtask,
    source: &SourceReport,
    subtask: &SubtaskReport,
) -> Option<Body> {
    let next = match stored.meta {
        MetaStage::MetaNone => MetaStage::MetaCreating,
        MetaStage::MetaCreating => MetaStage::MetaCreated,
        MetaStage::MetaCreated => return None,
    };
    if subtask.meta_wanted != next as i32 {
        return None;
    }

    let can_adopt = state.cluster_version >= ADOPT_META_MIN_VERSION;
    Some(Body::SetMeta(SetMeta {
        task: subtask.task.clone(),
        source_id: source.source_id.clone(),
        meta: next.into(),
        epoch: source.epoch,
        task_revision: subtask.task_revision,
        adopts: if can_adopt { subtask.meta_owner.clone() } else { String::new() },
    }))
}

/// Returns the commands that remove the binlog operators that the worker has applied.
fn remove_applied_operators(
    stored: &Subtask,
    source: &SourceReport,
    subtask: &SubtaskReport,
) -> impl Iterator<Item = Body> {
    subtask.operators_done.iter().filter(|id| stored.operators.has(**id)).map(|id| {
        Body::RemoveOperator(RemoveOperator {
            task: subtask.task.clone(),
            source_id: source.source_id.clone(),
            id: *id,
            ..RemoveOperator::default()
        })
    })
}

/// Returns the command that removes the operator's decisions on validation errors once the worker has stored
/// them on the target.
fn drop_stored_verdicts(stored: &Subtask, source: &SourceReport, subtask: &SubtaskReport) -> Option<Body> {
    let written = &subtask.validation.as_ref()?.verdicts_done;
    let verdicts = &stored.validation.as_ref()?.verdicts;
    let ids: Vec<u64> = verdicts.iter().map(|v| v.id).filter(|id| written.contains(id)).collect();
    if ids.is_empty() {
        return None;
    }
    Some(Body::DropVerdicts(DropVerdicts {
        task: subtask.task.clone(),
        source_id: source.source_id.clone(),
        ids,
    }))
}

/// Returns the command that stores changed shard definitions or a DDL statement that a shard has reached.
/// Returns `None` if the report is unchanged, incomplete or too large for `max_command`.
fn store_changed_shards(
    state: &State,
    stored: &Subtask,
    source: &SourceReport,
    subtask: &SubtaskReport,
    max_command: usize,
) -> Option<Body> {
    if state.cluster_version < SHARDS_SINCE {
        return None;
    }

    let reported = subtask.shards.as_ref()?;
    let shards = stored.shards.as_ref();
    // A report omits the tables while the replicated state has their current definitions. So a partial report is
    // usable only if its digest equals the stored digest.
    let complete = reported.whole || shards.is_some_and(|shards| shards.digest() == reported.digest);
    let changed = complete && !shards.is_some_and(|shards| shards.matches_report(reported));
    if !changed || oversized_shards_message(reported, max_command).is_some() {
        return None;
    }

    Some(Body::SetShards(SetShards {
        task: subtask.task.clone(),
        source_id: source.source_id.clone(),
        epoch: source.epoch,
        task_revision: subtask.task_revision,
        report: Some(reported.clone()),
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dm_proto::{
        raft,
        worker::{ErrorOperator, OperatorKind, Report, SubtaskReport},
    };
    use dm_state::{apply, command};

    use super::*;
    use crate::leader::{WorkerReport, owner_reports};

    /// Returns the commands that a report of worker `w` requires.
    fn commands(state: &State, incarnation: u64, report: Report) -> Vec<Body> {
        let reports = [WorkerReport { worker: "w".into(), incarnation, report: Arc::new(report) }];
        owner_reports(state, &reports)
            .flat_map(|source| commands_from_report(state, source, usize::MAX))
            .collect()
    }

    fn report(epoch: u64, task_revision: u64, wanted: MetaStage) -> Report {
        let subtask = SubtaskReport {
            task: "t".into(),
            task_revision,
            meta_wanted: wanted.into(),
            ..Default::default()
        };
        let source =
            SourceReport { source_id: "s".into(), epoch, subtasks: vec![subtask], ..Default::default() };
        Report { sources: vec![source], ..Default::default() }
    }

    /// Returns a state in which incarnation 5 of worker `w` owns source `s` with epoch 1 and runs task `t`.
    fn bound_state() -> State {
        let mut state = State::default();
        let (name, source_id, task) = ("w".to_owned(), "s".to_owned(), "t".to_owned());
        let sources = vec![source_id.clone()];
        for body in [
            Body::RegisterWorker(raft::RegisterWorker {
                name: name.clone(),
                address: "a:1".into(),
                incarnation: 5,
            }),
            Body::PutSource(raft::PutSource { source_id: source_id.clone(), ..Default::default() }),
            Body::StartTask(raft::StartTask { task, sources, ..Default::default() }),
            Body::Bind(raft::Bind { source_id, worker: name, incarnation: 5, ..Default::default() }),
        ] {
            apply(&mut state, &command(0, body)).unwrap();
        }
        state
    }

    #[test]
    fn only_the_next_stage_is_committed() {
        let mut state = bound_state();
        let ask = |state: &State, incarnation, epoch, revision, wanted| {
            commands(state, incarnation, report(epoch, revision, wanted))
        };
        assert_eq!(ask(&state, 5, 1, 1, MetaStage::MetaCreating).len(), 1);
        assert!(ask(&state, 6, 1, 1, MetaStage::MetaCreating).is_empty(), "another process");
        assert!(ask(&state, 5, 2, 1, MetaStage::MetaCreating).is_empty(), "another epoch");
        assert!(ask(&state, 5, 1, 2, MetaStage::MetaCreating).is_empty(), "another start");
        assert!(ask(&state, 5, 1, 1, MetaStage::MetaCreated).is_empty(), "not before CREATING");
        let creating = ask(&state, 5, 1, 1, MetaStage::MetaCreating).remove(0);
        apply(&mut state, &command(0, creating)).unwrap();
        assert!(ask(&state, 5, 1, 1, MetaStage::MetaCreating).is_empty(), "done already");
        assert_eq!(ask(&state, 5, 1, 1, MetaStage::MetaCreated).len(), 1);
    }

    #[test]
    fn an_applied_operator_is_removed_once_and_only_for_the_current_owner() {
        let mut state = bound_state();
        let operator = ErrorOperator {
            kind: OperatorKind::OperatorSkip.into(),
            file: "b.1".into(),
            pos: 4,
            ..Default::default()
        };
        let (task, source_id) = ("t".to_owned(), "s".to_owned());
        let set = raft::SetOperator { task, source_id, operator: Some(operator) };
        apply(&mut state, &command(0, Body::SetOperator(set))).unwrap();
        let id = state.tasks["t"].subtasks["s"].operators.iter().next().unwrap().id;
        let mut consumed = report(1, 1, MetaStage::MetaNone);
        consumed.sources[0].subtasks[0].operators_done = vec![id, id + 1];
        assert!(commands(&state, 6, consumed.clone()).is_empty(), "another process");
        let found = commands(&state, 5, consumed.clone());
        assert_eq!(found.len(), 1);
        for body in found {
            apply(&mut state, &command(0, body)).unwrap();
        }
        assert!(commands(&state, 5, consumed).is_empty(), "done already");
    }
}
