//! The phase that the migration of each task has reached.
use std::collections::BTreeMap;

use dm_proto::{
    config::TaskMode,
    pb::{Cutover, CutoverStage, MigrationPhase, MigrationView, SubtaskState, SubtaskView},
};
use dm_state::State;

use crate::leader::{SourceSummary, TaskSummary};

/// Returns a view for each task in `subtasks`, which are sorted by task. A reverse task has no view, because it belongs
/// to the migration that it reverses.
pub(super) fn migration_views(
    subtasks: &[SubtaskView],
    state: &State,
    sources: &BTreeMap<String, SourceSummary>,
    tasks: &BTreeMap<String, TaskSummary>,
) -> Vec<MigrationView> {
    let mut views = Vec::new();
    for subtasks in subtasks.chunk_by(|a, b| a.task == b.task) {
        let task = &subtasks[0].task;
        let Some(summary) = tasks.get(task) else { continue };
        // A finish removes the task, so a finished cutover is that of an earlier task with the same name.
        let cutover = state.cutover_of(task).map(|cutover| &cutover.status);
        let cutover = cutover.filter(|cutover| cutover.stage() != CutoverStage::CutoverFinished);
        if cutover.is_some_and(|cutover| cutover.task != *task) {
            continue;
        }

        // A restored record may name the wrong side, so it determines nothing until the servers confirm it.
        let is_held = state.has_held_cutover(task);
        let phases = phases_of_mode(&summary.mode);
        let phase =
            if is_held { MigrationPhase::PhaseUnknown } else { task_phase(subtasks, cutover, phases) };
        let source_summaries = subtasks.iter().filter_map(|subtask| sources.get(&subtask.source));
        views.push(MigrationView {
            task: task.clone(),
            phase: phase.into(),
            phases: phases.iter().map(|&phase| phase.into()).collect(),
            source_addresses: source_summaries.map(|source| source.address.clone()).collect(),
            target_address: summary.target.clone(),
            databases: summary.databases.selected.iter().cloned().collect(),
            routed_databases: summary.databases.routed.iter().cloned().collect(),
            target_in_charge: !is_held && cutover.is_some_and(Cutover::target_in_charge),
        });
    }
    views
}

fn phases_of_mode(mode: &str) -> &'static [MigrationPhase] {
    use MigrationPhase::{PhaseCheck, PhaseCopy, PhaseFinish, PhaseSwitch, PhaseVerify};
    if mode == TaskMode::Incremental.as_str() {
        &[PhaseCheck, PhaseVerify, PhaseSwitch, PhaseFinish]
    } else if mode == TaskMode::Full.as_str() || mode == TaskMode::Load.as_str() {
        &[PhaseCheck, PhaseCopy, PhaseVerify]
    } else {
        &[PhaseCheck, PhaseCopy, PhaseVerify, PhaseSwitch, PhaseFinish]
    }
}

/// Returns the phase of the cutover if it has taken over, and otherwise that of the slowest source.
fn task_phase(
    subtasks: &[SubtaskView],
    cutover: Option<&Cutover>,
    phases: &[MigrationPhase],
) -> MigrationPhase {
    match cutover.map(|cutover| (cutover.stage(), cutover.target_in_charge())) {
        Some((CutoverStage::CutoverFinishing, _)) => MigrationPhase::PhaseFinish,
        Some((stage, _)) if !stage.is_settled() => MigrationPhase::PhaseSwitch,
        Some((_, true)) => MigrationPhase::PhaseFinish,
        _ => subtasks.iter().map(|subtask| subtask_phase(subtask, phases)).min().unwrap_or_default(),
    }
}

fn subtask_phase(subtask: &SubtaskView, phases: &[MigrationPhase]) -> MigrationPhase {
    if subtask.state() == SubtaskState::NotStarted {
        return MigrationPhase::PhaseCheck;
    }
    let is_done = subtask.state() == SubtaskState::Done;
    if subtask.state() == SubtaskState::Loading
        || (subtask.load.is_some() && subtask.verification.is_none() && !is_done)
    {
        return MigrationPhase::PhaseCopy;
    }

    let Some(tables) = &subtask.verification else {
        let has_progress = is_done || !subtask.position.is_empty();
        return if has_progress { MigrationPhase::PhaseVerify } else { MigrationPhase::PhaseUnknown };
    };
    let unverified = tables.never_verified + tables.outdated + tables.different + tables.not_compared;
    if unverified > 0 || tables.verified == 0 {
        MigrationPhase::PhaseVerify
    } else if phases.contains(&MigrationPhase::PhaseSwitch) {
        MigrationPhase::PhaseSwitch
    } else {
        MigrationPhase::PhaseDone
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::{CutoverOptions, Verification};

    use super::*;

    fn subtask(state: SubtaskState, verification: Option<Verification>) -> SubtaskView {
        SubtaskView { state: state.into(), verification, ..Default::default() }
    }

    fn verified() -> SubtaskView {
        subtask(SubtaskState::Replicating, Some(Verification { verified: 2, ..Default::default() }))
    }

    #[test]
    fn the_slowest_source_determines_the_phase() {
        let incomplete = Verification { verified: 2, not_compared: 1, ..Default::default() };
        for (other, expected) in [
            (subtask(SubtaskState::NoWorker, None), MigrationPhase::PhaseUnknown),
            (subtask(SubtaskState::NotStarted, None), MigrationPhase::PhaseCheck),
            (subtask(SubtaskState::Loading, None), MigrationPhase::PhaseCopy),
            (subtask(SubtaskState::Replicating, Some(incomplete)), MigrationPhase::PhaseVerify),
            (verified(), MigrationPhase::PhaseSwitch),
        ] {
            assert_eq!(task_phase(&[verified(), other], None, phases_of_mode("all")), expected);
        }
        assert_eq!(task_phase(&[verified()], None, phases_of_mode("full")), MigrationPhase::PhaseDone);
    }

    #[test]
    fn a_switch_back_returns_to_the_phase_of_the_tables() {
        for (back, expected) in [(false, MigrationPhase::PhaseFinish), (true, MigrationPhase::PhaseSwitch)] {
            let cutover = Cutover {
                stage: CutoverStage::CutoverSwitched.into(),
                options: Some(CutoverOptions { back, ..Default::default() }),
                ..Default::default()
            };
            assert_eq!(task_phase(&[verified()], Some(&cutover), phases_of_mode("all")), expected);
        }
    }
}
