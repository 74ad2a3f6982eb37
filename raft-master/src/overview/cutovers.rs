//! The cutovers in the overview, with their findings and their effect on the states of subtasks.
use dm_proto::{
    FindingKind,
    error::{Code, with_task},
    pb::{
        self, CutoverStage, Finding, ForeignWrite, GetOverviewResponse, Severity, SubtaskState, SubtaskView,
    },
};
use dm_state::{Cutover, State};

use super::{
    findings::{finding, with_error},
    holds::held_cutover_finding,
};
use crate::{
    cutover_advice::possible_commands,
    leader::{ObservedWorkers, cutover_stall},
};

/// Adds the cutovers that are not finished, and the findings about the active ones.
pub(super) fn add_cutovers(overview: &mut GetOverviewResponse, state: &State, workers: &ObservedWorkers) {
    for cutover in state.cutovers.values().filter(|cutover| cutover.stage() != CutoverStage::CutoverFinished)
    {
        // Clients would derive the side in charge from the record, which may be outdated. So an unconfirmed cutover
        // appears only as a finding.
        if state.has_held_cutover(&cutover.status.task) {
            overview.findings.push(held_cutover_finding(&cutover.status.task));
            continue;
        }

        overview.cutovers.push(pb::Cutover { servers: Vec::new(), ..cutover.status.clone() });
        let found = [
            cutover.is_active().then(|| stage_finding(state, cutover)),
            stall_finding(state, workers, cutover, overview.now_ms),
            foreign_write_finding(state, cutover),
        ];
        let task = &cutover.status.task;
        overview
            .findings
            .extend(found.into_iter().flatten().map(|found| Finding { task: task.clone(), ..found }));
    }
}

/// Corrects the view of a subtask that a cutover has stopped, and returns whether it is such a subtask.
pub(super) fn mark_if_stopped(state: &State, view: &mut SubtaskView) -> bool {
    let Some(cutover) = state.cutover_of(&view.task) else { return false };
    if cutover.has_ended(&view.task) {
        view.set_state(SubtaskState::Switched);
        view.paused_by.clear();
    } else if state.has_held_cutover(&view.task) {
        view.set_state(SubtaskState::PausedByUser);
        "the restore".clone_into(&mut view.paused_by);
    } else if !cutover.stage().is_settled() && view.state() == SubtaskState::PausedByUser {
        "the cutover".clone_into(&mut view.paused_by);
    } else {
        return false;
    }

    view.since_ms = 0;
    view.lag_seconds = None;
    view.rows_per_second = 0;
    true
}

fn stage_finding(state: &State, cutover: &Cutover) -> Finding {
    let task = &cutover.status.task;
    let stage = cutover.stage();
    let summary = if !stage.is_settled() {
        format!("the cutover of task {task} is {}", stage.label())
    } else if cutover.status.target_in_charge() {
        format!("task {task} has been switched to its target")
    } else {
        format!("task {task} has been switched back to its source")
    };
    let advice = possible_commands(state, cutover);
    let since_ms = cutover.stage_since_ms();
    Finding { since_ms, ..Finding::with_advice(Severity::Notice, FindingKind::Cutover, summary, advice) }
}

fn stall_finding(
    state: &State,
    workers: &ObservedWorkers,
    cutover: &Cutover,
    now_ms: u64,
) -> Option<Finding> {
    let error = cutover_stall(state, workers, cutover, now_ms)?;
    let task = &cutover.status.task;
    let stage = cutover.stage();
    let (severity, summary) = if stage.is_settled() {
        (Severity::Warning, format!("the idle side of task {task} is not being watched for writes"))
    } else {
        (Severity::Critical, format!("the cutover of task {task} is stalled while {}", stage.label()))
    };
    Some(with_error(finding(severity, FindingKind::CutoverStalled, summary), error.into()))
}

/// Returns the finding about the foreign writes that no diff has resolved.
pub fn foreign_write_finding(state: &State, cutover: &Cutover) -> Option<Finding> {
    let task = &cutover.status.task;
    let writes = cutover.unresolved_writes(state);
    let since_ms = writes.first()?.found_at_ms;
    let verb = if writes.iter().all(|write| write.tables.is_empty()) { "may have" } else { "has" };
    let summary =
        format!("the idle side of task {task} {verb} received writes that did not come from replication");

    let mut running: Vec<String> =
        cutover.running_channels().into_iter().map(|channel| channel.task).collect();
    running.dedup();
    running.retain(|task| state.tasks.contains_key(task) && !cutover.has_ended(task));
    let repairs: Vec<String> = running.iter().map(|task| with_task("`dmctl diff --repair`", task)).collect();
    let resolution = if repairs.is_empty() {
        with_task("The finding stays until `dmctl cutover --finish --allow foreign-writes`.", task)
    } else {
        format!(
            "Then run {}, which reverts the changed rows on the idle side. \
             Revert a change of a definition or an object there yourself.",
            repairs.join(" and ")
        )
    };

    Some(Finding {
        since_ms,
        code: Code::ForeignWrite.number(),
        cause: writes.into_iter().map(describe_write).collect::<Vec<_>>().join("; "),
        advice: format!("{} {resolution}", Code::ForeignWrite.entry().workaround),
        ..finding(Severity::Critical, FindingKind::ForeignWrite, summary)
    })
}

fn describe_write(write: &ForeignWrite) -> String {
    let address = &write.address;
    let position = write.position.clone().unwrap_or_default();
    if write.tables.is_empty() {
        format!("the binlog of {address} could not be checked from {position}")
    } else {
        format!("{} on {address} at {position}", write.tables.join(", "))
    }
}
