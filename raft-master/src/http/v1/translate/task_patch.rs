//! Applies the changes in a JSON task to its stored file. JSON has fewer settings than a file, so only the
//! values that differ are written and all other settings are preserved.
use std::collections::BTreeSet;

use dm_proto::{
    config::{TaskConfig, without_secrets},
    error::{Code, Error},
};
use serde_json::{Map, Value, json};

use super::{
    task_file::{RuleSections, UNIT_KEYS, UnitKeys, task_tree},
    task_json::task_json,
    to_yaml,
    unsupported::unsupported_rules,
};
use crate::http::v1::schema::{Task, TaskBinLogFilterRule, TaskSourceConf, TaskTableMigrateRule};

type Tree = Map<String, Value>;

/// The keys of a `mysql-instances` entry that refer to named blocks, each with the section that contains the
/// blocks.
const REFERENCES: [(&str, &str); 8] = [
    ("route-rules", "routes"),
    ("filter-rules", "filters"),
    ("expression-filters", "expression-filter"),
    ("block-allow-list", "block-allow-list"),
    ("mydumper-config-name", "mydumpers"),
    ("loader-config-name", "loaders"),
    ("syncer-config-name", "syncers"),
    ("validator-config-name", "validators"),
];

/// Returns the `stored` task file with the changes in `task` applied. Fails if a change would lose settings
/// that JSON cannot express.
pub(crate) fn patch_task_file(task: &Task, stored: &str) -> Result<String, Error> {
    let config = TaskConfig::parse(&without_secrets(stored)?)?;
    let current = task_json(&config);
    let mut desired = Task { status_list: None, ..task.clone() };
    reconcile_on_duplicate(&current, &mut desired);
    // DM's clients do not know these fields, so an omitted field keeps its stored value.
    desired.objects = desired.objects.or_else(|| current.objects.clone());
    desired.definers = desired.definers.or_else(|| current.definers.clone());
    desired.exclude_objects = desired.exclude_objects.or_else(|| current.exclude_objects.clone());
    desired.transform = desired.transform.or_else(|| current.transform.clone());
    let target = &mut desired.target_config;
    target.credential = target.credential.take().or_else(|| current.target_config.credential.clone());
    if desired == current {
        return Ok(stored.to_owned());
    }

    let mut file = match serde_json::to_value(dm_proto::config::parse_yaml_tree(stored)?) {
        Ok(Value::Object(file)) => file,
        _ => {
            return Err(Code::ConfigYaml
                .error("cannot parse the stored task file")
                .with_workaround(Code::Internal.entry().workaround));
        }
    };
    rename_deprecated_lists(&mut file);

    let before = task_tree(&current)?;
    let after = task_tree(&desired)?;
    let used = referenced_blocks(&file);
    patch_top_level(&mut file, &before, &after);
    patch_instances(&mut file, &config, &current, &desired, &after)?;
    patch_units(&mut file, &config, &before, &after)?;
    remove_unused_blocks(&mut file, &used);
    to_yaml(&file)
}

/// Propagates a change of `on_duplicate` to an unchanged `on_duplicate_logical`. `GET` returns both, and the
/// field that the client changed must win.
fn reconcile_on_duplicate(current: &Task, desired: &mut Task) {
    let Some(full) = &mut desired.source_config.full_migrate_conf else { return };
    if full.on_duplicate_logical == Some(current.on_duplicate) {
        full.on_duplicate_logical = Some(desired.on_duplicate);
    }
}

/// Renames the deprecated `black-white-list` to `block-allow-list`, unless the latter is set.
fn rename_deprecated_lists(file: &mut Tree) {
    let old = "black-white-list";
    let new = "block-allow-list";
    if file.get(new).and_then(Value::as_object).is_none_or(Map::is_empty)
        && let Some(lists) = file.remove(old)
    {
        file.insert(new.to_owned(), lists);
    }

    let instances = file.get_mut("mysql-instances").and_then(Value::as_array_mut);
    for instance in instances.into_iter().flatten().filter_map(Value::as_object_mut) {
        if instance.get(new).and_then(Value::as_str).is_none_or(str::is_empty)
            && let Some(list) = instance.remove(old)
        {
            instance.insert(new.to_owned(), list);
        }
    }
}

