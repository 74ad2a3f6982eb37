//! Collects the results of a pre-check.
use std::time::Duration;

use dm_proto::{
    advice::Advice,
    error::Scope,
    pb::ServerFacts,
    worker::{CheckResponse, CheckedBinlogEnd, ShardCounter, ShardDefinition},
};
use dm_worker_db::{
    failure::Failure,
    privileges::Grants,
    problem::{Impact, Problem},
};

/// Ends a pre-check to which no database has responded for this long.
pub(crate) const PRE_CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// The item that reports whether the source accepts connections.
pub(crate) const SOURCE_CONNECTION: &str = "source_connection";
/// The item that reports whether the target accepts connections.
pub(crate) const TARGET_CONNECTION: &str = "target_connection";
/// The item that reports whether the target's columns can store the source's values.
pub(crate) const TARGET_COLUMNS: &str = "target_columns";

const MAX_MESSAGE_ENTRIES: usize = 20;

/// The results of a pre-check, in the order of checking. Items have the names that `ignore-checking-items`
/// uses.
#[derive(Debug, Default)]
pub(crate) struct CheckItems {
    list: Vec<Problem>,
    source: Option<ServerFacts>,
    shards: Vec<ShardDefinition>,
    /// The AUTO_INCREMENT keys of shards, which the leader compares with those of the other sources.
    pub counters: Vec<ShardCounter>,
    pub binlog_end: Option<CheckedBinlogEnd>,
}

impl CheckItems {
    /// Records that the item `name` has passed.
    pub(crate) fn pass(&mut self, name: &str) {
        self.add(Problem::passed_without_message(name));
    }

    pub(crate) fn add(&mut self, problem: Problem) {
        self.list.push(problem);
    }

    /// Records a problem as a warning of the item `name`.
    pub(crate) fn add_warning(&mut self, name: &str, problem: Problem) {
        self.add(Problem { name: name.to_owned(), impact: Impact::Warning, ..problem });
    }

    /// Records that the item `name` has passed, with an informational message.
    pub(crate) fn pass_with_message(&mut self, name: &str, message: String) {
        self.add(Problem::passed(name, message));
    }

    /// Appends the results of checks that ran concurrently.
    pub(crate) fn append(&mut self, other: CheckItems) {
        self.list.extend(other.list);
    }

    /// Returns the results so far, for modification.
    pub(crate) fn list_mut(&mut self) -> &mut Vec<Problem> {
        &mut self.list
    }

    /// Records a warning for the item `name`. `instruction` tells the operator what to do.
    pub(crate) fn warn(&mut self, name: &str, message: impl Into<String>, instruction: impl Into<Advice>) {
        self.add(Problem::warning(name, message, instruction));
    }

    /// Records an error as a warning.
    pub(crate) fn warn_about(&mut self, name: &str, failure: &Failure) {
        self.add_warning(name, Problem::from_failure(name, failure));
    }

    /// Records that a rule of the task matches something on this source. The master needs this because other
    /// sources may share the rule without matching it.
    pub(crate) fn mark_rule_used(&mut self, name: &str, rule: String) {
        self.pass(name);
        self.set_last_rule(rule);
    }

    /// Attributes the most recent result to a rule of the task.
    pub(crate) fn set_last_rule(&mut self, rule: String) {
        if let Some(item) = self.list.last_mut() {
            item.rule = rule;
        }
    }

    /// Gives the most recent result, unless it has passed, a line for the script of a server.
    pub(crate) fn set_last_script(&mut self, server: Scope, line: String) {
        if let Some(problem) = self.list.pop_if(|last| last.impact != Impact::None) {
            self.add(problem.with_script(server, [line]));
        }
    }

    /// Records that the item `name` has failed.
    pub(crate) fn fail(&mut self, name: &str, failure: &Failure) {
        self.add(Problem::from_failure(name, failure));
    }

    /// Fails the item `name` for a missing privilege, or only warns if the account has roles that may grant it.
    pub(crate) fn fail_unless_role_grants(&mut self, name: &str, grants: &Grants, mut failure: Failure) {
        if grants.has_roles() {
            failure.error.message.push_str(", unless a role grants it");
            return self.warn_about(name, &failure);
        }
        self.fail(name, &failure);
    }

    /// Downgrades the failures of the item `name` to warnings, and appends `explanation` to their messages.
    pub(crate) fn downgrade_to_warning(&mut self, name: &str, explanation: &str) {
        for item in self.list.iter_mut().filter(|item| item.name == name && item.is_blocker()) {
            item.tolerate();
            item.message = format!("{}: {explanation}", item.message);
            item.error = None;
        }
    }

    /// Passes the item `name` if `condition` is true, and otherwise fails it with the result of `failure`.
    pub(crate) fn require(&mut self, name: &str, condition: bool, failure: impl FnOnce() -> Failure) {
        if condition { self.pass(name) } else { self.fail(name, &failure()) }
    }

    /// Records the source's version and settings.
    pub(crate) fn set_source_facts(&mut self, facts: ServerFacts) {
        self.source = Some(facts);
    }

    /// Records a shard's definition, which the leader compares with those of the other shards.
    pub(crate) fn add_shard(&mut self, definition: ShardDefinition) {
        self.shards.push(definition);
    }

    pub(crate) fn into_response(self) -> CheckResponse {
        CheckResponse {
            items: self.list.into_iter().map(Into::into).collect(),
            source: self.source,
            shards: self.shards,
            counters: self.counters,
            binlog_end: self.binlog_end,
        }
    }

    pub(crate) fn into_list(self) -> Vec<Problem> {
        self.list
    }
}

/// Joins entries with semicolons for a message, and replaces the entries beyond the limit with their count.
pub(crate) fn format_entries(all: &[String]) -> String {
    let mut text = all.iter().take(MAX_MESSAGE_ENTRIES).cloned().collect::<Vec<_>>().join("; ");
    if all.len() > MAX_MESSAGE_ENTRIES {
        text.push_str(&format!("; and {} more", all.len() - MAX_MESSAGE_ENTRIES));
    }
    text
}
