//! Converts a task's `transform` between JSON and a task file.
use dm_proto::config::{self, TableTransform, TaskConfig};
use serde_json::{Map, Value, json};

use super::set_if_some;
use crate::http::v1::schema::{Latin1Choice, TaskTableTransform, TaskTransform};

/// Returns the rules of a task, or `None` if it has none. An entry that all sources have is listed once.
pub(super) fn transform_json(config: &TaskConfig) -> Option<TaskTransform> {
    let common = config.subtasks.iter().map(|subtask| &subtask.transform).find(|rules| !rules.is_empty())?;

    let is_shared = |entry| config.subtasks.iter().all(|subtask| subtask.transform.tables.contains(entry));
    let mut tables = Vec::new();
    for (position, subtask) in config.subtasks.iter().enumerate() {
        for entry in &subtask.transform.tables {
            if !is_shared(entry) {
                tables.push(entry_json(entry, Some(&subtask.source_id)));
            } else if position == 0 {
                tables.push(entry_json(entry, None));
            }
        }
    }

    Some(TaskTransform {
        charset: common.charset.as_ref().map(|_| "utf8mb4".to_owned()),
        collation: common.charset.as_ref().and_then(|charset| charset.collation.clone()),
        latin1: common.latin1.map(choice_json),
        tables: Some(tables).filter(|tables| !tables.is_empty()),
        reversed: common.is_reversed.then_some(true),
    })
}

fn entry_json(entry: &TableTransform, source: Option<&String>) -> TaskTableTransform {
    let non_empty = |list: &Vec<String>| Some(list.clone()).filter(|list| !list.is_empty());
    let choices = entry.latin1.iter().map(|(column, choice)| (column.clone(), choice_json(*choice)));
    TaskTableTransform {
        source_name: source.cloned(),
        schema: entry.schema.clone(),
        table: entry.table.clone(),
        alter: non_empty(&entry.alter),
        exclude_columns: non_empty(&entry.excluded_columns),
        condition: entry.condition.clone(),
        latin1: if entry.latin1.is_empty() { None } else { Some(choices.collect()) },
    }
}

fn choice_json(choice: config::Latin1Choice) -> Latin1Choice {
    match choice {
        config::Latin1Choice::Convert => Latin1Choice::Convert,
        config::Latin1Choice::Utf8 => Latin1Choice::Utf8,
    }
}

/// Returns the `transform` block of a task file, or `None` if no field is set.
pub(super) fn transform_section(rules: &TaskTransform) -> Option<Value> {
    let mut block = Map::new();
    set_if_some(&mut block, "charset", rules.charset.clone());
    set_if_some(&mut block, "collation", rules.collation.clone());
    set_if_some(&mut block, "latin1", rules.latin1.map(|choice| json!(choice)));
    set_if_some(&mut block, "reversed", rules.reversed);

    let entries = Vec::from_iter(rules.tables.iter().flatten().map(entry_section));
    if !entries.is_empty() {
        block.insert("tables".into(), entries.into());
    }
    if block.is_empty() { None } else { Some(block.into()) }
}

fn entry_section(entry: &TaskTableTransform) -> Value {
    let mut block = Map::new();
    block.insert("schema".into(), entry.schema.clone().into());
    block.insert("table".into(), entry.table.clone().into());
    set_if_some(&mut block, "source-id", entry.source_name.clone());
    set_if_some(&mut block, "alter", entry.alter.clone());
    set_if_some(&mut block, "exclude-columns", entry.exclude_columns.clone());
    set_if_some(&mut block, "where", entry.condition.clone());
    set_if_some(&mut block, "latin1", entry.latin1.as_ref().map(|choices| json!(choices)));
    block.into()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_proto::config::{TransformConfig, without_secrets};

    use super::*;
    use crate::http::v1::{
        schema::Task,
        translate::{patch_task_file, task_file, task_json, unsupported_settings},
    };

    const EXAMPLE: &str = include_str!("../../../../../proto/src/config/transform/example.yaml");

    fn rules(file: &str) -> Vec<TransformConfig> {
        let task = TaskConfig::parse(&without_secrets(file).unwrap()).unwrap();
        task.subtasks.into_iter().map(|subtask| subtask.transform).collect()
    }

    #[test]
    fn every_rule_survives_the_conversion() {
        let config = TaskConfig::parse(EXAMPLE).unwrap();
        let text = serde_json::to_value(task_json(&config)).unwrap();
        assert_eq!(
            text["transform"],
            json!({"charset": "utf8mb4", "collation": "utf8mb4_bin", "latin1": "convert", "tables": [
                {"schema": "shop", "table": "orders", "alter": ["MODIFY id BIGINT NOT NULL"], "where": "tenant_id = 7"},
                {"source_name": "two", "schema": "shop", "table": "customer", "exclude_columns": ["card"],
                    "latin1": {"password": "utf8", "security": "convert"}},
            ]})
        );
        assert_eq!(rules(&task_file(&serde_json::from_value(text).unwrap()).unwrap()), rules(EXAMPLE));
        assert!(unsupported_settings(&config).unwrap().is_empty());
    }

    #[test]
    fn an_update_keeps_the_rules_unless_it_has_the_field() {
        let stored = task_json(&TaskConfig::parse(EXAMPLE).unwrap());
        let update = |transform| {
            let task = Task { transform, timezone: Some("+01:00".into()), ..stored.clone() };
            patch_task_file(&task, EXAMPLE).unwrap()
        };
        assert_eq!(rules(&update(None)), rules(EXAMPLE));
        assert!(!update(Some(TaskTransform::default())).contains("transform:"));
    }

    #[test]
    fn a_misspelled_rule_is_rejected() {
        let misspelled = json!({"tables": [{"schema": "a", "table": "b", "exclude-columns": ["card"]}]});
        assert!(serde_json::from_value::<TaskTransform>(misspelled).is_err());
    }
}
