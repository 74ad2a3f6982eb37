//! Converts the results of a check to the lines that the web page and `dmctl migrate` show.
use dm_proto::{CheckState, error::Scope, pb::CheckLine, worker::CheckItem};

use crate::api::workers::check::is_failure;

/// Creates a warning without an instruction.
pub(crate) fn warning_line(name: &str, message: String) -> CheckLine {
    CheckLine { name: name.to_owned(), state: CheckState::Warning.into(), message, ..Default::default() }
}

/// Converts a worker's result, and appends the database's own error to its message.
pub(crate) fn to_check_line(item: CheckItem) -> CheckLine {
    let setting = related_setting(&item).into_iter().map(str::to_owned).collect();
    let state = item.state().into();
    let code = item.error.as_ref().map_or(0, |error| error.code);
    let cause = item.error.as_ref().map(|error| error.raw_cause.clone()).unwrap_or_default();

    // The message of a warning already ends with its cause, so the cause is appended only for a failure.
    let has_failed = is_failure(&item);
    let message = match item.error.filter(|error| has_failed && !error.raw_cause.is_empty()) {
        Some(error) => format!("{}: {}", item.message, error.raw_cause),
        None => item.message,
    };

    CheckLine {
        name: item.name,
        state,
        message,
        instruction: item.instruction,
        setting,
        grants: item.grants,
        script: item.script,
        code,
        flag_instruction: item.flag_instruction,
        cause,
        server_error: item.server_error,
        is_consequence: item.is_consequence,
        rejected_sql: item.rejected_sql,
        conversion: item.conversion,
        object: item.object,
    }
}

/// Returns the path of keys to the task setting that the operator would change to fix `item`.
fn related_setting(item: &CheckItem) -> Vec<&str> {
    if let Some(path) = item.rule_path() {
        return path;
    }

    let scope = item.error.as_ref().map(|error| error.scope());
    match item.name.as_str() {
        "task_config" | "deadline" => vec![],
        "target_session" => vec!["target-database", "session"],
        "target_privilege" => vec!["target-database", "user"],
        "meta_position" => vec!["mysql-instances", "meta"],
        "start_time" | "dump_lock" => vec!["task-mode"],
        "transform" | "transform_plan" => vec!["transform"],
        "online_ddl" => vec!["online-ddl"],
        "table_map" | "rules" | "table_schema" | "table_keys" | "table_engine" | "foreign_keys"
        | "sequences" | "collations" | "added_tables" | "target_columns" | "long_snapshot" => {
            vec!["block-allow-list"]
        }
        name if name.starts_with("target_") || scope == Some(Scope::Downstream) => vec!["target-database"],
        _ => vec!["mysql-instances"],
    }
}
