//! A state with the task `t` on the sources `a` and `b`, and the reports of a model worker.
use dm_proto::{
    pb::{CutoverOptions, CutoverPosition, CutoverServer, CutoverStage, CutoverStage::*},
    raft::{self, Command, command::Body, outcome},
    worker::{CutoverReport, CutoverStep, SourceReport, Stage, SubtaskFiles, SubtaskReport},
};
use dm_state::{CUTOVERS_SINCE, Cutover, State, apply, command, cutover_commands, decode, encode};

pub(super) const SOURCES: [&str; 2] = ["a", "b"];
pub(super) const REVERSE_TASKS: [&str; 2] = ["t_reverse", "t_reverse_2"];

#[derive(Default)]
pub(super) struct Cluster {
    pub state: State,
    pub log: Vec<Command>,
}

pub(super) fn start_task(task: &str, sources: &[&str], remove_meta: bool) -> Body {
    let (task, config, sources) =
        (task.into(), "secret".into(), sources.iter().map(|id| (*id).into()).collect());
    Body::StartTask(raft::StartTask {
        task,
        config,
        sources,
        remove_meta,
        replaces: true,
        ..Default::default()
    })
}

pub(super) fn stop_task(task: &str) -> Body {
    Body::RemoveSubtasks(raft::RemoveSubtasks { task: task.into(), ..Default::default() })
}

pub(super) fn set_stage(task: &str, stage: Stage) -> Body {
    Body::SetStage(raft::SetStage {
        task: task.into(),
        sources: Vec::new(),
        stage: stage.into(),
        ..Default::default()
    })
}

pub(super) fn start_switch(back: bool, reverse: bool) -> Body {
    let options = Some(CutoverOptions { back, reverse, ..Default::default() });
    Body::StartSwitch(raft::StartSwitch { task: "t".into(), options, plan_digest: "digest".into() })
}

pub(super) fn finish(force: bool) -> Body {
    Body::FinishCutover(raft::FinishCutover { task: "t".into(), force })
}

/// Returns the command that appends `suffix` to every file of `state`.
pub(super) fn password_change(state: &State, suffix: &str) -> Body {
    let files = state.login_files();
    let configs = files.0.keys().map(|file| raft::ReencryptedConfig {
        previous_hash: dm_state::config_hash(file),
        config: format!("{file}{suffix}"),
    });
    Body::ChangePassword(raft::ChangePassword {
        configs: configs.collect(),
        files_digest: files.digest(),
        ..Default::default()
    })
}

/// Returns a position that identifies a server, by its source ID, and a switch.
pub(super) fn position(source: &str, switch_id: u64) -> CutoverPosition {
    CutoverPosition { file: format!("{source}.1"), pos: switch_id, gtid: "g".into(), server: "s".into() }
}

impl Cluster {
    pub(super) fn new() -> Self {
        let mut cluster = Self::default();
        let init = raft::InitCluster { cluster_id: "c".into(), cluster_version: CUTOVERS_SINCE };
        let worker = raft::RegisterWorker { name: "w".into(), address: "w:1".into(), incarnation: 1 };
        cluster.run(Body::InitCluster(init)).unwrap();
        cluster.run(Body::RegisterWorker(worker)).unwrap();
        for id in SOURCES {
            cluster
                .run(Body::PutSource(raft::PutSource { source_id: id.into(), ..Default::default() }))
                .unwrap();
        }
        cluster.run(start_task("t", &SOURCES, false)).unwrap();
        cluster.bind_sources();
        cluster
    }

    /// Applies a command, and returns whether it changed the state or the code of its rejection. Also checks that a
    /// rejection changes nothing, that a repetition changes nothing, and that a snapshot restores the state.
    pub(super) fn run(&mut self, body: Body) -> Result<bool, i32> {
        let counts_resumes = matches!(body, Body::SetStage(_));
        let (before, command) = (self.state.clone(), command(self.now_ms(), body));
        let outcome = apply(&mut self.state, &command).unwrap();
        let mut restored = decode(&encode(&self.state)).unwrap();
        assert_eq!(restored, self.state);
        apply(&mut restored, &command).unwrap();
        assert!(counts_resumes || restored == self.state, "{command:?} is not idempotent");
        self.log.push(command);
        match outcome.result.unwrap() {
            outcome::Result::Done(done) => Ok(done.changed),
            outcome::Result::Refused(refused) => {
                assert_eq!(self.state, before);
                Err(refused.code)
            }
        }
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.log.len() as u64
    }

    pub(super) fn cutover(&self) -> Cutover {
        self.state.cutovers.get("t").cloned().unwrap_or_default()
    }

    pub(super) fn stage(&self) -> CutoverStage {
        self.cutover().stage()
    }

