//! What the leader wants of one subtask.
use std::sync::Arc;

use dm_proto::{
    config::SourceConfig,
    worker::{BoundSource, ErrorOperator, LoadLimit, MetaStage, ShardOrder, Stage, Subtask, Validation},
};

/// One subtask's part of an assignment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Desired {
    pub epoch: u64,
    pub source_config: Arc<str>,
    pub task_config: Arc<str>,
    pub task_revision: u64,
    pub stage: Stage,
    pub meta: MetaStage,
    pub adopt_meta: bool,
    /// The cluster whose rows become ours; empty = none.
    pub adopts: String,
    pub resume_serial: u64,
    /// The meta tables of an earlier life are dropped first.
    pub remove_meta: bool,
    /// Overrides every other start point; empty = none.
    pub start_time: String,
    /// Pending error operators; an attempt looks at them as they come and go.
    pub operators: Arc<[ErrorOperator]>,
    /// How fast a full load may write, where a person has said it; an attempt looks at it all the time.
    pub load_limit: Option<LoadLimit>,
    /// What the masters know and say of merged tables; an attempt that stands at a DDL waits for it.
    pub shards: Option<Arc<ShardOrder>>,
    /// In place of what the task's file says of its validation; an attempt looks at it all the time.
    pub validation: Option<Validation>,
}

impl Desired {
    pub fn of(source: &BoundSource, subtask: &Subtask) -> Self {
        Self {
            epoch: source.epoch,
            source_config: source.config.as_str().into(),
            task_config: subtask.config.as_str().into(),
            task_revision: subtask.task_revision,
            stage: subtask.desired(),
            meta: subtask.meta(),
            adopt_meta: subtask.adopt_meta,
            adopts: subtask.adopts.clone(),
            resume_serial: subtask.resume_serial,
            remove_meta: subtask.remove_meta,
            start_time: subtask.start_time.clone(),
            operators: subtask.operators.clone().into(),
            load_limit: subtask.load_limit,
            shards: subtask.shards.clone().map(Arc::new),
            validation: subtask.validation.clone(),
        }
    }

    /// Whether the task resumes by itself after an error that stays: `check-enable` of the source's `checker`.
    pub fn resumes(&self) -> bool {
        SourceConfig::parse(&self.source_config).map_or(true, |source| source.checker.enable)
    }

    /// An attempt goes on as long as all this stays the same; the rest is observed by it while it runs.
    pub fn same_run(&self, other: &Self) -> bool {
        self.epoch == other.epoch
            && self.task_revision == other.task_revision
            && self.source_config == other.source_config
            && self.task_config == other.task_config
            && self.adopt_meta == other.adopt_meta
    }
}
