//! Finds what a task's file and the operators' commands have excluded or changed.
use dm_proto::{
    config::{TaskConfig, parse_yaml_tree},
    error::{Code, Error},
    pb::ReportedCommand,
};
use dm_state::State;
use serde_json::{Map, Value};

use crate::audit::caller_display_name;

/// The keys that decide which data reaches the target, and in which form. None of them can hold a secret.
const RULE_KEYS: [&str; 10] = [
    "task-mode",
    "block-allow-list",
    "black-white-list",
    "routes",
    "filters",
    "expression-filter",
    "transform",
    "objects",
    "exclude-objects",
    "definers",
];
/// The keys of a source's entry that select its rules.
const INSTANCE_KEYS: [&str; 6] = [
    "source-id",
    "block-allow-list",
    "black-white-list",
    "route-rules",
    "filter-rules",
    "expression-filters",
];
/// The audited commands that change rows or definitions, or accept a difference. The task's name follows each.
const DATA_COMMANDS: [&str; 9] = [
    "binlog skip",
    "binlog replace",
    "binlog inject",
    "binlog overwrite",
    "binlog revert",
    "binlog-schema update",
    "binlog-schema delete",
    "reload",
    "update-task",
];
/// The options that make a diff such a command.
const DIFF_OPTIONS: [&str; 2] = ["--repair", "--acknowledge"];

/// Returns the rules of a task file as YAML.
pub(super) fn describe_rules(file: &str) -> Result<String, Error> {
    // The cause is omitted because it could quote a secret.
    let unreadable = || Code::ConfigYaml.error("cannot read the rules of the task file");
    let tree = serde_json::to_value(parse_yaml_tree(file)?).map_err(|_| unreadable())?;

    let mut rules = select_keys(&tree, &RULE_KEYS);
    let instances = tree["mysql-instances"].as_array().into_iter().flatten();
    let instances = instances.map(|instance| Value::Object(select_keys(instance, &INSTANCE_KEYS)));
    rules.insert("mysql-instances".to_owned(), instances.collect());
    let mut text = serde_saphyr::to_string(&rules).map_err(|_| unreadable())?;

    // Several keys can set these restrictions of the load, so they are taken from the parsed file.
    for subtask in TaskConfig::parse(file)?.subtasks {
        if let Some(condition) = &subtask.mydumper.condition {
            text += &format!(
                "# The copy of source {} reads only the rows where {condition:?}.\n",
                subtask.source_id
            );
        }
        let tables = &subtask.mydumper.tables;
        if tables.rules.is_some() || !tables.databases.is_empty() {
            text += &format!(
                "# `extra-args` restricts the tables that are copied from source {}.\n",
                subtask.source_id
            );
        }
    }
    Ok(text)
}

fn select_keys(mapping: &Value, keys: &[&str]) -> Map<String, Value> {
    let entries = keys.iter().map(|key| ((*key).to_owned(), mapping[key].clone()));
    entries.filter(|(_, value)| !value.is_null()).collect()
}

/// Returns the commands in the audit log that have changed the task's data. The text of an entry is a stored format.
pub(super) fn data_commands(state: &State, task: &str) -> Vec<ReportedCommand> {
    let mut prefixes = DATA_COMMANDS.map(|command| format!("{command} {task} ")).to_vec();
    prefixes.extend(DIFF_OPTIONS.map(|option| format!("diff {task} {option}")));
    prefixes.push(format!("shard-ddl-lock unlock {task}-`"));

    let mut commands = Vec::new();
    for entry in state.audit.iter().filter(|entry| entry.code == 0) {
        let Some(action) = &entry.action else { continue };
        if prefixes.iter().any(|prefix| action.what.starts_with(prefix)) {
            // The SQL of a command follows the colon, and can have row values.
            let command = action.what.split(": ").next().unwrap_or_default().to_owned();
            commands.push(ReportedCommand {
                at_ms: entry.at_ms,
                who: caller_display_name(&action.who),
                command,
            });
        }
    }
    commands
}