/// Returns the keys whose values differ, each with its new value or `None` if it was removed.
fn changed_entries<'a>(
    before: &'a Tree,
    after: &'a Tree,
) -> impl Iterator<Item = (&'a String, Option<&'a Value>)> {
    let gone = before.keys().filter(|key| !after.contains_key(*key)).map(|key| (key, None));
    let other = after.iter().filter(|(key, value)| before.get(*key) != Some(value));
    gone.chain(other.map(|(key, value)| (key, Some(value))))
}

fn set_or_remove(map: &mut Tree, key: &str, value: Option<&Value>) {
    match value {
        Some(value) => {
            map.insert(key.to_owned(), value.clone());
        }
        None => {
            map.remove(key);
        }
    }
}

/// Applies the changes between `before` and `after` to `file`, except those of sources, rules and units.
fn patch_top_level(file: &mut Tree, before: &Tree, after: &Tree) {
    for (key, value) in changed_entries(before, after) {
        match key.as_str() {
            "mysql-instances" | "routes" | "filters" | "block-allow-list" => {}
            section if UNIT_KEYS.iter().any(|keys| keys.section == section) => {}
            "target-database" => patch_target(file, &before[key], &after[key]),
            key => {
                set_or_remove(file, key, value);
                // Remove the deprecated alias of the key.
                let old = match key {
                    "shard-mode" => "is-sharding",
                    "online-ddl" => "online-ddl-scheme",
                    _ => continue,
                };
                file.remove(old);
            }
        }
    }
}

/// Applies the changes between `before` and `after` to the `target-database` section of `file`.
fn patch_target(file: &mut Tree, before: &Value, after: &Value) {
    let (Value::Object(before), Value::Object(after)) = (before, after) else { return };
    let Some(Value::Object(stored)) = file.get_mut("target-database") else { return };
    for (key, value) in changed_entries(before, after).filter(|(key, _)| *key != "session") {
        set_or_remove(stored, key, value);
    }

    let session = |tree: &Tree| tree.get("session").and_then(Value::as_object).cloned().unwrap_or_default();
    let before = session(before);
    let after = session(after);
    let mut updated = session(stored);
    for (key, value) in changed_entries(&before, &after) {
        updated.retain(|name, _| !name.eq_ignore_ascii_case(key));
        set_or_remove(&mut updated, key, value);
    }
    if before != after {
        stored.insert("session".into(), updated.into());
    }
}

/// The settings of one source in a JSON task.
struct SourceSettings<'a> {
    conf: Option<&'a TaskSourceConf>,
    /// The rules with their resolved filters, because the filter names may differ.
    rules: Vec<(&'a TaskTableMigrateRule, Vec<Option<&'a TaskBinLogFilterRule>>)>,
}

impl<'a> SourceSettings<'a> {
    fn from_task(task: &'a Task, source: &str) -> Self {
        let rules = task.table_migrate_rule.iter().filter(|r| r.source.source_name == source);
        let filters = |rule: &TaskTableMigrateRule| {
            let names = rule.binlog_filter_rule.iter().flatten();
            names.map(|name| task.binlog_filter_rule.as_ref()?.get(name)).collect()
        };
        Self {
            conf: task.source_config.source_conf.iter().find(|c| c.source_name == source),
            rules: rules.map(|rule| (rule, filters(rule))).collect(),
        }
    }

    /// Returns true if both sources have the same rules, ignoring the names of filters.
    fn same_rules(&self, other: &Self) -> bool {
        let content =
            |(rule, filters): &(&'a TaskTableMigrateRule, Vec<Option<&'a TaskBinLogFilterRule>>)| {
                (rule.source.clone(), rule.target.clone(), filters.clone())
            };
        self.rules.iter().map(content).eq(other.rules.iter().map(content))
    }
}

fn instance_source_id(instance: &Value) -> &str {
    instance.get("source-id").and_then(Value::as_str).unwrap_or_default()
}

