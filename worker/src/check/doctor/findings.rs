//! What is found at one server.
use std::time::Duration;

use dm_proto::{
    CheckState, FindingKind,
    config::SubtaskConfig,
    pb::{Finding, Severity},
    worker::CheckItem,
};

use crate::{
    check::{
        Items, ignored,
        items::{SOURCE_CONNECTION, TARGET_CONNECTION},
    },
    failure::Failure,
};

/// Returns the kind of the finding that reports a pre-check item.
pub fn finding_kind(item: &str) -> String {
    item.replace('_', "-")
}

/// Findings about one object. They outlive an examination that is given up at its deadline.
pub struct Findings {
    /// As sentences name it, such as `source s1`.
    pub object: String,
    pub list: Vec<Finding>,
    /// What the server is, once it has said so.
    pub described: Option<String>,
}

impl Findings {
    pub fn about(object: String) -> Self {
        Self { object, list: Vec::new(), described: None }
    }

    /// `predicate` follows the object's name.
    pub fn add(&mut self, severity: Severity, kind: &str, predicate: &str, advice: impl Into<String>) {
        self.list.push(Finding::advising(severity, kind, format!("{} {predicate}", self.object), advice));
    }

    /// Results of pre-checks: what would refuse the start stops a task that has started, at its next connection at the latest.
    pub fn add_items(&mut self, mut items: Items, subtask: Option<&SubtaskConfig>) {
        if let Some(subtask) = subtask {
            ignored::apply(&subtask.ignore_checks, &mut items);
        }
        for item in items.into_list() {
            let severity = match item.state() {
                CheckState::Success => continue,
                CheckState::Failure if subtask.is_some() => Severity::Critical,
                _ => Severity::Warning,
            };
            let CheckItem { name, message, instruction, error, .. } = item;
            let summary = match matches!(name.as_str(), SOURCE_CONNECTION | TARGET_CONNECTION) {
                true => format!("{} takes no connection", self.object),
                false => format!("{}: {message}", self.object),
            };
            let found = Finding::advising(severity, finding_kind(&name), summary, instruction);
            let error = error.unwrap_or_default();
            self.list.push(Finding { cause: error.raw_cause, code: error.code, ..found });
        }
    }

    /// Whether the server responded to every query.
    pub fn is_complete(&self) -> bool {
        self.described.is_some()
            && self.list.iter().all(|finding| finding.kind() != Some(FindingKind::NotExamined))
    }

    /// Says so where an examination has not come to its end; `None`: its time was over.
    pub fn ended(&mut self, outcome: Option<Result<(), Failure>>, deadline: Duration) {
        let cause = match outcome {
            Some(Ok(())) => return,
            Some(Err(failure)) => failure.message_with_cause(),
            None => format!("no answer within {} s", deadline.as_secs()),
        };
        let summary = format!("{} was not examined to the end", self.object);
        let advice =
            "Please look at the server's load and locks (SHOW PROCESSLIST), then run `dmctl doctor` again.";
        self.list.push(Finding {
            cause,
            ..Finding::advising(Severity::Warning, FindingKind::NotExamined, summary, advice)
        });
    }
}
