//! What is observed of one subtask.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::error::{Error, Scope, with_task};
use dm_proto::worker::{
    LoadProgress, MetaStage, ProcessError, ShardDdl, ShardReport, Stage, StopPoint, SubtaskReport,
    ValidationReport,
};
use parking_lot::{Mutex, MutexGuard};
use tracing::warn;

use super::{ChangeSignal, GuardState, NeededBinlog, SyncStats};
use crate::{
    desired::Desired,
    failure::{Failure, Next},
};

#[derive(Default)]
struct State {
    task_revision: u64,
    resume_serial: u64,
    stage: Stage,
    unit: &'static str,
    errors: Vec<ProcessError>,
    /// Risks that do not stop the task, by the name of the check that reported them.
    findings: BTreeMap<&'static str, Vec<ProcessError>>,
    /// The errors say that the source is not reached from here.
    source_unreachable: bool,
    /// The same of source or target.
    waits_for_server: bool,
    meta_wanted: MetaStage,
    epoch_found: u64,
    /// Another cluster whose rows were found before a first start.
    meta_owner: String,
    target_profile: String,
    released: bool,
    load: Option<LoadProgress>,
    stopped_at: Option<StopPoint>,
    needed_binlog: NeededBinlog,
    /// Those that the leader has not forgotten yet.
    operators: BTreeSet<u64>,
    operators_done: BTreeSet<u64>,
    /// Whole.
    shards: Option<ShardReport>,
    /// Digest of those that the leader holds.
    shards_held: u64,
    validation: Option<ValidationReport>,
}

/// Shared between the subtask's actor, its unit and the reports. Every change wakes the sessions.
pub struct SubtaskStatus {
    task: String,
    state: Mutex<State>,
    changes: ChangeSignal,
    /// Progress of the sync unit, read whenever a report is made.
    pub sync: SyncStats,
    pub guards: GuardState,
}

impl SubtaskStatus {
    pub fn new(task: &str, changes: ChangeSignal) -> Self {
        let state = State { stage: Stage::New, ..State::default() };
        Self {
            task: task.to_owned(),
            state: Mutex::new(state),
            changes,
            sync: SyncStats::default(),
            guards: GuardState::default(),
        }
    }

    pub fn task(&self) -> &str {
        &self.task
    }

    pub fn stage(&self) -> Stage {
        self.lock().stage
    }

    /// What it will ask of the binlog when it starts again.
    pub fn needed_binlog(&self) -> NeededBinlog {
        let s = self.lock();
        if s.stage == Stage::Finished { NeededBinlog::Nothing } else { s.needed_binlog.clone() }
    }

    pub fn set_needed_binlog(&self, needed: NeededBinlog) {
        let former = std::mem::replace(&mut self.lock().needed_binlog, needed);
        if former == NeededBinlog::Unknown {
            self.changes.notify();
        }
    }

    /// It is about to follow the binlog, and will say from where.
    pub fn begins(&self) -> bool {
        let s = self.lock();
        matches!(s.stage, Stage::New | Stage::Resuming | Stage::Running) && !matches!(s.unit, "Load" | "Dump")
    }

    pub fn set_stage(&self, stage: Stage) {
        self.change(|s| s.stage = stage);
    }

    /// Name of the running unit as DM shows it: `Check`, `Load`, `Sync`.
    pub fn set_unit(&self, unit: &'static str) {
        self.change(|s| s.unit = unit);
    }

