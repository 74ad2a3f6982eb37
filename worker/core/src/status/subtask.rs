//! The observed state of one subtask.
mod report;
mod shards;

use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::{BinlogLocation, BinlogPosition, GtidSet};
use dm_proto::{
    UnitKind,
    error::{Error, Scope},
    pb::LockWait,
    worker::{
        LoadProgress, MetaStage, ProcessError, ShardReport, Stage, StopPoint, TableProgress, ValidationReport,
    },
};
use dm_target::TargetActivity;
use dm_worker_db::failure::{Failure, RetryPolicy};
use parking_lot::{Mutex, MutexGuard};
use tracing::warn;

use super::{
    BackgroundState, ChangeSignal, GuardState, HostNames, Lookalikes, NeededBinlog, SyncStats,
    VerificationState, unsynced::CatchUp,
};
use crate::desired::DesiredSubtask;

/// The name of the findings about staging columns.
const STAGING_COLUMNS: &str = "staging columns";

#[derive(Default)]
struct State {
    task_revision: u64,
    resume_serial: u64,
    stage: Stage,
    unit: Option<UnitKind>,
    errors: Vec<ProcessError>,
    /// Risks that do not stop the task, by the name of the check that reported them.
    findings: BTreeMap<&'static str, Vec<ProcessError>>,
    /// The last error means that this worker cannot reach the source.
    source_unreachable: bool,
    /// The last error means that the source or the target is unreachable.
    waits_for_server: bool,
    meta_wanted: MetaStage,
    epoch_found: u64,
    /// Another cluster whose rows were found before a first start.
    meta_owner: String,
    target_profile: String,
    released: bool,
    /// The id of the last drain request that is fulfilled.
    drained: u64,
    load: Option<LoadProgress>,
    load_start: BinlogLocation,
    tolerated_gtids: Option<GtidSet>,
    stopped_at: Option<StopPoint>,
    lock_wait: Option<LockWait>,
    needed_binlog: NeededBinlog,
    /// The ids of the binlog operators that the leader still has.
    operators: BTreeSet<u64>,
    operators_done: BTreeSet<u64>,
    /// The complete shard report.
    shards: Option<ShardReport>,
    /// The digest of the shard report that the leader has.
    shards_held: u64,
    shard_wait: Option<shards::ShardWait>,
    /// The tracked definitions while the running unit is at a shard DDL statement.
    waiting_definitions: Option<shards::DefinitionLookup>,
    /// A position within the event at which the subtask had stopped when it was last resumed.
    resumed_at: Option<BinlogPosition>,
    validation: Option<ValidationReport>,
}

/// Shared between the subtask's actor, its unit and the reports. Most changes trigger a report to the leader.
pub struct SubtaskStatus {
    task: String,
    source_id: String,
    state: Mutex<State>,
    changes: ChangeSignal,
    /// Progress of the sync unit, read whenever a report is made.
    pub sync: SyncStats,
    pub diff: super::DiffStatus,
    pub target_activity: TargetActivity,
    pub guards: GuardState,
    pub stall: super::StallStatus,
    catch_up: Mutex<CatchUp>,
    host_names: Mutex<Option<HostNames>>,
    pub verification: VerificationState,
    pub lookalikes: Lookalikes,
    pub table_list: super::TableListInputs,
}

impl SubtaskStatus {
    pub fn new(task: &str, source_id: &str, changes: ChangeSignal) -> Self {
        let state = State { stage: Stage::New, ..State::default() };
        Self {
            task: task.to_owned(),
            source_id: source_id.to_owned(),
            target_activity: TargetActivity::default(),
            state: Mutex::new(state),
            diff: super::DiffStatus::new(changes.clone()),
            changes,
            sync: SyncStats::default(),
            guards: GuardState::default(),
            stall: super::StallStatus::default(),
            catch_up: Mutex::default(),
            host_names: Mutex::default(),
            verification: VerificationState::default(),
            lookalikes: Lookalikes::default(),
            table_list: super::TableListInputs::default(),
        }
    }

    pub fn task(&self) -> &str {
        &self.task
    }

    pub fn source_id(&self) -> &str {
        &self.source_id
    }

    pub fn stage(&self) -> Stage {
        self.lock().stage
    }

    /// Returns the part of the binlog that the subtask needs in order to resume.
    pub fn needed_binlog(&self) -> NeededBinlog {
        let s = self.lock();
        if s.stage == Stage::Finished { NeededBinlog::Nothing } else { s.needed_binlog.clone() }
    }

    pub fn set_needed_binlog(&self, needed: NeededBinlog) {
        let previous = std::mem::replace(&mut self.lock().needed_binlog, needed);
        if previous == NeededBinlog::Unknown {
            self.changes.notify();
        }
    }

