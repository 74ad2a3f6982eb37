//! Switches, undoes, finishes and recovers a cutover step by step.
use dm_proto::{
    pb::{CutoverStage::*, DiffProgress, DiffStage, ForeignWrite},
    raft::{StartDiff, StopDiff, command::Body},
    worker::{CutoverStep, ProcessError, Stage},
};
use dm_state::{CLAIM_TIMEOUT_MS, code, cutover_commands, encode, recovered};

use super::cluster::*;

#[test]
fn each_direction_starts_at_the_position_of_its_switch() {
    let mut cluster = Cluster::new();
    cluster.switch(false, CutoverSwitched);
    let starts_at = |cluster: &Cluster, task, source, server| {
        let subtask = cluster.state.subtask(task, source).unwrap();
        let expected = position(server, cluster.cutover().status.id);
        cluster.is_running(task) && subtask.remove_meta && subtask.start_position == Some(expected)
    };
    assert!(REVERSE_TASKS.iter().all(|task| starts_at(&cluster, task, "t_target", "")));
    cluster.run(stop_task("t")).unwrap();
    assert_eq!(cluster.run(start_task("t", &SOURCES, true)), Err(code::TASK_SWITCHED));
    cluster.switch(true, CutoverSwitched);
    assert!(SOURCES.iter().all(|id| starts_at(&cluster, "t", id, id)));
    assert_eq!(cluster.run(start_task("t", &["t_target"], false)), Err(code::TASK_SWITCHED));

    // The reverse tasks still exist, but their checkpoints belong to the first switch.
    cluster.run(start_switch(false, false)).unwrap();
    cluster.advance_to(CutoverSwitched);
    assert_eq!(cluster.run(set_stage("t_reverse", Stage::Running)), Err(code::TASK_SWITCHED));
    assert_eq!(cluster.run(start_switch(true, true)), Err(code::CUTOVER_REJECTED));

    cluster.run(finish(false)).unwrap();
    cluster.advance_to(CutoverFinished);
    assert!(cluster.state.tasks.is_empty() && cluster.state.sources.keys().eq(SOURCES));
    assert!(!String::from_utf8_lossy(&encode(&cluster.state)).contains("secret"));
    assert_eq!(cluster.run(start_task("t", &SOURCES, false)), Err(code::TASK_SWITCHED));
    cluster.run(start_task("t", &SOURCES, true)).unwrap();
    assert!(cluster.state.cutovers.is_empty());
}

#[test]
fn a_successor_undoes_before_the_point_of_no_return_and_completes_after_it() {
    for stage in [CutoverClosing, CutoverDraining, CutoverSealing, CutoverOpening, CutoverReversing] {
        let mut cluster = Cluster::new();
        cluster.switch(false, stage);
        cluster.rebind("a");
        cluster.advance_to(if stage.can_undo() { CutoverUndone } else { CutoverSwitched });
        assert_eq!(cluster.is_running("t"), stage.can_undo());
        assert_eq!(cluster.cutover().status.failure.is_some(), stage.can_undo());
    }
}

#[test]
fn a_drain_needs_the_current_owner_of_every_subtask_and_no_error() {
    let mut cluster = Cluster::new();
    cluster.switch(false, CutoverDraining);
    let previous_owner = cluster.reports(None);
    cluster.rebind("b");
    let mut reports = cluster.reports(None);
    assert!(!cluster.lead(&previous_owner) && !cluster.lead(&reports[..1]));
    reports[1].subtasks[0].drained -= 1;
    assert!(!cluster.lead(&reports));
    reports[1].subtasks[0].drained += 1;
    reports[1].subtasks[0]
        .errors
        .push(ProcessError { message: "duplicate entry".into(), ..Default::default() });
    assert!(cluster.lead(&reports) && cluster.stage() == CutoverUndoing);
    assert!(cluster.cutover().status.failure.unwrap().message.contains("duplicate entry"));
}

#[test]
fn only_an_unclaimed_switch_times_out() {
    let mut cluster = Cluster::new();
    let deadline = cluster.now_ms() + CLAIM_TIMEOUT_MS;
    cluster.switch(false, CutoverPreparing);
    assert!(cutover_commands(&cluster.state, [], deadline - 1).is_empty());
    assert!(matches!(cutover_commands(&cluster.state, [], deadline)[..], [Body::UndoSwitch(_)]));
    assert!(cluster.lead(&cluster.reports(Some(cluster.step(CutoverPreparing)))));
    assert!(cutover_commands(&cluster.state, [], deadline).is_empty());
}

