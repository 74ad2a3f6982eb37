//! The findings about subtasks and cutovers that are held since the masters were restored.

use dm_proto::{
    FindingKind,
    error::{Code, with_subtask, with_task},
    pb::{Finding, Severity},
    raft::Hold,
};

use super::{findings::finding, remedy::remedy};
use crate::leader::describe_hold;

/// Returns the finding about a subtask that waits for the workers, or that was paused because none has confirmed it.
pub fn hold_finding(task: &str, source: &str, hold: Hold) -> Option<Finding> {
    let cause = describe_hold(hold)?.to_owned();
    let subject = format!("task {task} on source {source}");
    let found = if hold == Hold::Waiting {
        let advice = "The hold ends within a minute after the workers have left the previous cluster. No action is \
                      needed in a restore drill.";
        let summary = format!("{subject} is held after a restore");
        Finding::with_advice(Severity::Warning, FindingKind::RestoreHold, summary, advice)
    } else {
        paused_finding(task, source, hold, format!("{subject} was paused after a restore"))
    };
    Some(Finding { task: task.to_owned(), source: source.to_owned(), cause, ..found })
}

fn paused_finding(task: &str, source: &str, hold: Hold, summary: String) -> Finding {
    let resume = remedy("resume", &["resume-task", task, "-s", source]);
    let stop = remedy("stop", &["stop-task", task, "-s", source]);
    let general = Code::SubtaskUnconfirmed.entry().workaround;
    let (advice, remedies) = match hold {
        Hold::Switched => (
            Code::CutoverUnconfirmed.entry().workaround,
            vec![remedy("cutover", &["cutover", task, "--status"])],
        ),
        // Resuming would restart a task that the operator has stopped, so it is not offered as a remedy.
        Hold::Stopped => (general, vec![stop]),
        Hold::Changed => (
            "The masters have the earlier files. Update the source if it was changed. Then stop the task, and \
             start it with its current file. It continues from its checkpoint.",
            vec![stop],
        ),
        _ => (general, vec![resume, stop]),
    };

    Finding {
        advice: with_subtask(advice, task, source),
        remedies,
        code: Code::SubtaskUnconfirmed.number(),
        ..finding(Severity::Critical, FindingKind::RestorePaused, summary)
    }
}

/// Returns the finding about an active cutover that the servers have not confirmed.
pub(super) fn held_cutover_finding(task: &str) -> Finding {
    let summary = format!("the servers have not confirmed the restored cutover of task {task}");
    let advice = with_task(Code::CutoverUnconfirmed.entry().workaround, task);
    Finding {
        task: task.to_owned(),
        cause: "nothing replicates to the idle side or watches it, and the other side may be in charge"
            .to_owned(),
        code: Code::CutoverUnconfirmed.number(),
        remedies: vec![remedy("cutover", &["cutover", task, "--status"])],
        ..Finding::with_advice(Severity::Critical, FindingKind::CutoverUnconfirmed, summary, advice)
    }
}
