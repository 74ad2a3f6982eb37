//! DM's binlog event filters.

use regex::{RegexSet, RegexSetBuilder};

use super::databases::matches_every_table;
use super::events::{DEFINITION_DEPENDENT_EVENTS, EVENT_NAMES, EventTypes};
use super::pattern::{FilterError, Pattern};
use crate::ddl::DdlKind;

/// What a rule does with the events that it covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FilterAction {
    /// Only matching events are replicated.
    Do,
    /// Matching events are skipped.
    Ignore,
    /// Matching events stop the task.
    Error,
}

/// An event filter rule from the task file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventRule {
    /// The name of the rule in the task file.
    pub name: String,
    /// `schema-pattern`.
    pub schema_pattern: String,
    /// `table-pattern`. An empty pattern matches the database itself and all its tables.
    pub table_pattern: String,
    /// Lower-case names from [`EVENT_NAMES`]. The first name that applies to an event decides.
    pub events: Vec<String>,
    /// Unanchored, case-insensitive regular expressions for the statement text.
    pub sql_patterns: Vec<String>,
    /// The action for matching events.
    pub action: FilterAction,
}

/// The result of filtering an event. The string is the name of the deciding rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilterDecision<'a> {
    /// The event is replicated.
    Keep,
    /// The event is not replicated.
    Skip(&'a str),
    /// The event stops the task.
    Reject(&'a str),
    /// The rule lists event types that depend on the table definition, which is unknown.
    Unknown(&'a str),
}

#[derive(Debug, Clone)]
struct CompiledRule {
    schema: Pattern,
    table: Option<Pattern>,
    sql: Option<RegexSet>,
    rule: EventRule,
}

/// Compiled rules in their order.
#[derive(Debug, Clone, Default)]
pub struct EventFilter {
    rules: Vec<CompiledRule>,
}

impl EventFilter {
    /// Compiles the rules. Without `case_sensitive` names are compared in lower case.
    pub fn new(rules: &[EventRule], case_sensitive: bool) -> Result<Self, FilterError> {
        let compile = |(index, rule): (usize, &EventRule)| {
            if rule.schema_pattern.is_empty() {
                return Err(FilterError::Rule { index, what: "schema-pattern is empty" });
            }
            if rule.events.iter().any(|e| !EVENT_NAMES.contains(&e.as_str())) {
                return Err(FilterError::Rule { index, what: "`events` contains an unknown event type" });
            }

            let sql =
                RegexSetBuilder::new(&rule.sql_patterns).case_insensitive(true).build().map_err(|e| {
                    FilterError::Regex { pattern: rule.sql_patterns.join(" | "), reason: e.to_string() }
                })?;
            let table = match rule.table_pattern.as_str() {
                "" => None,
                pattern => Some(Pattern::new(pattern, case_sensitive)?),
            };

            Ok(CompiledRule {
                schema: Pattern::new(&rule.schema_pattern, case_sensitive)?,
                table,
                sql: (!rule.sql_patterns.is_empty()).then_some(sql),
                rule: rule.clone(),
            })
        };
        Ok(EventFilter { rules: rules.iter().enumerate().map(compile).collect::<Result<_, _>>()? })
    }

    /// Returns whether the filter has no rules.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns the names of the rules that match a table, or a database if `table` is empty, in order.
    pub fn matching_rule_names(&self, schema: &str, table: &str) -> impl Iterator<Item = &str> {
        self.matching_rules(schema, table).map(|c| c.rule.name.as_str())
    }

    /// Returns whether a rule can apply to a row change or a statement of a table, and not only to its database.
    pub fn can_filter_table(&self, schema: &str, table: &str) -> bool {
        self.matching_rules(schema, table).any(|CompiledRule { rule, .. }| {
            let is_database_event =
                |event: &String| event.ends_with(" database") || event.ends_with(" schema");
            rule.action == FilterAction::Do
                || !rule.sql_patterns.is_empty()
                || !rule.events.iter().all(is_database_event)
        })
    }

    fn matching_rules(&self, schema: &str, table: &str) -> impl Iterator<Item = &CompiledRule> {
        self.rules.iter().filter(move |c| {
            let tables = c.table.as_ref().is_none_or(|p| !table.is_empty() && p.matches(table));
            c.schema.matches(schema) && tables
        })
    }

    /// Decides whether a change of a table is replicated.
    ///
    /// `texts` are the forms of the statement that a `sql-pattern` may match, and are empty for row changes.
    /// `event` is `None` if only the text of the statement is known.
    pub fn decide(
        &self,
        schema: &str,
        table: &str,
        event: Option<&EventTypes>,
        texts: &[&str],
    ) -> FilterDecision<'_> {
        let verdict = self.matching_rules(schema, table).find_map(|rule| rule.decide(event, texts));
        verdict.unwrap_or(FilterDecision::Keep)
    }

    /// Returns the event types of a change that the rule `name` lists. The result is empty if only a `sql-pattern`
    /// can have matched.
    pub fn matching_events(&self, name: &str, event: &EventTypes) -> Vec<&str> {
        let mut entries = self.rules.iter().filter(|c| c.rule.name == name).flat_map(|c| &c.rule.events);
        let entry = entries.find(|entry| event.covered_by(entry) == Some(true));
        entry.map(|entry| event.matching_names(entry)).unwrap_or_default()
    }

    /// Decides whether a CREATE, ALTER or DROP DATABASE is replicated. A rule with a `table-pattern` also
    /// applies if it matches every table or mentions database statements. A `Do` rule for CREATE TABLE also
    /// allows CREATE DATABASE, and an `Ignore` or `Error` rule for DROP TABLE also covers DROP DATABASE.
    pub fn decide_schema(&self, schema: &str, kind: DdlKind, texts: &[&str]) -> FilterDecision<'_> {
        let mut rules =
            self.rules.iter().filter(|rule| rule.schema.matches(schema) && rule.applies_to_databases());
        rules.find_map(|rule| rule.decide_schema(kind, texts)).unwrap_or(FilterDecision::Keep)
    }
}