    pub(super) fn is_running(&self, task: &str) -> bool {
        self.state
            .tasks
            .get(task)
            .is_some_and(|task| task.subtasks.values().any(|s| s.desired == Stage::Running))
    }

    pub(super) fn undo(&mut self) -> Result<bool, i32> {
        self.run(Body::UndoSwitch(raft::UndoSwitch {
            task: "t".into(),
            id: self.cutover().status.id,
            reason: None,
        }))
    }

    /// Gives a source a new epoch, as a failover does.
    pub(super) fn rebind(&mut self, id: &str) {
        let expected_epoch = self.state.binding(id).map_or(0, |binding| binding.epoch);
        let bind = raft::Bind {
            source_id: id.into(),
            worker: "w".into(),
            incarnation: 1,
            expected_epoch,
            epoch_floor: 0,
        };
        self.run(Body::Bind(bind)).unwrap();
    }

    pub(super) fn bind_sources(&mut self) {
        while let Some(id) = self.state.sources.keys().find(|id| self.state.binding(id).is_none()).cloned() {
            self.rebind(&id);
        }
    }

    /// Returns a step to the stage `to`, with the values that a coordinator would set.
    pub(super) fn step(&self, to: CutoverStage) -> CutoverStep {
        let Cutover { status, record, .. } = self.cutover();
        let (id, previous) = (self.now_ms(), record.last_step);
        let mut step = CutoverStep { id, previous, from: status.stage, to: to.into(), ..Default::default() };
        let server = |source: &str| CutoverServer {
            source: source.into(),
            old_side: source.is_empty() == status.is_back(),
            position: Some(position(source, status.id)),
            ..Default::default()
        };
        let files =
            SubtaskFiles { source_config: "secret target".into(), task_config: "secret reverse".into() };
        let sources = record.sources.into_iter();
        match to {
            CutoverClosing => step.plan = Some("secret plan".into()),
            CutoverDraining | CutoverFinishing => {
                step.drain_to = sources.map(|id| (id, position("end", 4))).collect()
            }
            CutoverOpening => step.servers = ["a", "b", ""].map(server).into(),
            CutoverSwitched if status.stage() == CutoverReversing && !status.is_back() => {
                step.reverse = sources.map(|id| (id, files.clone())).collect();
            }
            _ => {}
        }
        step
    }

    /// Returns the reports of a worker that has fulfilled all drain requests and requests `step`.
    pub(super) fn reports(&self, step: Option<CutoverStep>) -> Vec<SourceReport> {
        let cutover = self.cutover();
        let cutovers = vec![CutoverReport { task: "t".into(), id: cutover.status.id, step, error: None }];
        let report = |id: &String| {
            let subtasks = self.state.tasks_of(id).map(|(task, subtask)| SubtaskReport {
                task: task.clone(),
                task_revision: subtask.revision,
                drained: cutover.drain_for(task, id).map_or(0, |drain| drain.id),
                ..Default::default()
            });
            let (epoch, subtasks) = (self.state.binding(id)?.epoch, subtasks.collect());
            Some(SourceReport {
                source_id: id.clone(),
                epoch,
                subtasks,
                cutovers: cutovers.clone(),
                ..Default::default()
            })
        };
        self.state.sources.keys().filter_map(report).collect()
    }

    /// Applies the command that the leader derives from `reports`, and returns whether there was one.
    pub(super) fn lead(&mut self, reports: &[SourceReport]) -> bool {
        let Some(body) = cutover_commands(&self.state, reports, self.now_ms()).pop() else { return false };
        assert_eq!(self.run(body), Ok(true));
        self.bind_sources();
        true
    }

    /// Commits the next step of a healthy coordinator, and returns whether there was one.
    pub(super) fn advance(&mut self) -> bool {
        let Cutover { status, record, .. } = self.cutover();
        let to = match status.stage() {
            CutoverPreparing => Some(CutoverClosing),
            CutoverClosing => Some(CutoverDraining),
            CutoverSealing => Some(CutoverOpening),
            CutoverOpening if status.options.unwrap().reverse => Some(CutoverReversing),
            CutoverOpening | CutoverReversing => Some(CutoverSwitched),
            CutoverUndoing => Some(CutoverUndone),
            CutoverFinishing if record.drained => Some(CutoverFinished),
            CutoverFinishing if record.drains.is_empty() => Some(CutoverFinishing),
            _ => None,
        };
        self.lead(&self.reports(to.map(|to| self.step(to))))
    }

    pub(super) fn advance_to(&mut self, stage: CutoverStage) {
        while self.stage() != stage {
            assert!(self.advance(), "the cutover is blocked at {:?}", self.stage());
        }
    }

    /// Starts a switch with a way back, and advances it to `stage`.
    pub(super) fn switch(&mut self, back: bool, stage: CutoverStage) {
        self.run(start_switch(back, true)).unwrap();
        self.advance_to(stage);
    }
}
