//! The races between a change of a password and the commands that create or confirm copies of it.
use dm_proto::{
    pb::CutoverStage::{CutoverClosing, CutoverReversing, CutoverSwitched},
    raft::{AdvanceCutover, Hold, command::Body},
    worker::CutoverStep,
};
use dm_state::code::{INVALID_TRANSITION, PASSWORD_CHANGE_TOO_EARLY};

use super::cluster::*;

fn create_reverse_tasks(cluster: &Cluster) -> Body {
    let files_digest = cluster.state.login_files().digest();
    Body::AdvanceCutover(AdvanceCutover {
        task: "t".into(),
        id: cluster.cutover().status.id,
        epoch: cluster.state.binding("a").unwrap().epoch,
        step: Some(CutoverStep { files_digest, ..cluster.step(CutoverSwitched) }),
    })
}

#[test]
fn reverse_tasks_and_a_new_password_cannot_miss_each_other() {
    let mut cluster = Cluster::new();
    cluster.switch(false, CutoverReversing);

    let outdated_step = create_reverse_tasks(&cluster);
    assert_eq!(cluster.run(password_change(&cluster.state, " first")), Ok(true));
    assert_eq!(cluster.run(outdated_step), Err(INVALID_TRANSITION));

    let outdated_change = password_change(&cluster.state, " second");
    assert_eq!(cluster.run(create_reverse_tasks(&cluster)), Ok(true));
    assert_eq!(cluster.run(outdated_change), Err(INVALID_TRANSITION));
}

#[test]
fn a_change_waits_for_restored_subtasks_but_not_for_a_restored_switch() {
    let mut cluster = Cluster::new();
    let set_hold = |cluster: &mut Cluster, hold| {
        cluster.state.tasks.get_mut("t").unwrap().subtasks.get_mut("b").unwrap().hold = hold;
    };
    set_hold(&mut cluster, Hold::Waiting);
    assert_eq!(cluster.run(password_change(&cluster.state, " new")), Err(PASSWORD_CHANGE_TOO_EARLY));
    set_hold(&mut cluster, Hold::None);

    cluster.switch(false, CutoverClosing);
    assert_eq!(cluster.run(password_change(&cluster.state, " new")), Err(PASSWORD_CHANGE_TOO_EARLY));
    cluster.state.unconfirmed_cutovers.insert("t".into());
    assert_eq!(cluster.run(password_change(&cluster.state, " new")), Ok(true));
}
