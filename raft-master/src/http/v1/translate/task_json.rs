//! Converts a task file to DM's JSON. [`super::unsupported_settings`] lists the settings that the conversion
//! drops.
use std::collections::BTreeMap;

use dm_proto::config::{self, FilterAction, FilterConfig, SubtaskConfig, TablePattern, TaskConfig};

use super::transform::transform_json;
use crate::http::v1::schema::{
    MASKED_SECRET, OnDuplicate, RuleSource, RuleTarget, ShardMode, Switch, Task, TaskBinLogFilterRule,
    TaskFullMigrateConf, TaskIncrMigrateConf, TaskMode, TaskSourceConf, TaskSourceConfig,
    TaskTableMigrateRule, TaskTargetDataBase, TaskTargetSession,
};

/// Converts a task to JSON. The unit settings are taken from its first source.
pub(crate) fn task_json(config: &TaskConfig) -> Task {
    let Some(first) = config.subtasks.first() else { return Task::default() };
    let mut filters = BTreeMap::new();
    let rules = config.subtasks.iter().flat_map(|s| migrate_rules(s, &mut filters)).collect();
    let checks = Some(config.ignore_checks.iter().cloned().collect::<Vec<_>>());
    let objects: Vec<_> = first.objects.iter().map(|group| group.as_str().to_owned()).collect();

    Task {
        name: config.name.clone(),
        task_mode: task_mode_json(config.mode),
        shard_mode: first.shard_mode.map(|mode| match mode {
            config::ShardMode::Pessimistic => ShardMode::Pessimistic,
            config::ShardMode::Optimistic { .. } => ShardMode::Optimistic,
        }),
        strict_optimistic_shard_mode: (first.shard_mode
            == Some(config::ShardMode::Optimistic { strict: true }))
        .then_some(true),
        meta_schema: Some(first.meta_schema.clone()),
        timezone: first.timezone.clone(),
        enhance_online_schema_change: first.online_ddl.is_some(),
        on_duplicate: on_duplicate_json(first.loader.on_duplicate),
        target_config: target_json(first),
        binlog_filter_rule: Some(filters).filter(|f| !f.is_empty()),
        table_migrate_rule: rules,
        source_config: TaskSourceConfig {
            full_migrate_conf: Some(TaskFullMigrateConf {
                export_threads: Some(first.mydumper.threads),
                import_threads: Some(first.loader.pool_size),
                data_dir: Some(first.loader.dir.clone()),
                on_duplicate_logical: Some(on_duplicate_json(first.loader.on_duplicate)),
                ..Default::default()
            }),
            incr_migrate_conf: Some(TaskIncrMigrateConf {
                repl_threads: Some(first.syncer.worker_count),
                repl_batch: Some(first.syncer.batch),
                safe_mode: Some(first.syncer.safe_mode),
            }),
            source_conf: config.subtasks.iter().map(source_conf_json).collect(),
        },
        ignore_checking_items: checks.filter(|items| !items.is_empty()),
        definers: Some(first.definers.clone()).filter(|definers| !definers.is_empty()),
        exclude_objects: Some(first.exclude_objects.clone()).filter(|names| !names.is_empty()),
        objects: Some(objects).filter(|groups| !groups.is_empty()),
        transform: transform_json(config),
        ..Task::default()
    }
}

/// Returns the patterns of the tables that a source replicates.
fn table_patterns(subtask: &SubtaskConfig) -> Vec<TablePattern> {
    let list = &subtask.block_allow;
    if !list.do_tables.is_empty() {
        return list.do_tables.clone();
    }

    // A rule for the schema itself has no table.
    let of_schema = |schema: &str| {
        let routes = subtask.routes.iter().map(|r| (&r.schema_pattern, &r.table_pattern));
        let filters = ignore_filters(subtask).map(|f| (&f.schema_pattern, &f.table_pattern));
        routes.chain(filters).any(|(s, table)| s == schema && table.is_none())
    };
    let all = |schema: &str| TablePattern {
        schema: schema.to_owned(),
        table: if of_schema(schema) { "" } else { "*" }.to_owned(),
    };

    match list.do_dbs.as_slice() {
        // An empty list of rules also selects all tables.
        [] if subtask.routes.is_empty() && subtask.filters.is_empty() => Vec::new(),
        [] => vec![all("*")],
        schemas => schemas.iter().map(|schema| all(schema)).collect(),
    }
}

/// Returns the filters with the action `Ignore`, the only action that JSON supports.
fn ignore_filters(subtask: &SubtaskConfig) -> impl Iterator<Item = &FilterConfig> {
    subtask.filters.iter().filter(|f| f.action == FilterAction::Ignore)
}

