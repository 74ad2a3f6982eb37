//! The leader's part of a cutover: it derives commands from the state and the workers' reports.
use std::collections::BTreeMap;

use dm_proto::{
    error::{Code, Error, with_task},
    pb::{CutoverStage, DiffStage, ForeignWrite},
    raft::{AdvanceCutover, ConfirmDrain, PutDocument, UndoSwitch, command::Body},
    worker::{SourceReport, SubtaskReport},
};

use crate::{
    apply::accepts_step,
    cutover::{Channel, Cutover},
    documents::RESOLVED_WRITE_KIND,
    state::State,
};

/// A switch that no worker has claimed within this time is undone, so that it cannot begin when nobody expects it.
pub const CLAIM_TIMEOUT_MS: u64 = 30_000;

/// The reports of the current owners, by source ID.
type OwnerReports<'a> = BTreeMap<&'a str, &'a SourceReport>;

/// Returns the commands to propose, at most one for each task. Reports of previous epochs are ignored. The caller
/// encrypts the files in a step, and calls again after the commands are applied.
pub fn cutover_commands<'a>(
    state: &State,
    reports: impl IntoIterator<Item = &'a SourceReport>,
    now_ms: u64,
) -> Vec<Body> {
    let is_current = |r: &&SourceReport| state.binding(&r.source_id).is_some_and(|b| b.epoch == r.epoch);
    let reports: OwnerReports<'_> =
        reports.into_iter().filter(is_current).map(|report| (report.source_id.as_str(), report)).collect();

    let next = |cutover: &Cutover| {
        let task = cutover.status.task.clone();
        let id = cutover.status.id;
        undo_reason(state, cutover, &reports, now_ms)
            .map(|reason| Body::UndoSwitch(UndoSwitch { task, id, reason: Some(reason.into()) }))
            .or_else(|| reported_step(state, cutover, &reports))
            .or_else(|| fulfilled_drain(state, cutover, &reports))
            .or_else(|| resolve_foreign_writes(state, cutover, &reports))
    };
    state.cutovers.values().filter_map(next).collect()
}

fn subtask_report<'a>(
    state: &State,
    reports: &OwnerReports<'a>,
    channel: &Channel,
) -> Option<&'a SubtaskReport> {
    let revision = state.subtask(&channel.task, &channel.source_id)?.revision;
    let subtasks = &reports.get(channel.source_id.as_str())?.subtasks;
    subtasks.iter().find(|subtask| subtask.task == channel.task && subtask.task_revision == revision)
}

/// Returns why a switch that has not reached the point of no return cannot succeed, or `None` if it need not be undone.
fn undo_reason(state: &State, cutover: &Cutover, reports: &OwnerReports<'_>, now_ms: u64) -> Option<Error> {
    let task = &cutover.status.task;
    let source = cutover.coordinating_source();
    let record = &cutover.record;
    let worker_failure = |what: &str| {
        let advice = "Check the workers with `dmctl list-member --worker`, then start the switch again.";
        Code::CutoverFailed.error(format!("the worker of source {source} {what}")).with_workaround(advice)
    };

    match cutover.stage() {
        stage if !stage.can_undo() => None,
        _ if record.last_step == 0 => {
            let waited_ms = now_ms.saturating_sub(cutover.stage_since_ms());
            if waited_ms < CLAIM_TIMEOUT_MS {
                return None;
            }
            let seconds = CLAIM_TIMEOUT_MS / 1000;
            Some(worker_failure(&format!("did not begin the switch of task {task} within {seconds} s")))
        }
        _ if state.binding(source).is_none_or(|binding| binding.epoch != record.step_epoch) => {
            Some(worker_failure(&format!("was lost or replaced during the switch of task {task}")))
        }
        CutoverStage::CutoverClosing | CutoverStage::CutoverDraining => {
            cutover.running_channels().iter().find_map(|channel| replication_failure(state, reports, channel))
        }
        _ => None,
    }
}