    pub fn unit(&self) -> &'static str {
        self.lock().unit
    }

    /// Whether tables are read.
    pub fn loads(&self) -> bool {
        let s = self.lock();
        matches!(s.unit, "Load" | "Dump") && s.stage == Stage::Running
    }

    /// The desired state that the following observations answer.
    pub fn set_desired(&self, desired: &Desired) {
        self.change(|s| {
            if s.resume_serial != desired.resume_serial {
                // Of the attempt before; what it says would be meant for the present one.
                s.stopped_at = None;
            }
            s.operators = desired.operators.iter().map(|o| o.id).collect();
            let known = &s.operators;
            s.operators_done.retain(|id| known.contains(id));
            s.shards_held = desired.shards.as_ref().map_or(0, |order| order.digest);
            s.task_revision = desired.task_revision;
            s.resume_serial = desired.resume_serial;
        });
    }

    pub fn set_failure(&self, failure: Option<&Failure>) {
        self.change(|s| {
            s.stopped_at = failure.and_then(|f| f.at.clone());
            s.errors = failure.iter().map(|f| self.shown(&f.error)).collect();
            s.waits_for_server = failure.is_some_and(|f| f.next == Next::Unreachable);
            s.source_unreachable = failure
                .is_some_and(|f| f.next == Next::Unreachable && f.error.scope == Scope::Upstream.as_str());
            s.epoch_found = match failure.map(|f| f.next) {
                Some(Next::Fenced(epoch)) => epoch,
                _ => 0,
            };
        });
    }

    /// Replaces the findings of one check. They outlive the attempt, and an empty list removes them.
    pub fn set_findings(&self, check: &'static str, findings: &[Failure]) {
        let shown: Vec<ProcessError> = findings.iter().map(|finding| self.shown(&finding.error)).collect();
        let previous = self.lock().findings.insert(check, shown.clone()).unwrap_or_default();
        if previous != shown {
            for finding in shown.iter().filter(|finding| !previous.contains(finding)) {
                warn!(check, code = finding.code, "{}", finding.message);
            }
            self.changes.notify();
        }
    }

    pub fn has_findings(&self, check: &str) -> bool {
        self.lock().findings.get(check).is_some_and(|findings| !findings.is_empty())
    }

    /// With commands that can be typed as they stand.
    fn shown(&self, error: &Error) -> ProcessError {
        ProcessError { workaround: with_task(&error.workaround, &self.task), ..error.into() }
    }

    /// Nothing runs and nothing is tried any more; the errors stay.
    pub fn set_idle(&self, stage: Stage) {
        self.change(|s| {
            s.stage = stage;
            (s.source_unreachable, s.waits_for_server) = (false, false);
            s.meta_wanted = MetaStage::MetaNone;
            s.released = true;
        });
    }

    /// Why the source is not reached, while that keeps the subtask from running.
    pub fn source_unreachable(&self) -> Option<ProcessError> {
        let state = self.lock();
        state.errors.first().filter(|_| state.source_unreachable).cloned()
    }

    /// The operator's event is in the executed set: the leader may forget it.
    pub fn operator_done(&self, id: u64) {
        self.change(|s| {
            s.operators_done.insert(id);
        });
    }

    pub fn has_operator_done(&self, id: u64) -> bool {
        self.lock().operators_done.contains(&id)
    }

    /// Asks the leader to commit a meta stage; `None` ends the asking.
    pub fn set_meta_wanted(&self, wanted: MetaStage) {
        self.change(|s| s.meta_wanted = wanted);
    }

    /// The other cluster whose rows the target has; told with the desired state for the first meta stage.
    pub fn set_meta_owner(&self, cluster: Option<String>) {
        self.lock().meta_owner = cluster.unwrap_or_default();
    }

    pub fn set_target_profile(&self, text: String) {
        self.lock().target_profile = text;
    }

    pub fn set_released(&self, released: bool) {
        self.change(|s| s.released = released);
    }

    /// Progress of the load unit, whole.
    pub fn set_load(&self, progress: LoadProgress) {
        // Nobody is woken: the sessions look often enough while a load runs.
        self.lock().load = Some(progress);
    }

    /// Merged tables and the DDL at which the subtask stands, whole.
    pub fn set_shards(&self, shards: ShardReport) {
        if self.lock().shards.as_ref() != Some(&shards) {
            self.change(|s| s.shards = Some(shards));
        }
    }

    /// The DDL at which it stands, as it was told last.
    pub fn shard_ddl(&self) -> Option<ShardDdl> {
        self.lock().shards.as_ref().and_then(|shards| shards.ddl.clone())
    }

    /// It stands there until a person has done something: others go first.
    pub fn give_back_turn(&self, why: &str) {
        self.change(|s| {
            let ddl = s.shards.as_mut().and_then(|shards| shards.ddl.as_mut());
            if let Some(ddl) = ddl.filter(|ddl| !ddl.waits) {
                (ddl.waits, ddl.reason) = (true, why.to_owned());
            }
        });
    }

    /// What the validation has seen; `None`: nobody wants one.
    pub fn set_validation(&self, report: Option<ValidationReport>) {
        if self.lock().validation != report {
            self.change(|s| s.validation = report);
        }
    }

    /// The same for counts, which wake nobody.
    pub fn show_validation(&self, report: &ValidationReport) {
        self.lock().validation = Some(report.clone());
    }

    /// Why its last run has ended.
    pub fn validation_error(&self) -> Option<ProcessError> {
        self.lock().validation.as_ref().and_then(|v| v.error.clone())
    }

    /// It does not get on, and will try again.
    pub fn validation_failed(&self, failure: &Failure) {
        self.change(|s| s.validation.get_or_insert_default().error = Some((&failure.error).into()));
    }

    pub fn report(&self) -> SubtaskReport {
        let s = self.lock();
        SubtaskReport {
            task: self.task.clone(),
            task_revision: s.task_revision,
            resume_serial: s.resume_serial,
            stage: s.stage.into(),
            unit: s.unit.to_owned(),
            errors: s.errors.clone(),
            findings: s.findings.values().flatten().cloned().collect(),
            waits_for_server: s.waits_for_server,
            meta_wanted: s.meta_wanted.into(),
            meta_owner: s.meta_owner.clone(),
            target_profile: s.target_profile.clone(),
            epoch_found: s.epoch_found,
            load: s.load.clone(),
            sync: (s.unit == "Sync").then(|| self.sync.progress()),
            released: s.released,
            stopped_at: s.stopped_at.clone(),
            // The unit may hear of the leader's forgetting later than this, and tell it again.
            operators_done: s.operators_done.intersection(&s.operators).copied().collect(),
            shards: s.shards.as_ref().map(|shards| match shards.digest == s.shards_held {
                // What is known need not travel each second.
                true => {
                    ShardReport { digest: shards.digest, ddl: shards.ddl.clone(), ..ShardReport::default() }
                }
                false => shards.clone(),
            }),
            validation: s.validation.clone(),
        }
    }

    fn change(&self, with: impl FnOnce(&mut State)) {
        with(&mut self.lock());
        self.changes.notify();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::worker::{BoundSource, ErrorOperator, Subtask};

    use super::*;

    #[test]
    fn what_the_leader_has_forgotten_is_not_reported_again() {
        let status = SubtaskStatus::new("t", ChangeSignal::default());
        let desired = |ids: &[u64]| {
            let operators = ids.iter().map(|&id| ErrorOperator { id, ..ErrorOperator::default() });
            let subtask = Subtask { operators: operators.collect(), ..Subtask::default() };
            Desired::of(&BoundSource::default(), &subtask)
        };
        // The unit may hear of an operator before this does.
        status.operator_done(7);
        assert!(status.report().operators_done.is_empty());
        status.operator_done(8);
        status.set_desired(&desired(&[8, 9]));
        status.operator_done(9);
        assert_eq!(status.report().operators_done, [8, 9]);
        status.set_desired(&desired(&[9]));
        // It has not heard of the forgetting yet.
        status.operator_done(8);
        assert_eq!(status.report().operators_done, [9]);
    }
}