#[test]
fn finishing_waits_only_for_the_reverse_tasks_that_exist() {
    let mut cluster = Cluster::new();
    cluster.switch(false, CutoverSwitched);
    cluster.run(stop_task("t_reverse")).unwrap();
    cluster.run(finish(false)).unwrap();
    assert!(cluster.advance() && !cluster.lead(&[]));
    assert!(cluster.lead(&cluster.reports(None)) && cluster.cutover().record.drained);
}

/// Runs a diff of each reverse task in which `tables_equal` of two tables are equal.
fn compare(cluster: &mut Cluster, tables: &[String], tables_equal: u64, write_meanwhile: bool) {
    let mut reports = cluster.reports(None);
    for subtask in &mut reports[2].subtasks {
        let task = subtask.task.clone();
        let start = StartDiff { task: task.clone(), tables: tables.to_vec(), ..Default::default() };
        cluster.run(Body::StartDiff(start)).unwrap();
        let (id, stage) = (cluster.state.diff(&task).unwrap().desired.id, DiffStage::DiffFinished.into());
        subtask.diff = Some(DiffProgress { id, stage, tables: 2, tables_equal, ..Default::default() });
        cluster.run(Body::StopDiff(StopDiff { task, id })).unwrap();
    }
    if write_meanwhile {
        let step =
            CutoverStep { foreign_writes: vec![ForeignWrite::default()], ..cluster.step(CutoverSwitched) };
        assert!(cluster.lead(&cluster.reports(Some(step))));
    }
    cluster.lead(&reports);
}

#[test]
fn only_a_later_complete_and_equal_diff_resolves_a_foreign_write() {
    let mut cluster = Cluster::new();
    cluster.switch(false, CutoverSwitched);
    let mut unresolved_after = |tables: &[String], tables_equal, write_meanwhile| {
        compare(&mut cluster, tables, tables_equal, write_meanwhile);
        cluster.cutover().unresolved_writes(&cluster.state).len()
    };
    assert_eq!(unresolved_after(&[], 2, true), 1, "the diff began before the write");
    assert_eq!(unresolved_after(&["d.t".into()], 2, false), 1, "the diff is incomplete");
    assert_eq!(unresolved_after(&[], 1, false), 1, "a table is not equal");
    assert_eq!(unresolved_after(&[], 2, false), 0);
    assert_eq!(unresolved_after(&[], 1, false), 0, "the next diff does not revive the write");
    assert_eq!(unresolved_after(&[], 2, true), 1, "only the new write counts");
    cluster.run(finish(true)).unwrap();
    assert!(cluster.lead(&[]) && cluster.state.documents == Default::default());
}

#[test]
fn recovery_keeps_a_complete_switch_and_abandons_a_running_one() {
    for stage in [CutoverClosing, CutoverSealing, CutoverOpening, CutoverSwitched] {
        let mut cluster = Cluster::new();
        cluster.switch(false, CutoverSwitched);
        cluster.switch(true, stage);
        cluster.state = recovered(cluster.state.clone(), "next");
        assert_eq!(cluster.state.has_held_cutover("t_reverse"), stage == CutoverSwitched);
        if stage == CutoverSwitched {
            assert!(
                cluster.run(set_stage("t", Stage::Running)).is_err(),
                "the servers have not confirmed the switch"
            );
        }
        cluster.run(crate::holds::confirm_subtasks(&cluster.state)).unwrap();
        let confirmation = dm_proto::raft::ConfirmCutover { task: "t".into() };
        cluster.run(dm_proto::raft::command::Body::ConfirmCutover(confirmation)).unwrap();
        cluster.bind_sources();
        assert!(!cluster.advance() && !cluster.is_running("t_reverse"));
        assert_eq!(cluster.stage(), if stage == CutoverSwitched { stage } else { CutoverFinished });
        assert_eq!(cluster.run(set_stage("t", Stage::Running)).is_ok(), stage == CutoverSwitched);
        assert_eq!(cluster.run(set_stage("t_reverse", Stage::Running)).is_ok(), stage.can_undo());
    }
}