    /// Returns whether the subtask is active and not loading, so that its needed binlog is or will soon be
    /// known.
    pub fn is_starting_or_syncing(&self) -> bool {
        let s = self.lock();
        matches!(s.stage, Stage::New | Stage::Resuming | Stage::Running)
            && !s.unit.is_some_and(UnitKind::copies_tables)
    }

    pub fn set_stage(&self, stage: Stage) {
        self.update_and_notify(|s| s.stage = stage);
    }

    /// Sets the reported unit. It is `None` before the first attempt.
    pub fn set_unit(&self, unit: Option<UnitKind>) {
        self.update_and_notify(|s| s.unit = unit);
    }

    pub fn unit(&self) -> Option<UnitKind> {
        self.lock().unit
    }

    /// Returns whether the subtask is running a load or a dump.
    pub fn is_loading(&self) -> bool {
        let s = self.lock();
        s.unit.is_some_and(UnitKind::copies_tables) && s.stage == Stage::Running
    }

    /// Records the desired state that later reports acknowledge. Forgets the binlog operators that the leader
    /// has deleted and, after a resume, the position of the last error.
    pub fn set_desired(&self, desired: &DesiredSubtask) {
        self.update_and_notify(|s| {
            if s.resume_serial != desired.resume_serial {
                // The stop position belongs to the previous attempt and would be mistaken for the current attempt's, so
                // it moves to `resumed_at`. One byte is added to get a position within the event.
                let waited_at = s.shard_wait.take().and_then(|wait| wait.stop_point);
                if let Some(stop) = s.stopped_at.take().or(waited_at) {
                    s.resumed_at = Some(BinlogPosition::new(stop.file, stop.pos + 1));
                }
            }

            s.operators = desired.operators.iter().map(|o| o.id).collect();
            let known = &s.operators;
            s.operators_done.retain(|id| known.contains(id));

            s.shards_held = desired.shards.as_ref().map_or(0, |order| order.digest);
            s.task_revision = desired.task_revision;
            s.resume_serial = desired.resume_serial;
        });
    }

    /// Sets or clears the reported error, along with its stop position and the flags derived from it.
    pub fn set_failure(&self, failure: Option<&Failure>) {
        self.update_and_notify(|s| {
            s.stopped_at = failure.and_then(|f| f.stop_point.as_deref().cloned());
            s.errors = failure.iter().map(|f| self.to_process_error(&f.error)).collect();
            s.waits_for_server = failure.is_some_and(|f| f.retry_policy == RetryPolicy::Unreachable);
            s.source_unreachable = failure.is_some_and(|f| {
                f.retry_policy == RetryPolicy::Unreachable && f.error.scope() == Scope::Upstream
            });
            s.epoch_found = match failure.map(|f| f.retry_policy) {
                Some(RetryPolicy::Fenced(epoch)) => epoch,
                _ => 0,
            };
        });
    }

    /// Replaces the findings of one check, and logs the new ones. They outlive the attempt, and an empty list
    /// removes them.
    pub fn set_findings(&self, check: &'static str, findings: &[Failure]) {
        let shown: Vec<ProcessError> =
            findings.iter().map(|finding| self.to_process_error(&finding.error)).collect();

        let previous = self.lock().findings.insert(check, shown.clone()).unwrap_or_default();
        if previous != shown {
            for finding in shown.iter().filter(|finding| !previous.contains(finding)) {
                warn!(check, code = finding.code, finding = finding.message, "a check has a new finding");
            }
            self.changes.notify();
        }
    }

    /// Sets or clears the lock on the target that blocks the subtask.
    pub fn set_lock_wait(&self, wait: Option<LockWait>) {
        if self.lock().lock_wait != wait {
            self.update_and_notify(|s| s.lock_wait = wait);
        }
    }

    pub fn has_findings(&self, check: &str) -> bool {
        self.lock().findings.get(check).is_some_and(|findings| !findings.is_empty())
    }

    /// Converts an error for a report, and inserts the subtask's names into the commands of its workaround.
    fn to_process_error(&self, error: &Error) -> ProcessError {
        let mut shown = ProcessError::from(error);
        let mut advice = error.workaround.for_subtask(&self.task, &self.source_id);
        if let Some(names) = &*self.host_names.lock() {
            shown.message = names.apply(&shown.message);
            advice = names.apply_to_advice(&advice);
        }
        shown.workaround = advice.into();
        shown
    }

    /// Makes later errors and findings name the servers by their addresses.
    pub fn set_host_names(&self, names: Option<HostNames>) {
        *self.host_names.lock() = names;
    }

    /// Sets `stage`, and reports that the subtask has stopped writing to the target and has no retry pending.
    /// Its errors stay visible.
    pub fn set_idle(&self, stage: Stage) {
        self.update_and_notify(|s| {
            s.stage = stage;
            s.source_unreachable = false;
            s.waits_for_server = false;
            s.meta_wanted = MetaStage::MetaNone;
            s.released = true;
        });
    }