/// Updates `mysql-instances` for added and removed sources, changed rules and changed start positions.
fn patch_instances(
    file: &mut Tree,
    config: &TaskConfig,
    current: &Task,
    desired: &Task,
    after: &Tree,
) -> Result<(), Error> {
    let stored = file.get("mysql-instances").and_then(Value::as_array).cloned().unwrap_or_default();
    let generated = after.get("mysql-instances").and_then(Value::as_array).cloned().unwrap_or_default();

    let mut sections = RuleSections::default();
    let mut updated: Vec<Value> = Vec::new();
    for (conf, generated) in desired.source_config.source_conf.iter().zip(generated) {
        let id = conf.source_name.as_str();
        let before = SourceSettings::from_task(current, id);
        let now = SourceSettings::from_task(desired, id);
        let Some(mut instance) =
            stored.iter().find(|i| instance_source_id(i) == id).and_then(Value::as_object).cloned()
        else {
            updated.push(new_instance(&mut sections, file, desired, conf, stored.first())?.into());
            continue;
        };

        if !before.same_rules(&now) {
            let lost = config.subtask(id).map(|s| unsupported_rules(&s)).unwrap_or_default();
            if !lost.is_empty() {
                return Err(lossy_change_error(&format!("the tables of source {id}"), &lost.join("; ")));
            }
            let rebuilt = sections.add_instance(desired, unused_block_number(file, &sections), conf)?;
            for key in ["route-rules", "filter-rules", "block-allow-list"] {
                set_or_remove(&mut instance, key, rebuilt.get(key));
            }
        }
        if before.conf != now.conf {
            set_or_remove(&mut instance, "meta", generated.get("meta"));
        }
        updated.push(instance.into());
    }

    file.insert("mysql-instances".into(), updated.into());
    for (section, blocks) in sections.into_blocks() {
        if blocks.is_empty() {
            continue;
        }
        match file.get_mut(section) {
            Some(Value::Object(existing)) => existing.extend(blocks),
            _ => {
                file.insert(section.to_owned(), blocks.into());
            }
        }
    }
    Ok(())
}

/// Builds the `mysql-instances` entry of a new source. It copies the unit settings from the `first` source.
fn new_instance(
    sections: &mut RuleSections,
    file: &Tree,
    desired: &Task,
    conf: &TaskSourceConf,
    first: Option<&Value>,
) -> Result<Tree, Error> {
    let mut instance = sections.add_instance(desired, unused_block_number(file, sections), conf)?;
    for UnitKeys { unit, source_threads, .. } in UNIT_KEYS {
        for key in [format!("{unit}-config-name"), unit.to_owned(), source_threads.to_owned()] {
            set_or_remove(&mut instance, &key, first.and_then(|first| first.get(&key)));
        }
    }
    let key = "validator-config-name";
    set_or_remove(&mut instance, key, first.and_then(|first| first.get(key)));
    Ok(instance)
}

/// Returns a number that occurs in no block name, for naming new blocks.
fn unused_block_number(file: &Tree, sections: &RuleSections) -> usize {
    let stored = REFERENCES.iter().filter_map(|(_, section)| file.get(*section)?.as_object());
    let names: BTreeSet<&str> =
        stored.flat_map(Map::keys).chain(sections.block_names()).flat_map(|name| name.split('.')).collect();
    (1..).find(|n: &usize| !names.contains(n.to_string().as_str())).unwrap_or(usize::MAX)
}

/// Applies changed dump, load and sync settings. JSON has one value for all sources, so this fails if the
/// sources differ in a changed setting.
fn patch_units(file: &mut Tree, config: &TaskConfig, before: &Tree, after: &Tree) -> Result<(), Error> {
    for keys in &UNIT_KEYS {
        let before = unit_block(before, keys.section);
        let after = unit_block(after, keys.section);
        for (key, value) in changed_entries(&before, &after) {
            check_sources_agree(config, keys.section, key, before.get(key))?;

            let mut instances =
                file.get("mysql-instances").and_then(Value::as_array).cloned().unwrap_or_default();
            for instance in &mut instances {
                patch_unit_of_instance(file, instance, keys, key, value);
            }
            file.insert("mysql-instances".into(), instances.into());
        }
    }
    Ok(())
}

