//! Simulates a restore from a snapshot that precedes the end of one subtask. That subtask must write nothing, and the
//! other one must continue without the operator.

use dm_proto::{
    raft::{RemoveSubtasks, SetStage, command::Body},
    worker::Stage,
};
use dm_state::State;

use super::{World, incidents::Outcome};
use crate::{
    processes::{MasterHandle, SOURCES, TASK},
    source::sources,
    target_server::{Value, database},
};

const KEPT: &str = SOURCES[0];
const ENDED: &str = SOURCES[1];
/// A worker drains a subtask within this simulated time, and starts one too.
const SETTLE_MS: u64 = 3000;

impl World {
    /// Returns a snapshot in which both subtasks run, after stopping or pausing one of them.
    pub(super) fn save_snapshot_and_end_subtask(&mut self, leader: usize) -> Result<(State, u64), String> {
        self.operator_state.lock().is_absent = true;
        self.commit(leader, set_stage(Stage::Running, Vec::new()))?;
        let snapshot = self.save_snapshot(leader);

        let sources = vec![ENDED.to_owned()];
        let end = if self.dice.once_in(2) {
            set_stage(Stage::Paused, sources)
        } else {
            Body::RemoveSubtasks(RemoveSubtasks { task: TASK.to_owned(), sources, forget: false })
        };
        self.commit(leader, end)?;
        Ok(snapshot)
    }

    /// Checks both subtasks in the recovered cluster, and then lets the operator resume the ended one.
    pub(super) fn check_restored_subtasks(&mut self, recovered: &MasterHandle) -> Outcome {
        let before = count_applied(ENDED);
        sources().commit(ENDED, None);
        sources().commit(KEPT, None);
        let committed = sources().committed[KEPT].len();

        self.wait_for("the hold to end", |_| {
            recovered.node().is_some_and(|node| node.state(|state, _| !state.has_held_subtasks()))
        })?;
        self.wait_for("the confirmed subtask to continue", |_| count_applied(KEPT) >= committed)?;
        self.observe(SETTLE_MS)?;
        if count_applied(ENDED) > before {
            return Err("the ended subtask has written after the restore".to_owned());
        }

        self.operator_state.lock().is_absent = false;
        Ok(())
    }

    fn commit(&mut self, leader: usize, command: Body) -> Outcome {
        let node = self.node(leader);
        self.hosts[leader].spawn(async move {
            node.propose(command).await.unwrap();
        });
        self.observe(SETTLE_MS)
    }
}

fn set_stage(stage: Stage, sources: Vec<String>) -> Body {
    Body::SetStage(SetStage { task: TASK.to_owned(), sources, stage: stage.into(), ..Default::default() })
}

/// Counts the transactions of a source that the target has.
pub(super) fn count_applied(source: &str) -> usize {
    let source = Value::Text(source.as_bytes().to_vec());
    database().tables.committed("db.ledger").filter(|row| row.get("source") == Some(&source)).count()
}