fn replication_failure(state: &State, reports: &OwnerReports<'_>, channel: &Channel) -> Option<Error> {
    let error = subtask_report(state, reports, channel)?.errors.first()?;
    let Channel { task, source_id, .. } = channel;
    let message = format!(
        "task {task} on source {source_id} reported error {} during the switch: {}",
        error.code, error.message
    );
    let advice = with_task("Start the switch again when `dmctl query-status` shows no error.", task);
    Some(Code::CutoverFailed.error(message).with_cause(&error.raw_cause).with_workaround(advice))
}

/// Returns the command that commits the coordinator's pending step.
fn reported_step(state: &State, cutover: &Cutover, reports: &OwnerReports<'_>) -> Option<Body> {
    let source = reports.get(cutover.coordinating_source())?;
    let task = &cutover.status.task;
    let id = cutover.status.id;
    let epoch = source.epoch;
    let step =
        source.cutovers.iter().find(|report| report.task == *task && report.id == id)?.step.as_ref()?;

    if !accepts_step(state, task, id, epoch, step) {
        return None;
    }
    Some(Body::AdvanceCutover(AdvanceCutover { task: task.clone(), id, epoch, step: Some(step.clone()) }))
}

/// Returns the command that confirms the drain requests, once every subtask has fulfilled its request.
fn fulfilled_drain(state: &State, cutover: &Cutover, reports: &OwnerReports<'_>) -> Option<Body> {
    if cutover.record.drained {
        return None;
    }

    let drain_id = cutover.record.drains.values().next()?.id;
    let is_drained = |channel| subtask_report(state, reports, channel).is_some_and(|s| s.drained == drain_id);
    if !cutover.draining_channels(state).iter().all(is_drained) {
        return None;
    }
    Some(Body::ConfirmDrain(ConfirmDrain { task: cutover.status.task.clone(), drain_id }))
}

/// Returns the command that records that a diff has resolved the foreign writes, or that removes an obsolete record.
fn resolve_foreign_writes(state: &State, cutover: &Cutover, reports: &OwnerReports<'_>) -> Option<Body> {
    let task = &cutover.status.task;
    let put = |text| {
        Body::PutDocument(PutDocument { kind: RESOLVED_WRITE_KIND.to_owned(), name: task.clone(), text })
    };

    if !cutover.has_idle_side() {
        // An empty text deletes the document.
        return state.documents.get(RESOLVED_WRITE_KIND, task).map(|_| put(String::new()));
    }

    let found_at_ms = cutover.unresolved_writes(state).last()?.found_at_ms;
    let is_equal = |channel: &Channel| {
        let diff = &state.diff(&channel.task)?.desired;
        let report = subtask_report(state, reports, channel)?;
        let result = report.diff.as_ref().filter(|result| result.id == diff.id)?;
        // A repair selects only the tables that the diff before it has found different. So a diff of selected tables
        // counts too, provided that every table has been verified as equal since the write.
        let all_verified = report.verification.as_ref().is_some_and(|tables| {
            tables.never_verified == 0
                && tables.outdated == 0
                && tables.different == 0
                && tables.oldest_verified_at_ms > found_at_ms
        });
        let is_complete =
            (diff.tables.is_empty() || all_verified) && result.stage() == DiffStage::DiffFinished;
        Some(is_complete && diff.started_at_ms > found_at_ms && result.tables_equal == result.tables)
    };

    let channels = cutover.running_channels();
    let is_resolved = !channels.is_empty() && channels.iter().all(|channel| is_equal(channel) == Some(true));
    let text = found_at_ms.to_string();
    if is_resolved && state.documents.has_room(text.len()) { Some(put(text)) } else { None }
}

impl Cutover {
    /// Returns the foreign writes on the idle side after which no complete diff has found both sides equal.
    pub fn unresolved_writes(&self, state: &State) -> Vec<&ForeignWrite> {
        if !self.has_idle_side() {
            return Vec::new();
        }

        let resolved = state.documents.get(RESOLVED_WRITE_KIND, &self.status.task);
        let resolved_ms: Option<u64> = resolved.and_then(|text| text.parse().ok());
        let is_unresolved = |write: &&ForeignWrite| resolved_ms.is_none_or(|ms| write.found_at_ms > ms);
        self.status.foreign_writes.iter().filter(is_unresolved).collect()
    }
}
