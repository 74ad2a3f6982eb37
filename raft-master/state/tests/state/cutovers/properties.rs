//! Interleaves switches with failovers, invalid steps, delayed commands and the operator's commands.
use dm_proto::{
    pb::{CutoverStage, CutoverStage::*},
    raft::{AdvanceCutover, RemoveSource, command::Body},
    worker::Stage,
};
use dm_state::code;
use proptest::{
    prelude::*,
    sample::{Index, select},
    test_runner::{RngAlgorithm, TestRng, TestRunner},
};

use super::cluster::*;

#[derive(Clone, Debug)]
enum Event {
    Advance,
    Command(Box<Body>),
    Undo,
    ChangePassword,
    Failover(&'static str),
    /// The coordinator requests any stage.
    Step(CutoverStage),
    /// A previous leader's command arrives again.
    Repeat(Index),
}

fn event() -> impl Strategy<Value = Event> {
    let task = || select(&["t", REVERSE_TASKS[0], REVERSE_TASKS[1]][..]);
    let command = prop_oneof![
        40 => (any::<bool>(), prop::bool::weighted(0.8)).prop_map(|(back, reverse)| start_switch(back, reverse)),
        20 => task().prop_map(|task| set_stage(task, Stage::Running)),
        2 => task().prop_map(|task| set_stage(task, Stage::Paused)),
        1 => task().prop_map(stop_task),
        4 => any::<bool>().prop_map(|remove_meta| start_task("t", &SOURCES, remove_meta)),
        2 => any::<bool>().prop_map(finish),
        1 => Just(Body::RemoveSource(RemoveSource { source_id: "t_target".into() })),
    ];
    prop_oneof![
        30 => Just(Event::Advance),
        25 => command.prop_map(|body| Event::Command(body.into())),
        1 => Just(Event::Undo),
        3 => Just(Event::ChangePassword),
        2 => select(&SOURCES[..]).prop_map(Event::Failover),
        5 => (0..=CutoverFinished as i32).prop_map(|stage| Event::Step(stage.try_into().unwrap())),
        5 => any::<Index>().prop_map(Event::Repeat),
    ]
}

/// Returns whether the event changed the state.
fn run_event(cluster: &mut Cluster, event: Event) -> bool {
    let body = match event {
        Event::Advance => return cluster.advance(),
        Event::Undo => return cluster.undo() == Ok(true),
        Event::ChangePassword => return change_password(cluster),
        Event::Failover(source) => {
            cluster.rebind(source);
            return true;
        }
        Event::Command(body) => *body,
        Event::Step(to) => {
            let (id, epoch) = (cluster.cutover().status.id, cluster.state.binding("a").unwrap().epoch);
            Body::AdvanceCutover(AdvanceCutover { task: "t".into(), id, epoch, step: Some(cluster.step(to)) })
        }
        Event::Repeat(index) => match index.get(&cluster.log).body.clone().unwrap() {
            body @ (Body::AdvanceCutover(_)
            | Body::ConfirmDrain(_)
            | Body::UndoSwitch(_)
            | Body::ChangePassword(_)) => body,
            _ => return false,
        },
    };
    let changed = cluster.run(body) == Ok(true);
    cluster.bind_sources();
    changed
}

/// Changes every file, and checks that this waits for a switch that can be undone, and affects nothing else.
fn change_password(cluster: &mut Cluster) -> bool {
    let before = cluster.state.clone();
    let suffix = format!(" {}", cluster.now_ms());
    let command = password_change(&before, &suffix);
    if cluster.stage().can_undo() {
        assert_eq!(cluster.run(command), Err(code::PASSWORD_CHANGE_TOO_EARLY));
        return false;
    }
    assert_eq!(cluster.run(command), Ok(true));

    let mut reverted = cluster.state.clone();
    let sources = reverted.sources.values_mut().map(|source| &mut source.config);
    let subtasks = reverted.tasks.values_mut().flat_map(|task| task.subtasks.values_mut());
    let recorded = reverted.cutovers.values_mut().flat_map(|cutover| cutover.task_configs.values_mut());
    for file in sources.chain(subtasks.map(|subtask| &mut subtask.config)).chain(recorded) {
        *file = file.strip_suffix(&suffix).expect("a copy has the previous password").into();
    }
    assert_eq!(reverted, before);
    true
}

/// Checks the invariants after each event, and returns the number of switches that passed the point of no return.
fn check_history(events: Vec<Event>) -> usize {
    let mut cluster = Cluster::new();
    let (mut target_in_charge, mut last_switch_id, mut switches) = (false, 0, 0);
    for event in events {
        let (before, previous_state) = (cluster.cutover(), cluster.state.clone());
        assert!(run_event(&mut cluster, event) || cluster.state == previous_state);
        let after = cluster.cutover();
        if after.stage() == CutoverOpening && before.stage() != CutoverOpening {
            assert!(before.stage() == CutoverSealing && before.record.drained);
            assert_eq!(before.record.step_epoch, after.record.step_epoch, "a successor has switched");
            (target_in_charge, last_switch_id, switches) = (!target_in_charge, after.status.id, switches + 1);
        } else if (before.stage(), after.stage()) == (CutoverFinished, CutoverNone) {
            assert!(!target_in_charge || cluster.state.subtask("t", "a").unwrap().remove_meta);
            target_in_charge = false;
        }
        assert_eq!(after.status.target_in_charge(), target_in_charge);
        assert!(
            after.status.id != last_switch_id || after.stage() != CutoverUndoing,
            "a switch was undone too late"
        );
        for (name, task) in cluster.state.tasks.iter().filter(|(name, _)| cluster.is_running(name)) {
            assert_ne!(name == "t", target_in_charge, "{name} writes to the side in charge");
            assert!(
                task.subtasks.values().all(|s| s.revision > last_switch_id),
                "{name} has an outdated checkpoint"
            );
            assert!(!cluster.state.is_switched(name));
            assert!(!matches!(after.stage(), CutoverSealing | CutoverOpening | CutoverReversing));
        }
    }
    while cluster.advance() {}
    assert!(cluster.stage().is_settled(), "the cutover is blocked at {:?}", cluster.stage());
    switches
}

#[test]
fn no_task_writes_to_the_side_in_charge_and_every_cutover_settles() {
    let config = ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let round_trips = std::cell::Cell::new(0);
    let check = |events| {
        round_trips.set(round_trips.get() + usize::from(check_history(events) >= 3));
        Ok(())
    };
    runner.run(&prop::collection::vec(event(), 0..200), check).unwrap();
    assert!(round_trips.get() >= 30, "only {round_trips:?} histories have three switches");
}
