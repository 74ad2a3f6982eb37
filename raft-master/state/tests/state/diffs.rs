//! The life cycle of a task's diff.
use dm_proto::{
    pb::DiffMode,
    raft::{self, StartDiff, command::Body, outcome},
};
use dm_state::{CLUSTER_VERSION, State, apply, code, command, decode, encode, recovered};

/// Returns whether the command changed the state, or the code of its rejection.
fn run(state: &mut State, body: Body) -> Result<bool, i32> {
    let outcome = apply(state, &command(100, body)).unwrap();
    assert_eq!(&decode(&encode(state)).unwrap(), state);
    match outcome.result.unwrap() {
        outcome::Result::Done(done) => Ok(done.changed),
        outcome::Result::Refused(refused) => Err(refused.code),
    }
}

fn start_task(source: &str, config: &str) -> Body {
    Body::StartTask(raft::StartTask {
        task: "t".into(),
        config: config.into(),
        sources: vec![source.into()],
        replaces: true,
        ..Default::default()
    })
}

fn two_sources() -> State {
    let mut state = State { cluster_version: CLUSTER_VERSION, ..State::default() };
    for id in ["a", "b"] {
        run(&mut state, Body::PutSource(raft::PutSource { source_id: id.into(), ..Default::default() }))
            .unwrap();
        run(&mut state, start_task(id, "")).unwrap();
    }
    state
}

fn start(mode: DiffMode) -> Body {
    Body::StartDiff(StartDiff { task: "t".into(), mode: mode.into(), ..StartDiff::default() })
}

fn automatic(previous_id: u64) -> Body {
    Body::StartDiff(StartDiff { task: "t".into(), automatic: true, previous_id, ..StartDiff::default() })
}

fn end(id: u64) -> Body {
    Body::EndDiff(raft::EndDiff { task: "t".into(), id })
}

fn diff_id(state: &State) -> u64 {
    state.diff("t").unwrap().desired.id
}

#[test]
fn only_an_automatic_diff_without_a_user_is_replaced() {
    let state = &mut two_sources();
    run(state, automatic(0)).unwrap();
    let id = diff_id(state);
    assert_eq!(run(&mut state.clone(), start(DiffMode::DiffRepair)), Ok(true));
    run(state, start(DiffMode::DiffCompare)).unwrap();
    assert_eq!(diff_id(state), id, "the user has attached");
    assert_eq!(run(state, start(DiffMode::DiffRepair)), Err(code::DIFF_REJECTED));
    assert_eq!(run(state, automatic(id)), Ok(false));
    assert_eq!(run(state, end(id)), Ok(true));
    assert_eq!(run(state, Body::StopDiff(raft::StopDiff { task: "t".into(), id })), Ok(false));
    assert_eq!(run(state, automatic(0)), Ok(false), "the proposer had not seen the diff");
    assert_eq!(run(state, automatic(id)), Ok(true));
    assert_eq!(run(state, end(id)), Ok(false), "a delayed command does not end the next diff");
}

#[test]
fn a_change_of_the_subtasks_drops_the_diff() {
    let remove = raft::RemoveSubtasks { task: "t".into(), sources: vec!["b".into()], forget: false };
    for (change, had_full_diff) in [(start_task("a", "edited"), false), (Body::RemoveSubtasks(remove), true)]
    {
        let state = &mut two_sources();
        run(state, start(DiffMode::DiffCompare)).unwrap();
        run(state, end(diff_id(state))).unwrap();
        run(state, change).unwrap();
        assert_eq!((state.diff("t"), state.tasks["t"].had_full_diff), (None, had_full_diff));
    }
}

#[test]
fn recovery_drops_the_diff_and_reuses_no_id() {
    let lost = &mut two_sources();
    run(lost, start(DiffMode::DiffRepair)).unwrap();
    let survivor = &mut recovered(lost.clone(), "new");
    run(lost, end(diff_id(lost))).unwrap();
    run(lost, start(DiffMode::DiffCompare)).unwrap();
    assert_eq!(survivor.diff("t"), None);
    run(survivor, start(DiffMode::DiffCompare)).unwrap();
    assert!(diff_id(survivor) > diff_id(lost));
}
