//! Converts a raw task file to a validated `TaskConfig`.

use super::{
    OnlineDdlConfig, TaskConfig, checks,
    definers::parse_definers,
    instance::{Sections, SharedSettings, resolve_instance},
    objects::parse_objects,
    raw::TaskYaml,
};
use crate::{
    config::{non_empty, transform, unsupported_setting, yaml},
    error::{Code, Error},
};
use schemars::{Schema, schema_for};
use std::collections::BTreeSet;

const DEFAULT_META_SCHEMA: &str = "dm_meta";
/// The default rules match the table names of gh-ost and pt-online-schema-change.
const DEFAULT_SHADOW_TABLE_RULE: &str = "^_(.+)_(?:new|gho)$";
const DEFAULT_TRASH_TABLE_RULE: &str = "^_(.+)_(?:ghc|del|old)$";

impl TaskConfig {
    /// Reads and validates a task file.
    pub fn parse(yaml: &str) -> Result<Self, Error> {
        validate(Self::decode(yaml)?)
    }

    /// Like [`Self::parse`], for a file that a user submits. Earlier releases have stored tasks with
    /// `import-mode: Physical`, which must keep running.
    pub fn parse_submitted(yaml: &str) -> Result<Self, Error> {
        let task = Self::parse(yaml)?;
        if task.subtasks.iter().any(|subtask| subtask.loader.requests_physical_import) {
            return Err(unsupported_setting("`import-mode` other than `logical`"));
        }
        Ok(task)
    }

    /// Checks only key names and value types, as dmctl does before it sends the file. Returns the task name.
    pub fn check_yaml(yaml: &str) -> Result<Option<String>, Error> {
        Self::decode(yaml).map(|task| non_empty(task.name))
    }

    /// Returns the JSON schema of a task file.
    pub fn schema() -> Schema {
        schema_for!(TaskYaml)
    }

    fn decode(yaml: &str) -> Result<TaskYaml, Error> {
        yaml::decode(yaml, "task")
    }
}

fn validate(mut task: TaskYaml) -> Result<TaskConfig, Error> {
    let mut warnings = Vec::new();
    let name = checks::validate_task_name(task.name.take())?;
    let mode = checks::parse_task_mode(task.task_mode.take())?;
    let shard_mode = checks::parse_shard_mode(
        task.shard_mode.take(),
        task.is_sharding,
        task.strict_optimistic_shard_mode,
    )?;

    let mut items = task.ignore_checking_items.take().unwrap_or_default();
    // DM accepts an empty name, which a client sends after splitting an empty list.
    items.retain(|item| !item.is_empty());
    checks::validate_ignored_checks(&items)?;

    let timezone = checks::validate_timezone(task.timezone.take())?;
    match task.collation_compatible.as_deref().unwrap_or("loose") {
        // In both modes, table definitions keep the collations that they have on the source.
        "loose" | "strict" | "" => {}
        other => {
            let message = format!("collation_compatible `{other}` is unknown");
            return Err(Code::CollationModeInvalid.error(message));
        }
    }
    if task.column_mappings.as_ref().is_some_and(|m| !m.is_empty()) {
        return Err(Code::ColumnMappingRemoved.error("task: `column-mappings` is not supported"));
    }
    let online_ddl = validate_online_ddl(&task, &mut warnings)?;
    warn_about_deprecated_keys(&task, &mut warnings);

    let target = task.target_database.take();
    let target = target.ok_or_else(|| Code::TargetMissing.error("task: `target-database` is missing"))?;
    let (target, session) = target.validate("target-database", &mut warnings)?;
    super::session::validate_session(&session, &mut warnings)?;
    let common = SharedSettings {
        name: name.clone(),
        mode,
        meta_schema: non_empty(task.meta_schema.take()).unwrap_or_else(|| DEFAULT_META_SCHEMA.to_owned()),
        case_sensitive: task.case_sensitive.unwrap_or(false),
        target,
        session,
        timezone,
        ignore_checks: items.into_iter().collect(),
        online_ddl,
        diff: task.diff.take().unwrap_or_default().validate(mode)?,
        objects: parse_objects(&task.objects.take().unwrap_or_default(), mode)?,
        definers: parse_definers(task.definers.take().unwrap_or_default())?,
        exclude_objects: task.exclude_objects.take().unwrap_or_default(),
        shard_mode,
        transform: task.transform.take().unwrap_or_default(),
    };

    let instances = task.mysql_instances.take().unwrap_or_default();
    if instances.is_empty() {
        return Err(Code::InstancesMissing.error("task: `mysql-instances` is missing or empty"));
    }

    let mut sections = Sections::new(task)?;
    let mut seen = BTreeSet::new();
    let mut subtasks = Vec::new();
    for instance in instances {
        let subtask = resolve_instance(instance.unwrap_or_default(), &common, &mut sections, &mut warnings)?;
        if !seen.insert(subtask.source_id.clone()) {
            let message = format!("mysql-instances: source `{}` is listed twice", subtask.source_id);
            return Err(Code::InstanceRepeated.error(message));
        }
        subtasks.push(subtask);
    }

    common.transform.check_sources(&seen)?;
    subtasks.iter().try_for_each(transform::check_settings)?;
    sections.reject_unused(&mut warnings)?;
    warnings.extend(super::extracts::extract_mismatch_warnings(&subtasks));
    if subtasks.iter().any(|subtask| subtask.syncer.safe_mode && subtask.shard_mode.is_some()) {
        warnings.push(
            "`safe-mode: true` writes with REPLACE, which removes the row of another shard that has the same value in a \
             unique key"
                .to_owned(),
        );
    }
    dedup(&mut warnings);
    Ok(TaskConfig { name, mode, ignore_checks: common.ignore_checks, subtasks, warnings })
}