impl CompiledRule {
    /// Returns whether the rule applies to database DDL: it matches every table, or mentions `database` or
    /// `schema`.
    fn applies_to_databases(&self) -> bool {
        let names = |text: &String| {
            let text = text.to_lowercase();
            text.contains("database") || text.contains("schema")
        };
        self.table.as_ref().is_none_or(matches_every_table)
            || self.rule.events.iter().chain(&self.rule.sql_patterns).any(names)
    }

    /// Applies the rule to a statement on a database. Returns `None` if the statement passes.
    fn decide_schema(&self, kind: DdlKind, texts: &[&str]) -> Option<FilterDecision<'_>> {
        let names: &[&str] = match kind {
            DdlKind::CreateDatabase => &["create database"],
            DdlKind::DropDatabase => &["drop database"],
            _ => &["alter database", "modify schema charset and collation"],
        };
        let verdict = self.decide(Some(&EventTypes::ddl(names)), texts);

        match (kind, self.rule.action) {
            // A rule that allows CREATE TABLE also needs the database to be created.
            (DdlKind::CreateDatabase, FilterAction::Do) if verdict.is_some() => {
                self.decide(Some(&EventTypes::ddl(&["create table"])), &["CREATE TABLE"])
            }
            // A rule that blocks DROP TABLE must also keep DROP DATABASE from removing the tables.
            (DdlKind::DropDatabase, FilterAction::Ignore | FilterAction::Error) if verdict.is_none() => {
                self.decide(Some(&EventTypes::ddl(&["drop table"])), &["DROP TABLE"])
            }
            _ => verdict,
        }
    }

    /// Applies the rule to a change. Returns `None` if the change passes, so that the next rule is checked.
    fn decide(&self, event: Option<&EventTypes>, texts: &[&str]) -> Option<FilterDecision<'_>> {
        let rule = &self.rule;
        let name = rule.name.as_str();

        // Each of the two criteria is `None` if it cannot be applied to the change.
        let by_event = match event {
            Some(event) => {
                let hit = rule.events.iter().find_map(|entry| event.covered_by(entry));
                if hit.is_none()
                    && event.definitions_unknown
                    && rule.events.iter().any(|e| DEFINITION_DEPENDENT_EVENTS.contains(&e.as_str()))
                {
                    return Some(FilterDecision::Unknown(name));
                }
                Some(hit.unwrap_or(false))
            }
            None => None,
        };
        let by_text = match &self.sql {
            Some(patterns) if !texts.is_empty() => Some(texts.iter().any(|text| patterns.is_match(text))),
            _ => None,
        };

        let hit = by_event == Some(true) || by_text == Some(true);
        let missed = by_event == Some(false) || by_text == Some(false);
        match rule.action {
            FilterAction::Ignore if hit => Some(FilterDecision::Skip(name)),
            FilterAction::Error if hit => Some(FilterDecision::Reject(name)),
            FilterAction::Do if missed => Some(FilterDecision::Skip(name)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
