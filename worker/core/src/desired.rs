//! The desired state of a subtask, as the leader assigns it.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    config::{SourceConfig, StartPosition, SubtaskConfig, TaskConfig, TaskMode, is_same_apart_from_login},
    error::{Code, Error},
    pb::CutoverPosition,
    worker::{
        BoundSource, DesiredDiff, DrainRequest, ErrorOperator, LoadLimit, MetaStage, ShardOrder, Stage,
        Subtask, Validation,
    },
};

/// One subtask's part of an assignment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DesiredSubtask {
    pub epoch: u64,
    pub source_config: Arc<str>,
    pub task_config: Arc<str>,
    pub task_revision: u64,
    pub stage: Stage,
    pub meta: MetaStage,
    pub adopt_meta: bool,
    /// The id of the cluster whose meta rows this cluster adopts, or empty.
    pub adopts: String,
    pub resume_serial: u64,
    /// Whether to drop the meta tables of a previous task with this name before starting.
    pub remove_meta: bool,
    /// The value of `--start-time`, or empty. It overrides every other start position.
    pub start_time: String,
    /// Safe mode applies to the transactions from before this Unix time.
    pub safe_mode_until: u64,
    /// The pending binlog operators. Changes take effect in a running attempt.
    pub operators: Arc<[ErrorOperator]>,
    /// The rate limit of the full load, if the operator has set one. Changes take effect in a running
    /// attempt.
    pub load_limit: Option<LoadLimit>,
    /// The masters' decisions about merged tables. An attempt that is blocked at a shard DDL waits for them.
    pub shards: Option<Arc<ShardOrder>>,
    /// Overrides the validation settings of the task file. Changes take effect in a running attempt.
    pub validation: Option<Validation>,
    /// The task's latest diff, if this source takes part. Changes do not affect a running attempt.
    pub diff: Option<DesiredDiff>,
    /// The configurations of the task's other sources by their ids, while a diff runs.
    pub other_sources: Arc<BTreeMap<String, String>>,
    /// The position that a cutover waits for. Changes take effect in a running attempt.
    pub drain: Option<DrainRequest>,
    /// A cutover has put the subtask's target in charge.
    pub switched: bool,
    /// A switch of the task is running.
    pub switching: bool,
    /// The sources on which the task exists, or none if that is unknown. The task file also names the stopped ones.
    pub task_sources: Vec<String>,
    /// After a switch, the subtask replicates from this position without a load.
    pub start_position: Option<CutoverPosition>,
}

impl DesiredSubtask {
    pub fn from_assignment(source: &BoundSource, subtask: &Subtask) -> Self {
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
            safe_mode_until: subtask.safe_mode_until,
            operators: subtask.operators.clone().into(),
            load_limit: subtask.load_limit,
            shards: subtask.shards.clone().map(Arc::new),
            validation: subtask.validation.clone(),
            diff: subtask.diff.clone(),
            other_sources: Arc::new(subtask.other_sources.clone()),
            drain: subtask.drain.clone(),
            switched: subtask.switched,
            switching: subtask.switching,
            task_sources: subtask.task_sources.clone(),
            start_position: subtask.start_position.clone(),
        }
    }

    /// Returns the task's configuration for one source, with all rules resolved and the start position of a switch.
    pub fn subtask_config(&self, task: &TaskConfig, source_id: &str) -> Result<SubtaskConfig, Error> {
        let mut subtask = task.subtask(source_id).ok_or_else(|| {
            Code::SubtaskNotFound.error(format!("source {source_id} is not in the task's `mysql-instances`"))
        })?;

        if let Some(CutoverPosition { file, pos, gtid, .. }) = self.start_position.clone() {
            let gtid = if gtid.is_empty() { None } else { Some(gtid) };
            subtask.task_mode = TaskMode::Incremental;
            subtask.start = Some(StartPosition { file: Some(file), pos, gtid });
        }
        Ok(subtask)
    }

    /// Returns whether the task resumes automatically after a persistent error (`check-enable` in the
    /// source's `checker` section).
    pub fn auto_resumes(&self) -> bool {
        SourceConfig::parse(&self.source_config).map_or(true, |source| source.checker.enable)
    }

    /// Returns whether a running attempt can continue when the desired state changes to `other`. A new epoch
    /// or configuration needs a new attempt.
    pub fn allows_same_attempt(&self, other: &Self) -> bool {
        self.epoch == other.epoch
            && self.task_revision == other.task_revision
            && self.source_config == other.source_config
            && self.task_config == other.task_config
            && self.adopt_meta == other.adopt_meta
    }

    /// Returns whether `other` would allow the same attempt, but for a new password or new TLS settings.
    pub fn differs_only_in_logins(&self, other: &Self) -> bool {
        // Any other change of the task file gives it a new revision.
        let with_own_files = Self {
            source_config: Arc::clone(&self.source_config),
            task_config: Arc::clone(&self.task_config),
            ..other.clone()
        };
        !self.allows_same_attempt(other)
            && self.allows_same_attempt(&with_own_files)
            && is_same_apart_from_login(&self.source_config, &other.source_config).unwrap_or(false)
    }
}