/// Returns the only block in a unit's `section` of a generated file.
fn unit_block(tree: &Tree, section: &str) -> Tree {
    let block = tree.get(section).and_then(|blocks| blocks.as_object()?.values().next()?.as_object());
    block.cloned().unwrap_or_default()
}

/// Fails unless the setting `key` has the value `shown` for every source.
fn check_sources_agree(
    config: &TaskConfig,
    section: &str,
    key: &str,
    shown: Option<&Value>,
) -> Result<(), Error> {
    for subtask in &config.subtasks {
        let alone = TaskConfig { subtasks: vec![subtask.clone()], ..config.clone() };
        if unit_block(&task_tree(&task_json(&alone))?, section).get(key) != shown {
            let lost = format!(
                "`{key}` in `{section}`, which has a different value for source {}",
                subtask.source_id
            );
            return Err(lossy_change_error(&format!("`{key}`"), &lost));
        }
    }
    Ok(())
}

/// Sets or removes `key` in the block that a `mysql-instances` entry uses: a named block of `file`, or an inline one.
fn patch_unit_of_instance(
    file: &mut Tree,
    instance: &mut Value,
    keys: &UnitKeys,
    key: &str,
    value: Option<&Value>,
) {
    let name = instance.get(format!("{}-config-name", keys.unit)).and_then(Value::as_str);
    let name = name.filter(|name| !name.is_empty()).map(str::to_owned);
    let block = match &name {
        Some(name) => file.get_mut(keys.section).and_then(|blocks| blocks.get_mut(name)),
        None => instance.as_object_mut().map(|instance| instance.entry(keys.unit).or_insert(Value::Null)),
    };
    if let Some(block) = block {
        patch_block(block, key, value);
    }

    // The source's own thread count would override the changed value in the block, so it is removed.
    if key == keys.block_threads
        && let Some(instance) = instance.as_object_mut()
    {
        instance.remove(keys.source_threads);
    }
}

fn patch_block(block: &mut Value, key: &str, value: Option<&Value>) {
    if !block.is_object() {
        *block = json!({});
    }
    let Some(block) = block.as_object_mut() else { return };

    match (block.get_mut(key), value) {
        // JSON has only `--consistency`. The other stored arguments select tables and rows, so the new argument is
        // appended instead of replacing them.
        (Some(Value::String(stored)), Some(Value::String(argument))) if key == "extra-args" => {
            if !stored.ends_with(argument) {
                *stored = format!("{stored} {argument}");
            }
        }
        _ => set_or_remove(block, key, value),
    }
}

/// Returns the error for a change of `what` that would drop the settings in `lost`.
fn lossy_change_error(what: &str, lost: &str) -> Error {
    let message = format!(
        "cannot change {what} through the HTTP API, which does not support these settings of the task: {lost}"
    );
    Code::InvalidOperation.error(message).with_workaround(
        "Export the task file with `dmctl config task NAME` and edit it. Then restart the task with \
         `dmctl stop-task` and `dmctl start-task`.",
    )
}

/// Returns the section and name of each block that a source refers to.
fn referenced_blocks(file: &Tree) -> BTreeSet<(&'static str, String)> {
    let instances = file.get("mysql-instances").and_then(Value::as_array).into_iter().flatten();
    let named = instances.flat_map(|instance| {
        REFERENCES.iter().flat_map(move |(key, section)| {
            let names = match instance.get(*key) {
                Some(Value::Array(names)) => names.iter().filter_map(Value::as_str).collect(),
                Some(Value::String(name)) => vec![name.as_str()],
                _ => Vec::new(),
            };
            names.into_iter().map(|name| (*section, name.to_owned()))
        })
    });
    named.collect()
}

/// Removes the blocks that were referenced `before` but no longer are, because a file with an unused rule is
/// rejected.
fn remove_unused_blocks(file: &mut Tree, before: &BTreeSet<(&'static str, String)>) {
    for (section, name) in before.difference(&referenced_blocks(file)) {
        if let Some(Value::Object(blocks)) = file.get_mut(*section) {
            blocks.remove(name);
        }
    }
}
