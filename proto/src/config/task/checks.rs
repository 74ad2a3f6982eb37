//! Validates individual values of a task file.

use crate::config::non_empty;
use crate::error::{Code, Error};

use super::{ShardMode, TaskMode};

/// MySQL's limit of 64 characters for a table name, minus the length of `_checkpoint`.
const NAME_MAX_CHARS: usize = 53;

/// The valid entries of `ignore-checking-items`.
pub(super) const CHECK_ITEMS: [&str; 47] = [
    "all",
    "dump_privilege",
    "replication_privilege",
    "version",
    "server_id",
    "binlog_enable",
    "binlog_format",
    "binlog_row_image",
    "binlog_continuity",
    "binlog_db",
    "table_schema",
    "schema_of_shard_tables",
    "auto_increment_ID",
    "conn_number",
    "target_privilege",
    "meta_position",
    "online_ddl",
    "free_space",
    "empty_region",
    "region_distribution",
    "downstream_version",
    "downstream_mutex_features",
    "downstream_table_empty",
    "primary_key",
    "added_tables",
    "target_triggers",
    "target_events",
    "foreign_key_cascades",
    "catalog_visibility",
    "log_replica_updates",
    "other_objects",
    "target_definitions",
    "source_role",
    "target_role",
    "source_history",
    "switched_target",
    "group_keys",
    "galera_sequences",
    "gtid_mode",
    "target_engine",
    "target_binlog_format",
    "target_session",
    "deep_cascades",
    "json_types",
    "server_uuid",
    "source_locks",
    "text_cascades",
];

/// Returns the task name. Fails if it is missing, empty, too long or contains control characters.
pub(super) fn validate_task_name(name: Option<String>) -> Result<String, Error> {
    let name =
        non_empty(name).ok_or_else(|| Code::TaskNameInvalid.error("task: `name` is missing or empty"))?;
    let chars = name.chars().count();
    if chars > NAME_MAX_CHARS {
        return Err(Code::TaskNameInvalid
            .error(format!("task: `name` has {chars} characters, but at most {NAME_MAX_CHARS} are allowed"))
            .with_workaround("Shorten `name`."));
    }
    if name.chars().any(char::is_control) {
        return Err(Code::TaskNameInvalid.error("task: `name` has control characters"));
    }
    Ok(name)
}

pub(super) fn parse_task_mode(text: Option<String>) -> Result<TaskMode, Error> {
    match text.as_deref().unwrap_or_default() {
        "full" => Ok(TaskMode::Full),
        "incremental" => Ok(TaskMode::Incremental),
        "all" => Ok(TaskMode::All),
        "dump" => Ok(TaskMode::Dump),
        "load" => Ok(TaskMode::Load),
        "load&sync" => Ok(TaskMode::LoadSync),
        "" => Err(Code::TaskModeInvalid.error("task: `task-mode` is missing or empty")),
        other => Err(Code::TaskModeInvalid.error(format!("task-mode `{other}` is unknown"))),
    }
}

/// Combines `shard-mode`, `is-sharding` and `strict-optimistic-shard-mode`. Returns `None` if shard DDL is
/// not merged.
pub(super) fn parse_shard_mode(
    text: Option<String>,
    is_sharding: Option<bool>,
    strict: Option<bool>,
) -> Result<Option<ShardMode>, Error> {
    let mode = match (text.as_deref().unwrap_or_default(), is_sharding) {
        ("", Some(true)) => "pessimistic",
        (mode, _) => mode,
    };

    let strict = strict == Some(true);
    if strict && mode != "optimistic" {
        let message = "task: `strict-optimistic-shard-mode` needs `shard-mode: optimistic`";
        return Err(Code::StrictOptimisticInvalid.error(message));
    }

    match mode {
        "" => Ok(None),
        "pessimistic" => Ok(Some(ShardMode::Pessimistic)),
        "optimistic" => Ok(Some(ShardMode::Optimistic { strict })),
        other => Err(Code::ShardModeInvalid.error(format!("shard-mode `{other}` is unknown"))),
    }
}

/// Rejects unknown entries of `ignore-checking-items`.
pub(super) fn validate_ignored_checks(items: &[String]) -> Result<(), Error> {
    match items.iter().find(|item| !CHECK_ITEMS.contains(&item.as_str())) {
        None => Ok(()),
        Some(item) => Err(Code::IgnoreItemUnknown.error(format!(
            "ignore-checking-items: `{item}` is unknown; valid names are: {}",
            CHECK_ITEMS.join(", ")
        ))),
    }
}

/// Accepts an offset from -12:59 to +14:00, or a well-formed zone name other than `SYSTEM` and `LOCAL`.
/// Returns `None` if `zone` is unset.
pub(super) fn validate_timezone(zone: Option<String>) -> Result<Option<String>, Error> {
    let Some(zone) = non_empty(zone) else { return Ok(None) };
    if !is_valid_timezone(&zone) {
        return Err(Code::TimezoneInvalid.error(format!("timezone `{zone}` is not valid")));
    }
    Ok(Some(zone))
}

fn is_valid_timezone(zone: &str) -> bool {
    if let Some(offset) = zone.strip_prefix('+') {
        return offset_minutes(offset).is_some_and(|minutes| minutes <= 14 * 60);
    }
    if let Some(offset) = zone.strip_prefix('-') {
        return offset_minutes(offset).is_some_and(|minutes| minutes <= 12 * 60 + 59);
    }

    let depends_on_server = ["system", "local"].contains(&zone.to_ascii_lowercase().as_str());
    !depends_on_server && zone.chars().all(|c| c.is_ascii_alphanumeric() || "/_-+".contains(c))
}

/// Parses `H:MM` or `HH:MM`.
fn offset_minutes(offset: &str) -> Option<u32> {
    let (hours, minutes) = offset.split_once(':')?;
    let hours: u32 = hours.parse().ok()?;
    let minutes: u32 = minutes.parse().ok()?;
    if minutes >= 60 || offset.len() > 5 {
        return None;
    }
    Some(hours * 60 + minutes)
}

/// Checks that a shadow or trash table rule is a regular expression with exactly one capture group, and
/// returns it with a leading `^` and a trailing `$`.
pub(super) fn validate_online_ddl_rule(rule: &str) -> Result<String, Error> {
    // `captures_len` also counts the whole match.
    let capture_groups = regex::Regex::new(rule).map(|regex| regex.captures_len() - 1);
    match capture_groups {
        Ok(1) => {
            let begin = if rule.starts_with('^') { "" } else { "^" };
            let end = if rule.ends_with('$') { "" } else { "$" };
            Ok(format!("{begin}{rule}{end}"))
        }
        Ok(_) => Err(Code::OnlineDdlRegexInvalid
            .error(format!("online-DDL rule `{rule}` needs exactly one capture group"))),
        Err(_) => Err(Code::OnlineDdlRegexInvalid
            .error(format!("online-DDL rule `{rule}` is not a regular expression"))),
    }
}

/// Returns a warning if a rule can match without its capture group, as `^_(.+)_new|gho$` does. The anchors of such a
/// rule each bind to one alternative. DM reads it in the same way, and another reading would change the tables of
/// running tasks.
pub(super) fn online_ddl_rule_warning(rule: &str) -> Option<String> {
    let regex = regex::Regex::new(rule).ok()?;
    if regex.static_captures_len().is_some() {
        return None;
    }
    Some(format!(
        "online-DDL rule `{rule}` can match without its capture group: enclose alternatives in `(?:` and `)`, \
         or write one rule for each"
    ))
}