/// Validates the online DDL settings. Returns `None` if `online-ddl` is false, and neither `online-ddl-scheme` nor
/// `transform` overrides that.
fn validate_online_ddl(
    task: &TaskYaml,
    warnings: &mut Vec<String>,
) -> Result<Option<OnlineDdlConfig>, Error> {
    let scheme = task.online_ddl_scheme.as_deref().unwrap_or_default();
    if !["", "gh-ost", "pt"].contains(&scheme) {
        let message = format!("online-ddl-scheme `{scheme}` is unknown");
        return Err(Code::OnlineSchemeUnknown.error(message));
    }

    let rules = |given: &Option<Vec<String>>, default: &str| match given.as_deref().unwrap_or_default() {
        [] => Ok(vec![default.to_owned()]),
        given => {
            given.iter().map(|rule| checks::validate_online_ddl_rule(rule)).collect::<Result<Vec<_>, _>>()
        }
    };
    let shadow = rules(&task.shadow_table_rules, DEFAULT_SHADOW_TABLE_RULE)?;
    let trash = rules(&task.trash_table_rules, DEFAULT_TRASH_TABLE_RULE)?;

    // Compiling the default rules would take longer than parsing the rest of the file.
    let custom = shadow
        .iter()
        .chain(&trash)
        .filter(|rule| ![DEFAULT_SHADOW_TABLE_RULE, DEFAULT_TRASH_TABLE_RULE].contains(&rule.as_str()));
    warnings.extend(custom.filter_map(|rule| checks::online_ddl_rule_warning(rule)));

    if !scheme.is_empty() {
        warnings.push("`online-ddl-scheme` is deprecated: use `online-ddl`".to_owned());
    }

    // A shadow table matches no rule, so the swap would replace a transformed table with a plain copy.
    let transforms = task.transform.as_ref().is_some_and(|block| !block.is_empty());
    if transforms && task.online_ddl == Some(false) {
        warnings.push("`online-ddl: false` has no effect in a task with `transform`".to_owned());
    }
    let is_on = task.online_ddl.unwrap_or(true) || !scheme.is_empty() || transforms;
    Ok(is_on.then_some(OnlineDdlConfig { shadow, trash }))
}

fn warn_about_deprecated_keys(task: &TaskYaml, warnings: &mut Vec<String>) {
    let asynchronous = task.experimental.as_ref().and_then(|e| e.async_checkpoint_flush);
    let keys = [
        ("enable-heartbeat", task.enable_heartbeat == Some(true)),
        ("heartbeat-update-interval", task.heartbeat_update_interval.is_some_and(|n| n != 0 && n != 1)),
        ("heartbeat-report-interval", task.heartbeat_report_interval.is_some_and(|n| n != 0 && n != 10)),
        ("ansi-quotes", task.ansi_quotes == Some(true)),
        ("clean-dump-file", task.clean_dump_file == Some(false)),
        ("experimental.async-checkpoint-flush", asynchronous == Some(true)),
    ];
    for (key, _) in keys.iter().filter(|(_, set)| *set) {
        warnings.push(format!("`{key}` has no effect"));
    }

    if task.remove_meta == Some(true) {
        warnings.push("`remove-meta` has no effect: use `start-task --remove-meta`".to_owned());
    }
    // DM's `config export` writes both keys into every file.
    if task.is_sharding == Some(true) {
        warnings.push("`is-sharding` is deprecated: use `shard-mode`".to_owned());
    }
    if task.black_white_list.as_ref().is_some_and(|lists| !lists.is_empty()) {
        warnings.push("`black-white-list` is deprecated: use `block-allow-list`".to_owned());
    }
}

/// Removes repeated warnings and preserves the order.
fn dedup(warnings: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    warnings.retain(|w| seen.insert(w.clone()));
}
