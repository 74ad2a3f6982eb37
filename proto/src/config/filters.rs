//! Binlog event filters and row expression filters.

use super::non_empty;
use crate::error::{Code, Error};
use schemars::JsonSchema;
use serde::Deserialize;

/// What a binlog event filter does with matching events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FilterAction {
    /// Replicates matching events and skips all others.
    Do,
    /// Skips matching events.
    Ignore,
    /// Stops the task at a matching event.
    Error,
}

/// A binlog event filter. Only the worker knows the event types, so the pre-check rejects unknown ones.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FilterConfig {
    /// The name of the filter in the task file.
    pub name: String,
    /// Pattern for the schema's name.
    pub schema_pattern: String,
    /// Pattern for the table name. `None` matches the schema and all its tables.
    pub table_pattern: Option<String>,
    /// Event types in lower case. The first type that matches an event decides.
    pub events: Vec<String>,
    /// Case-insensitive, unanchored regular expressions for the text of DDL statements.
    pub sql_patterns: Vec<String>,
    pub action: FilterAction,
}

/// A row filter: changes for which an expression is true are skipped.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ExpressionFilterConfig {
    /// The name of the filter in the task file.
    pub name: String,
    /// The exact schema name on the source.
    pub schema: String,
    /// The exact table name on the source.
    pub table: String,
    /// The expression for inserted rows.
    pub insert: Option<String>,
    /// The expression for the before image of an update. An update is skipped if both of its expressions are
    /// true; an absent expression counts as true.
    pub update_old: Option<String>,
    /// The expression for the after image of an update.
    pub update_new: Option<String>,
    /// The expression for deleted rows.
    pub delete: Option<String>,
}

/// A binlog event filter, of a task or of a source.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct FilterYaml {
    /// Pattern for the name of the database on the source. Required.
    schema_pattern: Option<String>,
    /// Pattern for the name of the table. Default: the database and all its tables.
    table_pattern: Option<String>,
    /// Event types that the filter matches.
    events: Option<Vec<String>>,
    /// Regular expressions. The filter matches DDL statements that contain a match for any of them.
    sql_pattern: Option<Vec<String>>,
    /// `Ignore` skips matching events. `Do` skips all other events of these tables. `Error` stops the task at
    /// a matching event. Required.
    action: Option<String>,
}

/// A row filter by expression.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct ExpressionFilterYaml {
    /// Exact name of the database on the source. Required.
    schema: Option<String>,
    /// Exact name of the table on the source. Required.
    table: Option<String>,
    /// Skip inserted rows for which this SQL expression is true.
    insert_value_expr: Option<String>,
    /// Skip updates if this expression is true for the old row. If `update-new-value-expr` is also set, both
    /// must be true.
    update_old_value_expr: Option<String>,
    /// Skip updates if this expression is true for the new row.
    update_new_value_expr: Option<String>,
    /// Skip deleted rows for which this expression is true.
    delete_value_expr: Option<String>,
}

impl FilterYaml {
    /// Checks the patterns and the action of the filter `name`, and returns its validated form.
    pub(crate) fn validate(self, name: &str) -> Result<FilterConfig, Error> {
        let fail = |reason: String| Code::FilterInvalid.error(format!("filter `{name}`: {reason}"));

        let schema_pattern = non_empty(self.schema_pattern)
            .ok_or_else(|| fail("`schema-pattern` is missing or empty".to_owned()))?;
        let table_pattern = non_empty(self.table_pattern);
        for pattern in [Some(&schema_pattern), table_pattern.as_ref()].into_iter().flatten() {
            if let Some(reason) = super::rules::pattern_error(pattern) {
                return Err(fail(reason));
            }
        }

        let given = self.action.unwrap_or_default();
        let action = match given.trim().to_lowercase().as_str() {
            "do" => FilterAction::Do,
            "ignore" => FilterAction::Ignore,
            "error" => FilterAction::Error,
            "" => return Err(fail("`action` is missing".to_owned())),
            _ => return Err(fail(format!("action `{given}` is neither Do, Ignore nor Error"))),
        };

        let sql_patterns = self.sql_pattern.unwrap_or_default();
        if let Some(bad) = sql_patterns.iter().find(|p| regex::Regex::new(p).is_err()) {
            return Err(fail(format!("sql-pattern `{bad}` is not a regular expression")));
        }

        let events = self.events.unwrap_or_default().iter().map(|e| normalize_event_name(e)).collect();
        Ok(FilterConfig {
            name: name.to_owned(),
            schema_pattern,
            table_pattern,
            events,
            sql_patterns,
            action,
        })
    }
}

/// Converts an event type to lower case with single spaces between words. Underscores count as spaces.
fn normalize_event_name(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c == '_').filter(|word| !word.is_empty());
    words.map(str::to_lowercase).collect::<Vec<_>>().join(" ")
}

impl FilterConfig {
    /// Returns a warning if the filter skips every event or none, which is probably a mistake.
    pub(crate) fn misconfiguration_warning(&self) -> Option<String> {
        let name = &self.name;
        match (self.action, self.events.is_empty(), self.sql_patterns.is_empty()) {
            (FilterAction::Do, true, _) => {
                Some(format!("filter `{name}` has action Do and no `events`: it skips every event"))
            }
            (_, true, true) => {
                Some(format!("filter `{name}` has neither `events` nor `sql-pattern`: it does nothing"))
            }
            _ => None,
        }
    }
}

impl ExpressionFilterYaml {
    /// Checks that the filter `name` has a table and expressions for exactly one kind of change, and returns
    /// its validated form.
    pub(crate) fn validate(self, name: &str) -> Result<ExpressionFilterConfig, Error> {
        let required = |key: &str, value: Option<String>| {
            non_empty(value).ok_or_else(|| {
                Code::ExpressionFilterPlace
                    .error(format!("expression-filter `{name}`: `{key}` is missing or empty"))
            })
        };

        let config = ExpressionFilterConfig {
            name: name.to_owned(),
            schema: required("schema", self.schema)?,
            table: required("table", self.table)?,
            insert: non_empty(self.insert_value_expr),
            update_old: non_empty(self.update_old_value_expr),
            update_new: non_empty(self.update_new_value_expr),
            delete: non_empty(self.delete_value_expr),
        };

        let update = config.update_old.is_some() || config.update_new.is_some();
        let kinds = [config.insert.is_some(), update, config.delete.is_some()];
        match kinds.iter().filter(|k| **k).count() {
            1 => Ok(config),
            0 => Err(Code::ExpressionFilterKinds
                .error(format!("expression-filter `{name}`: no expression is given"))),
            _ => Err(Code::ExpressionFilterKinds.error(format!(
                "expression-filter `{name}`: expressions for more than one of insert, update and delete"
            ))),
        }
    }
}
