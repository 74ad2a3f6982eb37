//! Checks random histories of mixed-version clusters against a model of the checkpoint formats on the
//! targets.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    raft::{self, command::Body, outcome::Result as Res},
    worker::MetaStage,
};
use dm_state::{
    Condition, FORMATS_SINCE, Liveness, State, WorkerLiveness, apply, code, command, decode, encode,
    next_move, plan, recovered,
};
use proptest::prelude::*;

use crate::holds::confirm_subtasks;

const WORKERS: [&str; 3] = ["w1", "w2", "w3"];
const SOURCES: [&str; 4] = ["s1", "s2", "s3", "s4"];

#[derive(Clone, Debug)]
enum Step {
    /// A new process of a worker, with its format.
    Start(&'static str, u32),
    Kill(&'static str),
    Leave(&'static str),
    StartTask(&'static str, &'static str),
    /// Replaces the task file. With `true`, the task starts from scratch.
    UpdateTask(&'static str, &'static str, bool),
    StopTask(&'static str, &'static str),
    NextMetaStage(&'static str, &'static str),
    Transfer(&'static str, &'static str),
    Balance,
    Recover,
}

fn step() -> impl Strategy<Value = Step> {
    let worker = || prop::sample::select(&WORKERS[..]);
    let source = || prop::sample::select(&SOURCES[..]);
    let task = || prop::sample::select(&["t1", "t2"][..]);
    prop_oneof![
        5 => (worker(), 1..4u32).prop_map(|(w, format)| Step::Start(w, format)),
        2 => worker().prop_map(Step::Kill),
        1 => worker().prop_map(Step::Leave),
        6 => (task(), source()).prop_map(|(t, s)| Step::StartTask(t, s)),
        1 => (task(), source(), any::<bool>()).prop_map(|(t, s, from_scratch)| Step::UpdateTask(t, s, from_scratch)),
        1 => (task(), source()).prop_map(|(t, s)| Step::StopTask(t, s)),
        8 => (task(), source()).prop_map(|(t, s)| Step::NextMetaStage(t, s)),
        3 => (source(), worker()).prop_map(|(s, w)| Step::Transfer(s, w)),
        3 => Just(Step::Balance),
        1 => Just(Step::Recover),
    ]
}

#[derive(Default)]
struct Cluster {
    state: State,
    liveness: Liveness,
    /// By source and task: the latest format that any owner has been allowed to write.
    written: BTreeMap<(String, String), u32>,
    processes: u64,
}

impl Cluster {
    fn new(cluster_version: u64) -> Self {
        let mut cluster = Self { state: State { cluster_version, ..State::default() }, ..Self::default() };
        for source in SOURCES {
            cluster.expect_success(Body::PutSource(raft::PutSource {
                source_id: source.into(),
                ..Default::default()
            }));
        }
        cluster
    }

    /// Applies a command and returns its error code if it is rejected. The model's workers write as soon as
    /// they are allowed to.
    fn run(&mut self, body: Body) -> Option<i32> {
        let outcome = apply(&mut self.state, &command(0, body)).unwrap();
        let state = &self.state;
        self.written.retain(|(s, t), _| state.subtask(t, s).is_some_and(|s| s.meta != MetaStage::MetaNone));
        for source in SOURCES {
            let Some(owner) = state.binding(source).filter(|b| state.binding_is_current(b)) else { continue };
            let format = self.liveness.workers[&owner.worker].checkpoint_format;
            for (task, _) in state.tasks_of(source).filter(|(_, s)| s.meta != MetaStage::MetaNone) {
                let written = self.written.entry((source.to_owned(), task.clone())).or_default();
                let protected = state.cluster_version >= FORMATS_SINCE;
                assert!(!protected || *written <= format, "{source} of format {written} is on {owner:?}");
                *written = format.max(*written);
            }
        }
        match outcome.result.unwrap() {
            Res::Done(_) => None,
            Res::Refused(refused) => Some(refused.code),
        }
    }

    fn expect_success(&mut self, body: Body) {
        assert_eq!(self.run(body.clone()), None, "{body:?}");
    }

    fn settle(&mut self) {
        for _ in 0..20 {
            let commands = plan(&self.state, &self.liveness);
            if commands.is_empty() {
                return;
            }
            commands.into_iter().for_each(|body| self.expect_success(body));
        }
        panic!("the scheduler does not converge: {:?}", self.state);
    }

    fn live(&self) -> BTreeSet<String> {
        let live = self.liveness.workers.iter().filter(|(_, w)| w.condition == Condition::Live);
        live.map(|(name, _)| name.clone()).collect()
    }

    fn can_read(&self, worker: &str, source: &str) -> bool {
        let format = self.liveness.workers[worker].checkpoint_format;
        self.written.iter().all(|((of, _), written)| of != source || *written <= format)
    }

    fn is_served(&self, source: &str) -> bool {
        let binding = self.state.binding(source);
        binding.is_some_and(|b| self.state.binding_is_current(b) && self.live().contains(&b.worker))
    }

    fn bind(&self, source: &str, worker: &str) -> Body {
        Body::Bind(raft::Bind {
            source_id: source.into(),
            worker: worker.into(),
            incarnation: self.state.workers[worker].incarnation,
            expected_epoch: self.state.binding(source).map_or(0, |b| b.epoch),
            epoch_floor: 0,
        })
    }

    fn set_condition(&mut self, worker: &str, condition: Condition) {
        self.liveness.workers.entry(worker.into()).and_modify(|w| w.condition = condition);
    }

    fn run_step(&mut self, step: &Step) {
        let start = |task: &str, source: &str| raft::StartTask {
            task: task.into(),
            sources: vec![source.into()],
            ..Default::default()
        };
        match *step {
            Step::Start(name, checkpoint_format) => {
                self.processes += 1;
                let incarnation = self.processes;
                let reported = WorkerLiveness { incarnation, condition: Condition::Live, checkpoint_format };
                self.liveness.workers.insert(name.into(), reported);
                let (name, address) = (name.into(), "a:1".into());
                self.expect_success(Body::RegisterWorker(raft::RegisterWorker {
                    name,
                    address,
                    incarnation,
                }));
            }
            Step::Kill(worker) => self.set_condition(worker, Condition::Dead),
            Step::Leave(worker) => self.set_condition(worker, Condition::Released),
            Step::StartTask(task, source) if self.state.subtask(task, source).is_none() => {
                self.expect_success(Body::StartTask(start(task, source)));
            }
            Step::UpdateTask(task, source, remove_meta) => {
                let config = self.state.revision_counter.to_string();
                let start = raft::StartTask { config, replaces: true, remove_meta, ..start(task, source) };
                self.expect_success(Body::StartTask(start));
            }
            Step::StopTask(task, source) => {
                let (task, sources) = (task.into(), vec![source.into()]);
                self.expect_success(Body::RemoveSubtasks(raft::RemoveSubtasks {
                    task,
                    sources,
                    forget: false,
                }));
            }
            Step::NextMetaStage(task, source) if self.is_served(source) => {
                let Some(subtask) = self.state.subtask(task, source) else { return };
                self.expect_success(Body::SetMeta(raft::SetMeta {
                    task: task.into(),
                    source_id: source.into(),
                    meta: (subtask.meta as i32 + 1).min(MetaStage::MetaCreated as i32),
                    epoch: self.state.binding(source).unwrap().epoch,
                    task_revision: subtask.revision,
                    adopts: String::new(),
                }));
            }
            Step::Transfer(source, worker) if self.live().contains(worker) => {
                let refused = self.state.cluster_version >= FORMATS_SINCE && !self.can_read(worker, source);
                assert_eq!(self.run(self.bind(source, worker)), refused.then_some(code::WORKER_TOO_OLD));
            }
            Step::Balance => {
                let live = self.live();
                while let Some(next) = next_move(&self.state, &live, &BTreeSet::new()) {
                    self.expect_success(self.bind(&next.source_id, &next.to));
                }
                let count = |worker: &str| self.state.sources_of(worker).count();
                for (from, to) in live.iter().flat_map(|from| live.iter().map(move |to| (from, to))) {
                    let may_move = self.state.sources_of(from).any(|(id, _)| self.can_read(to, id));
                    assert!(!may_move || count(from) <= count(to) + 1, "{from} has more than {to}");
                }
            }
            Step::Recover => {
                // The test needs its cluster version, and the workers confirm every subtask.
                let cluster_version = self.state.cluster_version;
                self.state = State { cluster_version, ..recovered(self.state.clone(), "next") };
                self.expect_success(confirm_subtasks(&self.state));
            }
            Step::StartTask(..) | Step::NextMetaStage(..) | Step::Transfer(..) => {}
        }
        self.settle();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn a_source_is_bound_exactly_while_a_compatible_worker_is_live(steps in prop::collection::vec(step(), 0..80)) {
        let mut cluster = Cluster::new(FORMATS_SINCE);
        for step in &steps {
            cluster.run_step(step);
            for source in SOURCES {
                let readable = cluster.live().iter().any(|worker| cluster.can_read(worker, source));
                prop_assert_eq!(cluster.is_served(source), readable, "{} after {:?}", source, step);
            }
            prop_assert_eq!(&decode(&encode(&cluster.state)).unwrap(), &cluster.state);
        }
    }

    /// An earlier master would exit on the command, and would drop the new fields of a snapshot.
    #[test]
    fn nothing_is_recorded_before_every_master_knows_formats_and_then_no_source_moves(
        steps in prop::collection::vec(step(), 0..80),
    ) {
        let mut cluster = Cluster::new(FORMATS_SINCE - 1);
        for step in &steps {
            cluster.run_step(step);
            prop_assert!(cluster.state.workers.values().all(|w| w.checkpoint_format == 0));
            for source in SOURCES {
                prop_assert_eq!(cluster.state.checkpoint_format(source), 0);
                prop_assert_eq!(cluster.is_served(source), !cluster.live().is_empty());
            }
        }
        // The formats that previous owners wrote are unknown.
        cluster.written.clear();
        let before = cluster.state.sources.clone();
        cluster.expect_success(Body::RaiseVersion(raft::RaiseVersion { version: FORMATS_SINCE }));
        cluster.settle();
        prop_assert_eq!(&cluster.state.sources, &before);
        for ((source, task), written) in cluster.written.iter().filter(|((s, _), _)| cluster.is_served(s)) {
            prop_assert_eq!(cluster.state.subtask(task, source).unwrap().checkpoint_format, *written);
        }
    }
}
