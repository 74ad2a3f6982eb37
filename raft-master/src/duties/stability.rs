//! Decides whether the cluster is stable enough for rebalancing, and measures for how long it has been.
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use dm_proto::worker::{SourceReport, Stage, SubtaskReport};
use dm_state::{Condition, State, Subtask, shard_locks};

use crate::leader::{WorkerReport, owner_reports};

/// Values that change with every new binding, task start and worker process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ChangeMarkers {
    epochs: u64,
    starts: u64,
    processes: Vec<u64>,
}

/// Measures for how long the cluster has been stable.
#[derive(Debug, Default)]
pub(super) struct StabilityTimer {
    seen: ChangeMarkers,
    since: Option<Instant>,
}

impl StabilityTimer {
    /// Returns for how long the cluster has been stable. The timer restarts if `is_unstable` is true, or if a
    /// source was bound, a task started or a worker restarted.
    pub(super) fn observe(&mut self, state: &State, is_unstable: bool, now: Instant) -> Duration {
        let seen = ChangeMarkers {
            epochs: state.epoch_counter,
            starts: state.revision_counter,
            processes: state.workers.values().map(|w| w.incarnation).collect(),
        };
        if is_unstable || seen != self.seen {
            self.seen = seen;
            self.since = None;
        }
        now.duration_since(*self.since.get_or_insert(now))
    }
}

/// Returns the first reason why the cluster is not stable, such as an offline worker, a running load or a
/// shard DDL lock.
pub(super) fn instability_reason(
    state: &State,
    reports: &[WorkerReport],
    condition: impl Fn(&str) -> Condition,
) -> Option<String> {
    if let Some(cutover) = state.cutovers.values().find(|cutover| !cutover.stage().is_settled()) {
        return Some(format!("the cutover of task {} is {}", cutover.status.task, cutover.stage().label()));
    }
    // Ignore workers that have shut down gracefully.
    let mut workers = state.workers.iter().filter(|(_, worker)| worker.incarnation != 0);
    if let Some((name, _)) = workers.find(|(name, _)| condition(name) != Condition::Live) {
        return Some(format!("dm-worker {name} is not online"));
    }

    let by_source: BTreeMap<&str, &SourceReport> =
        owner_reports(state, reports).map(|source| (source.source_id.as_str(), source)).collect();
    let mut tasks_by_source = state.tasks_by_source();
    for id in state.sources.keys() {
        let Some(source) = by_source.get(id.as_str()).filter(|source| source.error.is_none()) else {
            return Some(format!("source {id} has no worker that can connect to it"));
        };
        for (task, subtask) in tasks_by_source.remove(id).unwrap_or_default() {
            let report = source.subtasks.iter().find(|s| s.task == *task);
            if !is_subtask_stable(subtask, report) {
                return Some(format!("task {task} on source {id} is not replicating normally"));
            }
        }
    }

    let lock = shard_locks(state, "").into_iter().next();
    lock.map(|lock| format!("a shard DDL is pending on `{}`.`{}`", lock.schema, lock.table))
}

/// Returns true if the subtask was never started, or has no errors and is replicating, finished or paused on
/// request.
fn is_subtask_stable(subtask: &Subtask, report: Option<&SubtaskReport>) -> bool {
    if subtask.desired == Stage::Stopped {
        return true;
    }
    report.is_some_and(|report| {
        let is_stage_stable = match report.stage() {
            Stage::Running => {
                subtask.desired == Stage::Running && report.unit() == Some(dm_proto::UnitKind::Sync)
            }
            Stage::Paused => subtask.desired == Stage::Paused,
            stage => stage == Stage::Finished,
        };
        is_stage_stable && report.task_revision == subtask.revision && report.errors.is_empty()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dm_proto::{
        raft::{Bind, PutSource, RegisterWorker, StartTask, command::Body},
        worker::{ProcessError, Report},
    };
    use dm_state::{apply, command};

    use super::*;

    fn state() -> State {
        let mut state = State::default();
        let (worker, source_id) = ("w".to_owned(), "s".to_owned());
        for body in [
            Body::RegisterWorker(RegisterWorker {
                name: worker.clone(),
                address: "a:1".into(),
                incarnation: 5,
            }),
            Body::PutSource(PutSource { source_id: source_id.clone(), ..Default::default() }),
            Body::Bind(Bind { source_id: source_id.clone(), worker, incarnation: 5, ..Default::default() }),
            Body::StartTask(StartTask { task: "t".into(), sources: vec![source_id], ..Default::default() }),
        ] {
            apply(&mut state, &command(0, body)).unwrap();
        }
        state
    }

    #[test]
    fn only_error_free_replication_is_stable() {
        let state = state();
        let check = |change: fn(&mut SourceReport), condition| {
            let subtask = SubtaskReport {
                task: "t".into(),
                task_revision: 1,
                stage: Stage::Running.into(),
                unit: "Sync".into(),
                ..Default::default()
            };
            let mut source = SourceReport {
                source_id: "s".into(),
                epoch: 1,
                subtasks: vec![subtask],
                ..Default::default()
            };
            change(&mut source);
            let report = Arc::new(Report { sources: vec![source], ..Default::default() });
            instability_reason(&state, &[WorkerReport { worker: "w".into(), incarnation: 5, report }], |_| {
                condition
            })
        };
        assert_eq!(check(|_| {}, Condition::Live), None);
        assert_eq!(check(|s| s.subtasks[0].set_stage(Stage::Finished), Condition::Live), None);
        assert!(check(|_| {}, Condition::Dead).is_some() && check(|_| {}, Condition::Unknown).is_some());
        for change in [
            (|s| s.epoch = 2) as fn(&mut SourceReport),
            |s| s.error = Some(ProcessError::default()),
            |s| s.subtasks.clear(),
            |s| s.subtasks[0].unit = "Load".into(),
            |s| s.subtasks[0].task_revision = 2,
            |s| s.subtasks[0].set_stage(Stage::Paused),
            |s| s.subtasks[0].errors = vec![ProcessError::default()],
        ] {
            assert!(check(change, Condition::Live).is_some());
        }
    }

    #[test]
    fn every_change_restarts_the_timer() {
        let (mut state, mut calm, start) = (state(), StabilityTimer::default(), Instant::now());
        let at = |s| start + Duration::from_secs(s);
        assert_eq!(calm.observe(&state, false, at(0)), Duration::ZERO);
        assert_eq!(calm.observe(&state, false, at(9)), Duration::from_secs(9));
        assert_eq!(calm.observe(&state, true, at(10)), Duration::ZERO);
        assert_eq!(calm.observe(&state, false, at(12)), Duration::from_secs(2));
        state.epoch_counter += 1;
        assert_eq!(calm.observe(&state, false, at(13)), Duration::ZERO);
    }
}
