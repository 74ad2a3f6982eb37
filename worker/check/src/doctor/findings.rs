//! Collects the findings of `dmctl doctor` about one server or task.
use std::time::Duration;

use dm_proto::{
    CheckState, FindingKind,
    config::SubtaskConfig,
    pb::{Finding, Severity},
    worker::CheckItem,
};
use dm_worker_db::failure::Failure;

use crate::{
    ignored,
    items::{CheckItems, SOURCE_CONNECTION, TARGET_CONNECTION},
};

/// Returns the kind of the finding that reports a pre-check item.
pub(super) fn finding_kind(item: &str) -> String {
    item.replace('_', "-")
}

/// The findings about one object. They are kept even if the checks time out.
pub(crate) struct Findings {
    /// The name of the object in messages, such as `source s1`.
    pub object: String,
    pub list: Vec<Finding>,
    /// A one-line description of the server, which is set once the server has responded.
    pub description: Option<String>,
}

impl Findings {
    pub(crate) fn new(object: String) -> Self {
        Self { object, list: Vec::new(), description: None }
    }

    /// Adds a finding whose summary is the object's name followed by `predicate`.
    pub(crate) fn add(&mut self, severity: Severity, kind: &str, predicate: &str, advice: impl Into<String>) {
        self.list.push(Finding::with_advice(severity, kind, format!("{} {predicate}", self.object), advice));
    }

    /// Converts the warnings and failures of pre-checks into findings. With a `subtask`, its
    /// `ignore-checking-items` apply and a failure is critical, because whatever prevents a start also stops
    /// a running task when it reconnects. Without a subtask, all findings are warnings.
    pub(crate) fn add_items(&mut self, mut items: CheckItems, subtask: Option<&SubtaskConfig>) {
        if let Some(subtask) = subtask {
            ignored::apply_ignored_items(&subtask.ignore_checks, &mut items);
        }

        for item in items.into_response().items {
            let severity = match item.state() {
                CheckState::Success => continue,
                CheckState::Failure if subtask.is_some() => Severity::Critical,
                _ => Severity::Warning,
            };

            let CheckItem { name, message, instruction, error, .. } = item;
            let summary = if matches!(name.as_str(), SOURCE_CONNECTION | TARGET_CONNECTION) {
                format!("cannot connect to {}", self.object)
            } else {
                format!("{}: {message}", self.object)
            };
            let finding = Finding::with_advice(severity, finding_kind(&name), summary, instruction);
            let error = error.unwrap_or_default();
            self.list.push(Finding { cause: error.raw_cause, code: error.code, ..finding });
        }
    }

    /// Returns whether the server responded to every query.
    pub(crate) fn is_complete(&self) -> bool {
        self.description.is_some()
            && self.list.iter().all(|finding| finding.kind() != Some(FindingKind::NotExamined))
    }

    /// Adds a warning if the checks of this object did not complete. An `outcome` of `None` means that
    /// `timeout` expired.
    pub(crate) fn record_outcome(&mut self, outcome: Option<Result<(), Failure>>, timeout: Duration) {
        let cause = match outcome {
            Some(Ok(())) => return,
            Some(Err(failure)) => failure.message_with_cause(),
            None => format!("timed out after {} s", timeout.as_secs()),
        };

        let summary = format!("the checks of {} did not complete", self.object);
        let advice = "Check the server's load and locks (SHOW PROCESSLIST), then run `dmctl doctor` again.";
        self.list.push(Finding {
            cause,
            ..Finding::with_advice(Severity::Warning, FindingKind::NotExamined, summary, advice)
        });
    }
}