/// Converts the lists, routes and filters of a source to migrate rules. Adds the filters that they refer to
/// to `filter_rules`.
fn migrate_rules(
    subtask: &SubtaskConfig,
    filter_rules: &mut BTreeMap<String, TaskBinLogFilterRule>,
) -> Vec<TaskTableMigrateRule> {
    let mut entries = table_patterns(subtask);
    let routes = subtask.routes.iter().map(|r| (&r.schema_pattern, &r.table_pattern));
    let filters = ignore_filters(subtask).map(|f| (&f.schema_pattern, &f.table_pattern));
    for (schema, table) in routes.chain(filters) {
        let entry = TablePattern { schema: schema.clone(), table: table.clone().unwrap_or_default() };
        if !entries.contains(&entry) {
            entries.push(entry);
        }
    }
    entries.into_iter().map(|entry| migrate_rule(subtask, entry, filter_rules)).collect()
}

/// Builds the migrate rule for one table pattern, and adds its filters to `filter_rules`.
fn migrate_rule(
    subtask: &SubtaskConfig,
    entry: TablePattern,
    filter_rules: &mut BTreeMap<String, TaskBinLogFilterRule>,
) -> TaskTableMigrateRule {
    let matches_entry = |schema: &str, table: &Option<String>| {
        schema == entry.schema && table.as_deref().unwrap_or_default() == entry.table
    };
    let route = subtask.routes.iter().find(|r| matches_entry(&r.schema_pattern, &r.table_pattern));
    let filters = ignore_filters(subtask).filter(|f| matches_entry(&f.schema_pattern, &f.table_pattern));
    let names: Vec<String> = filters.map(|f| register_filter(f, filter_rules)).collect();
    TaskTableMigrateRule {
        target: route
            .map(|r| RuleTarget { schema: Some(r.target_schema.clone()), table: r.target_table.clone() }),
        binlog_filter_rule: Some(names).filter(|n| !n.is_empty()),
        source: RuleSource {
            source_name: subtask.source_id.clone(),
            schema: entry.schema,
            table: entry.table,
        },
    }
}

/// Adds `filter` to `filter_rules` and returns its name there. The numeric suffix from [`super::task_file()`]
/// is removed unless that causes a name clash.
fn register_filter(
    filter: &FilterConfig,
    filter_rules: &mut BTreeMap<String, TaskBinLogFilterRule>,
) -> String {
    let some = |list: &Vec<String>| Some(list.clone()).filter(|l| !l.is_empty());
    let rule =
        TaskBinLogFilterRule { ignore_event: some(&filter.events), ignore_sql: some(&filter.sql_patterns) };

    let mut parts = filter.name.rsplitn(3, '.');
    let suffix = [parts.next(), parts.next()];
    let numbered = suffix.iter().flatten().all(|p| p.parse::<usize>().is_ok());
    let short = match parts.next() {
        Some(stem) if numbered => stem,
        _ => &filter.name,
    };

    let free = filter_rules.get(short).is_none_or(|known| *known == rule);
    let name = if free { short } else { &filter.name };
    filter_rules.insert(name.to_owned(), rule);
    name.to_owned()
}

fn target_json(subtask: &SubtaskConfig) -> TaskTargetDataBase {
    let checks = subtask.session.get("foreign_key_checks").map(|_| {
        let on = config::foreign_key_checks(&subtask.session);
        TaskTargetSession { foreign_key_checks: Some(if on { Switch::On } else { Switch::Off }) }
    });
    TaskTargetDataBase {
        host: subtask.target.host.clone(),
        port: subtask.target.port,
        user: subtask.target.user.clone(),
        password: MASKED_SECRET.to_owned(),
        credential: subtask.target.credential.clone(),
        security: None,
        session: checks,
    }
}

fn source_conf_json(subtask: &SubtaskConfig) -> TaskSourceConf {
    let start = subtask.start.as_ref();
    TaskSourceConf {
        source_name: subtask.source_id.clone(),
        binlog_name: start.and_then(|s| s.file.clone()),
        binlog_pos: start.filter(|s| s.file.is_some()).and_then(|s| u32::try_from(s.pos).ok()),
        binlog_gtid: start.and_then(|s| s.gtid.clone()),
    }
}

fn task_mode_json(mode: config::TaskMode) -> TaskMode {
    match mode {
        config::TaskMode::Full => TaskMode::Full,
        config::TaskMode::Incremental => TaskMode::Incremental,
        config::TaskMode::All => TaskMode::All,
        config::TaskMode::Dump => TaskMode::Dump,
        config::TaskMode::Load => TaskMode::Load,
        config::TaskMode::LoadSync => TaskMode::LoadSync,
    }
}

fn on_duplicate_json(given: config::OnDuplicate) -> OnDuplicate {
    match given {
        config::OnDuplicate::Replace => OnDuplicate::Replace,
        config::OnDuplicate::Error => OnDuplicate::Error,
        config::OnDuplicate::Ignore => OnDuplicate::Ignore,
    }
}
