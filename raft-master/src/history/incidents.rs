//! Keeps the error of a subtask open until the subtask has recovered.
//!
//! A worker clears its error when a unit starts, before the unit reaches what has failed. Without this memory, every
//! resume and every retry would show a healthy task for a moment, and would reset the age of the error.
use std::collections::BTreeMap;

use dm_proto::{
    FindingKind,
    pb::{Finding, Severity, SubtaskState, SubtaskView},
    worker::SubtaskReport,
};

/// A unit that has just started can look idle, so its progress counts only after this time.
const SETTLE_TIME_MS: u64 = 3_000;
/// A unit that runs this long has recovered, even if its positions do not show it, as after a failover of the source.
const MAX_RECOVERY_TIME_MS: u64 = 60_000;

struct Incident {
    /// The last finding about the error.
    finding: Finding,
    /// Identifies the start of the task.
    revision: u64,
    rows_loaded: u64,
    running_since_ms: Option<u64>,
}

/// The open incidents, by task and source.
#[derive(Default)]
pub struct Incidents {
    open: BTreeMap<(String, String), Incident>,
}

impl Incidents {
    /// Records the error among a subtask's `findings`. If the subtask has none but has not recovered from the previous
    /// error yet, adds a finding for that error and shows the subtask as retrying.
    pub fn track(
        &mut self,
        view: &mut SubtaskView,
        report: Option<&SubtaskReport>,
        findings: &mut Vec<Finding>,
        now_ms: u64,
    ) {
        let key = (view.task.clone(), view.source.clone());
        let open =
            self.open.remove(&key).filter(|open| report.is_none_or(|r| r.task_revision == open.revision));

        if let Some(report) = report
            && let Some(finding) = findings.iter_mut().find(|finding| is_subtask_error(finding))
        {
            if let Some(open) = open
                && view.state() == SubtaskState::Retrying
            {
                // The position identifies the incident. The errors of retries have no position, so they keep that of
                // the open incident.
                finding.place = open.finding.place;
            }
            let incident = Incident {
                finding: finding.clone(),
                revision: report.task_revision,
                rows_loaded: report.load.as_ref().map_or(0, |load| load.rows_done),
                running_since_ms: None,
            };
            self.open.insert(key, incident);
            return;
        }

        let Some(mut open) = open else { return };
        let is_running = matches!(view.state(), SubtaskState::Replicating | SubtaskState::Loading);
        open.running_since_ms = is_running.then(|| open.running_since_ms.unwrap_or(now_ms));
        if view.state() == SubtaskState::Done
            || report.is_some_and(|report| open.has_recovered(report, now_ms))
        {
            return;
        }

        if is_running || view.state() == SubtaskState::Starting {
            view.set_state(SubtaskState::Retrying);
            findings.push(open.retry_finding());
        }
        self.open.insert(key, open);
    }

    /// Forgets the incidents of subtasks that no longer exist, and returns the findings of the others.
    pub fn retain(&mut self, subtasks: &[SubtaskView]) -> impl Iterator<Item = &Finding> {
        self.open.retain(|(task, source), _| {
            subtasks.iter().any(|view| view.task == *task && view.source == *source)
        });
        self.open.values().map(|incident| &incident.finding)
    }
}

/// Returns whether `finding` is about a subtask that has failed or is retrying.
pub(crate) fn is_subtask_error(finding: &Finding) -> bool {
    matches!(finding.kind(), Some(FindingKind::TaskError | FindingKind::TaskRetrying))
}

impl Incident {
    fn has_recovered(&self, report: &SubtaskReport, now_ms: u64) -> bool {
        let Some(running_ms) = self.running_since_ms.map(|since| now_ms.saturating_sub(since)) else {
            return false;
        };

        let has_progressed = match (&report.sync, position_order(&self.finding.place, ":")) {
            (Some(sync), Some(failed)) => {
                if position_order(sync.applied_binlog.trim_matches(['(', ')']), ", ") > Some(failed) {
                    return true;
                }
                sync.synced
            }
            (Some(sync), None) => sync.synced || sync.transactions > 0,
            (None, _) => report.load.as_ref().is_some_and(|load| load.rows_done > self.rows_loaded),
        };
        let needed_ms = if has_progressed { SETTLE_TIME_MS } else { MAX_RECOVERY_TIME_MS };
        running_ms >= needed_ms
    }

    fn retry_finding(&self) -> Finding {
        let Finding { task, source, .. } = &self.finding;
        Finding {
            kind: FindingKind::TaskRetrying.into(),
            severity: Severity::Warning.into(),
            summary: format!("task {task} on source {source} is retrying after an error"),
            advice: "This finding disappears when the task has passed the point at which it failed."
                .to_owned(),
            remedies: Vec::new(),
            transaction: None,
            ..self.finding.clone()
        }
    }
}

/// Returns the file's sequence number and the offset of a binlog position.
fn position_order(position: &str, separator: &str) -> Option<(u64, u64)> {
    let (file, offset) = position.rsplit_once(separator)?;
    let (_, sequence) = file.rsplit_once('.')?;
    Some((sequence.parse().ok()?, offset.parse().ok()?))
}
