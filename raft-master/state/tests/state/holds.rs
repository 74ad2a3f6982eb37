//! Tests which subtasks of a restored state may run.
use dm_proto::{
    raft::{self, Hold, HoldVerdict, command::Body},
    worker::{LastAssignment, LastSource, LastSubtask, Stage},
};
use dm_state::{HOLDS_SINCE, State, apply, command, decode, encode, judge_subtask, recovered};

/// Returns the command that confirms every subtask.
pub(crate) fn confirm_subtasks(state: &State) -> Body {
    let verdicts = state.subtasks().map(|(task, source_id, _)| verdict(task, source_id, Hold::None));
    Body::ResolveHolds(raft::ResolveHolds { verdicts: verdicts.collect() })
}

fn verdict(task: &str, source_id: &str, hold: Hold) -> HoldVerdict {
    HoldVerdict { task: task.into(), source_id: source_id.into(), hold: hold.into() }
}

fn running() -> LastSubtask {
    LastSubtask { task: "t".into(), desired: Stage::Running.into(), digest: vec![1], ..Default::default() }
}

/// Returns the assignment of a worker that has seen `epoch_counter`, and had the source `s` with `epoch`.
fn owner(epoch_counter: u64, epoch: u64, subtasks: &[LastSubtask]) -> LastAssignment {
    let source = LastSource { source_id: "s".into(), epoch, subtasks: subtasks.to_vec() };
    LastAssignment { epoch_counter, sources: vec![source], ..Default::default() }
}

#[test]
fn only_the_latest_assignment_of_a_source_confirms_a_subtask() {
    let judge = |assignments: &[LastAssignment]| judge_subtask(assignments, 3, ("t", "s"), &[1]);
    let standby = |epoch_counter| LastAssignment { epoch_counter, ..Default::default() };
    let only = |subtask| judge(&[owner(3, 2, &[subtask]), standby(3)]);

    assert_eq!(only(running()), Hold::None);
    assert_eq!(only(LastSubtask { task: "other".into(), ..running() }), Hold::Stopped);
    assert_eq!(only(LastSubtask { desired: Stage::Paused.into(), ..running() }), Hold::Paused);
    assert_eq!(only(LastSubtask { digest: vec![2], ..running() }), Hold::Changed);
    assert_eq!(only(LastSubtask { restarts: true, ..running() }), Hold::Changed);
    assert_eq!(only(LastSubtask { in_cutover: true, ..running() }), Hold::Switched);

    assert_eq!(judge(&[]), Hold::NoWitness);
    assert_eq!(judge(&[owner(2, 2, &[running()])]), Hold::NoWitness, "older than the restored state");
    assert_eq!(judge(&[owner(3, 2, &[running()]), standby(4)]), Hold::NoWitness, "the next owner is gone");
    assert_eq!(judge(&[owner(4, 4, &[]), owner(4, 2, &[running()])]), Hold::Stopped);
    assert_eq!(judge(&[owner(3, 2, &[]), owner(4, 4, &[running()])]), Hold::None);
}

#[test]
fn a_state_of_an_early_version_is_held_and_a_later_command_overrules_the_verdict() {
    let mut state = State { cluster_version: 4, ..State::default() };
    let run = |state: &mut State, body| apply(state, &command(0, body)).unwrap();
    run(&mut state, Body::PutSource(raft::PutSource { source_id: "s".into(), ..Default::default() }));
    for task in ["confirmed", "stopped", "paused"] {
        let start = raft::StartTask { task: task.into(), sources: vec!["s".into()], ..Default::default() };
        run(&mut state, Body::StartTask(start));
    }

    let mut state = decode(&encode(&recovered(state, "new"))).unwrap();
    assert_eq!(state.cluster_version, HOLDS_SINCE);
    assert!(state.is_source_held("s"));
    let pause = raft::SetStage { task: "paused".into(), stage: Stage::Paused.into(), ..Default::default() };
    run(&mut state, Body::SetStage(pause));
    let verdicts = [("confirmed", Hold::None), ("stopped", Hold::Stopped), ("paused", Hold::None)];
    let verdicts = verdicts.map(|(task, hold)| verdict(task, "s", hold)).to_vec();
    run(&mut state, Body::ResolveHolds(raft::ResolveHolds { verdicts }));

    let outcomes =
        state.subtasks().map(|(task, _, subtask)| (state.assigned_stage(task, subtask), subtask.hold));
    assert_eq!(
        Vec::from_iter(outcomes),
        [(Stage::Running, Hold::None), (Stage::Paused, Hold::None), (Stage::Paused, Hold::Stopped)]
    );
    assert_eq!(Vec::from_iter(&state.unconfirmed_cutovers), ["paused", "stopped"]);
}
