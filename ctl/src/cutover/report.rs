//! Decides what the state of a cutover means.

use super::{cutover_command, switch_command};
use crate::name_lists::shorten_name_lists;
use dm_proto::error::{Code, Error};
use dm_proto::pb::{
    Cutover, CutoverCheck, CutoverCheckState, CutoverMarks, CutoverOptions, CutoverServer, CutoverStage,
    ProcessError,
};

/// What one command has learnt about a task's cutover.
#[derive(Clone, Debug, Default)]
pub(crate) struct CutoverReport {
    pub task: String,
    pub checks: Vec<CutoverCheck>,
    /// The servers of a switch that was checked but not started. `cutover` is then an earlier switch.
    pub planned_servers: Option<Vec<CutoverServer>>,
    /// `None` if the state is unknown because a request has failed.
    pub cutover: Option<Cutover>,
    /// Why the current stage does not advance.
    pub error: Option<ProcessError>,
    /// Set while the masters were restored and the servers do not confirm `cutover`.
    pub marks: Option<CutoverMarks>,
    pub now_ms: u64,
}

impl CutoverReport {
    /// Returns the error for the blockers of a switch with `options`, if the checklist has any.
    pub(crate) fn blocker_error(&self, options: &CutoverOptions) -> Option<Error> {
        let mut blockers = self.checks.iter().filter(|check| check.is_blocker());
        let first = shorten_name_lists(blockers.next()?.message.trim_end_matches('.'));
        let others = match blockers.count() {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };

        let message = format!("the switch of task {} is blocked: {first}{others}", self.task);
        let command = switch_command(&self.task, options);
        let advice = format!("Nothing was changed. Fix the blockers, then run `{command} --dry-run`.");
        Some(Code::CutoverBlocked.error(message).with_workaround(advice))
    }
}

/// Returns whether `cutover` is a running switch of `task` that does all that `requested` asks for.
pub(crate) fn is_running_switch(cutover: &Cutover, task: &str, requested: &CutoverOptions) -> bool {
    let running = cutover.options.clone().unwrap_or_default();
    !cutover.stage().is_settled()
        && cutover.stage() != CutoverStage::CutoverFinishing
        && cutover.task == task
        && running.back == requested.back
        && running.stop_writes == requested.stop_writes
        && running.force == requested.force
        && (running.reverse || !requested.reverse)
        && requested.admins.iter().all(|admin| running.admins.contains(admin))
}

/// Returns whether both describe the same switch in the same stage.
pub(crate) fn is_same_state(one: &Cutover, other: &Cutover) -> bool {
    one.id == other.id && one.stage == other.stage
}

/// Returns the error of a settled switch, unless the switch is complete. The point of no return is not enough,
/// because `--finish --force` can end a switch whose new side is still closed.
pub(crate) fn switch_error(cutover: &Cutover) -> Option<Error> {
    let mut stages = cutover.timeline.iter().map(|event| event.stage()).chain([cutover.stage()]);
    if stages.any(|stage| stage == CutoverStage::CutoverSwitched) {
        return None;
    }

    let outcome = match cutover.stage() {
        CutoverStage::CutoverUndone => "was undone",
        _ => "was ended before it was complete",
    };
    let message = format!("the switch of task {} {outcome}", cutover.task);
    let advice = format!("`{}` shows the timeline.", cutover_command(&cutover.task, "--status"));
    Some(match cutover.failure.clone() {
        Some(failure) => Error::from(failure).annotate(message),
        None => Code::CutoverFailed.error(message).with_workaround(advice),
    })
}

/// Returns the sentences that name the side in charge, and whether that side accepts writes.
pub(crate) fn describe_stage(cutover: &Cutover) -> String {
    use CutoverStage::*;
    let detail = match cutover.stage() {
        CutoverNone | CutoverFinishing | CutoverFinished => "",
        CutoverPreparing => ", and its writes have not been stopped yet",
        CutoverClosing => ", and its writes are being stopped",
        CutoverDraining | CutoverSealing => ", but its writes are stopped",
        CutoverOpening | CutoverUndoing if cutover.pause_ms.is_some() => " and accepts writes",
        CutoverOpening => ", but may not accept writes yet. The switch can no longer be undone",
        CutoverReversing => " and accepts writes. Replication to the old side has not started yet",
        CutoverUndoing => ", but may not accept writes yet",
        CutoverSwitched | CutoverUndone => " and accepts writes",
    };
    format!("The {} is in charge{detail}.", side_name(cutover.target_in_charge()))
}

pub(crate) fn side_name(is_target: bool) -> &'static str {
    if is_target { "target" } else { "source" }
}

pub(crate) fn check_state_name(state: CutoverCheckState) -> &'static str {
    match state {
        CutoverCheckState::CutoverCheckPassed => "passed",
        CutoverCheckState::CutoverCheckWarning => "warning",
        CutoverCheckState::CutoverCheckBlocker => "blocker",
    }
}
