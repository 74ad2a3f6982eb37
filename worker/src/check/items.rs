//! The list of results.
use std::time::{Duration, Instant};

use dm_proto::{CheckState, worker::CheckItem};

use crate::failure::Failure;

/// Limits the pre-check of one subtask, so that a hung database cannot block the response.
pub const DEADLINE: Duration = Duration::from_secs(20);

/// The item that reports whether the source accepts connections.
pub const SOURCE_CONNECTION: &str = "source_connection";
/// The item that reports whether the target accepts connections.
pub const TARGET_CONNECTION: &str = "target_connection";

/// Results in the order of checking; names are those of `ignore-checking-items`.
#[derive(Debug)]
pub struct Items {
    begun: Instant,
    list: Vec<CheckItem>,
}

impl Default for Items {
    fn default() -> Self {
        Self { begun: Instant::now(), list: Vec::new() }
    }
}

impl Items {
    /// The time since the check began.
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    pub fn pass(&mut self, name: &str) {
        self.list.push(CheckItem {
            name: name.to_owned(),
            state: CheckState::Success.into(),
            ..CheckItem::default()
        });
    }

    /// Passed, with something to read.
    pub fn tell(&mut self, name: &str, message: String) {
        self.list.push(CheckItem {
            name: name.to_owned(),
            state: CheckState::Success.into(),
            message,
            ..CheckItem::default()
        });
    }

    /// Adds those that were found beside these.
    pub fn append(&mut self, other: Items) {
        self.list.extend(other.list);
    }

    /// All so far.
    pub fn list_mut(&mut self) -> &mut Vec<CheckItem> {
        &mut self.list
    }

    pub fn warn(&mut self, name: &str, message: impl Into<String>, instruction: impl Into<String>) {
        self.list.push(CheckItem {
            name: name.to_owned(),
            state: CheckState::Warning.into(),
            message: message.into(),
            instruction: instruction.into(),
            ..CheckItem::default()
        });
    }

    /// Records an error as a warning.
    pub fn warn_of(&mut self, name: &str, failure: &Failure) {
        self.warn(name, failure.message_with_cause(), failure.error.workaround.to_string());
    }

    /// A rule decides something at this source. Others may share it, and have nothing for it.
    pub fn used(&mut self, name: &str, rule: String) {
        self.pass(name);
        self.of_rule(rule);
    }

    /// The last result is about this rule.
    pub fn of_rule(&mut self, rule: String) {
        if let Some(item) = self.list.last_mut() {
            item.rule = rule;
        }
    }

    pub fn fail(&mut self, name: &str, failure: &Failure) {
        self.list.push(CheckItem {
            name: name.to_owned(),
            state: CheckState::Failure.into(),
            message: failure.error.message.clone(),
            instruction: failure.error.workaround.to_string(),
            error: Some((&failure.error).into()),
            ..CheckItem::default()
        });
    }

    /// Makes a warning of the failures of this name.
    pub fn only_warn(&mut self, name: &str, unless: &str) {
        for item in
            self.list.iter_mut().filter(|item| item.name == name && item.state() == CheckState::Failure)
        {
            item.state = CheckState::Warning.into();
            item.message = format!("{}: {unless}", item.message);
            item.error = None;
        }
    }

    /// Passed, or failed with this error.
    pub fn expect(&mut self, name: &str, holds: bool, failure: impl FnOnce() -> Failure) {
        if holds { self.pass(name) } else { self.fail(name, &failure()) }
    }

    pub fn into_list(self) -> Vec<CheckItem> {
        self.list
    }
}