    /// Returns the connection error while an unreachable source blocks the subtask.
    pub fn source_unreachable(&self) -> Option<ProcessError> {
        let state = self.lock();
        if state.source_unreachable { state.errors.first().cloned() } else { None }
    }

    /// Reports that the event of binlog operator `id` is applied, so that the leader can delete the operator.
    pub fn operator_done(&self, id: u64) {
        self.update_and_notify(|s| {
            s.operators_done.insert(id);
        });
    }

    pub fn has_operator_done(&self, id: u64) -> bool {
        self.lock().operators_done.contains(&id)
    }

    /// Asks the leader, in the next report, to record that the meta tables are being created or have been
    /// created. `MetaNone` withdraws the request.
    pub fn set_meta_wanted(&self, wanted: MetaStage) {
        self.update_and_notify(|s| s.meta_wanted = wanted);
    }

    /// Records the id of another cluster whose rows for this task are in the target's meta tables. The id is
    /// reported with the request to create those tables.
    pub fn set_meta_owner(&self, cluster: Option<String>) {
        self.lock().meta_owner = cluster.unwrap_or_default();
    }

    pub fn set_target_profile(&self, text: String) {
        self.lock().target_profile = text;
    }

    /// Records whether the subtask has stopped writing, with no commit still in flight.
    pub fn set_released(&self, released: bool) {
        self.update_and_notify(|s| s.released = released);
    }

    /// Reports that the drain request `id` of a cutover is fulfilled.
    pub fn set_drained(&self, id: u64) {
        self.update_and_notify(|s| s.drained = id);
    }

    /// Returns the id of the last drain request that is fulfilled.
    pub fn drained(&self) -> u64 {
        self.lock().drained
    }

    /// Replaces the progress of the load.
    pub fn set_load(&self, progress: LoadProgress) {
        // No notification is needed, because sessions report frequently during a load.
        self.lock().load = Some(progress);
    }

    /// Returns the progress of each source table in the running or the last load.
    pub(crate) fn loaded_tables(&self) -> Vec<TableProgress> {
        self.lock().load.as_ref().map(|load| load.tables.clone()).unwrap_or_default()
    }

    pub fn has_load_progress(&self) -> bool {
        self.lock().load.is_some()
    }

    /// Sets the location from which an incremental task can follow the load. Either part may be empty.
    pub fn set_load_start(&self, start: BinlogLocation) {
        self.lock().load_start = start;
    }

    /// Records the GTIDs from before the task's start that the source lacks.
    pub fn set_tolerated_gtids(&self, gtids: Option<GtidSet>) {
        self.lock().tolerated_gtids = gtids;
    }

    pub fn tolerated_gtids(&self) -> Option<GtidSet> {
        self.lock().tolerated_gtids.clone()
    }

    /// Replaces the validation report, and triggers a report to the leader if it changed. `None` means that
    /// validation is disabled.
    pub fn set_validation(&self, report: Option<ValidationReport>) {
        if self.lock().validation != report {
            self.update_and_notify(|s| s.validation = report);
        }
    }

    /// Replaces the validation report without triggering a report to the leader.
    pub fn update_validation_counters(&self, report: &ValidationReport) {
        self.lock().validation = Some(report.clone());
    }

    /// Returns the error that ended the last validation run.
    pub fn validation_error(&self) -> Option<ProcessError> {
        self.lock().validation.as_ref().and_then(|v| v.error.clone())
    }

    /// Reports an error after which the validation retries.
    pub fn validation_failed(&self, failure: &Failure) {
        self.update_and_notify(|s| {
            s.validation.get_or_insert_default().error = Some(self.to_process_error(&failure.error))
        });
    }

    pub fn set_background(&self, state: BackgroundState) {
        let previous = self.verification.background.lock().replace(state.clone());
        if previous != Some(state) {
            self.changes.notify();
        }
    }

    /// Triggers a report to the leader.
    pub fn notify_change(&self) {
        self.changes.notify();
    }

    fn update_and_notify(&self, update: impl FnOnce(&mut State)) {
        update(&mut self.lock());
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
    fn deleted_operators_are_not_reported_again() {
        let status = SubtaskStatus::new("t", "s", ChangeSignal::default());
        let desired = |ids: &[u64]| {
            let operators = ids.iter().map(|&id| ErrorOperator { id, ..ErrorOperator::default() });
            let subtask = Subtask { operators: operators.collect(), ..Subtask::default() };
            DesiredSubtask::from_assignment(&BoundSource::default(), &subtask)
        };
        // The unit may learn of an operator before the status does.
        status.operator_done(7);
        assert!(status.report().operators_done.is_empty());
        status.operator_done(8);
        status.set_desired(&desired(&[8, 9]));
        status.operator_done(9);
        assert_eq!(status.report().operators_done, [8, 9]);
        status.set_desired(&desired(&[9]));
        // The unit has not seen the deletion yet.
        status.operator_done(8);
        assert_eq!(status.report().operators_done, [9]);
    }
}
