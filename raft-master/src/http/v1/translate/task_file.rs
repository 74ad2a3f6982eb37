//! Converts a task in DM's JSON to a task file. Its rules become routes, a block-allow-list and filters of each source.
use std::collections::BTreeSet;

use dm_proto::error::{Code, Error};
use serde_json::{Map, Value, json};

use super::{security_section, set_if_some, to_yaml, transform::transform_section};
use crate::http::v1::schema::{ShardMode, Task, TaskSourceConf, TaskTableMigrateRule};

/// The name of the unit blocks, which all sources share.
const SHARED_BLOCK_NAME: &str = "global";

/// The keys with which a task file configures one unit.
pub(super) struct UnitKeys {
    /// The top-level section that has the unit's named blocks.
    pub section: &'static str,
    /// The key of an inline block in a source entry.
    pub unit: &'static str,
    /// The key for the number of connections in a source entry.
    pub source_threads: &'static str,
    /// The key for the number of connections in a block.
    pub block_threads: &'static str,
}

pub(super) const UNIT_KEYS: [UnitKeys; 3] = [
    UnitKeys {
        section: "mydumpers",
        unit: "mydumper",
        source_threads: "mydumper-thread",
        block_threads: "threads",
    },
    UnitKeys {
        section: "loaders",
        unit: "loader",
        source_threads: "loader-thread",
        block_threads: "pool-size",
    },
    UnitKeys {
        section: "syncers",
        unit: "syncer",
        source_threads: "syncer-thread",
        block_threads: "worker-count",
    },
];

/// Converts a JSON task to a task file. The caller validates the result like any other file.
pub(crate) fn task_file(task: &Task) -> Result<String, Error> {
    to_yaml(&task_tree(task)?)
}

/// Converts a JSON task to the keys and values of a task file.
pub(super) fn task_tree(task: &Task) -> Result<Map<String, Value>, Error> {
    let sources: BTreeSet<&str> =
        task.source_config.source_conf.iter().map(|s| s.source_name.as_str()).collect();
    for rule in &task.table_migrate_rule {
        let name = &rule.source.source_name;
        if !sources.contains(name.as_str()) {
            let message = format!("table_migrate_rule: source `{name}` is not in source_conf");
            return Err(Code::TaskSourceUnknown.error(message).with_workaround(
                "Add the source to `source_config.source_conf`, or correct `source_name` in the \
                 rule.",
            ));
        }
    }

    let mut sections = RuleSections::default();
    let confs = task.source_config.source_conf.iter().enumerate();
    let instances: Result<Vec<Value>, Error> =
        confs.map(|(index, conf)| sections.add_instance(task, index + 1, conf).map(Value::from)).collect();

    let mut file = Map::new();
    file.insert("name".into(), task.name.clone().into());
    file.insert("task-mode".into(), json!(task.task_mode));
    let merges = task.shard_mode.filter(|mode| *mode != ShardMode::None);
    set_if_some(&mut file, "shard-mode", merges.map(|mode| json!(mode)));
    set_if_some(&mut file, "strict-optimistic-shard-mode", task.strict_optimistic_shard_mode);
    set_if_some(&mut file, "meta-schema", task.meta_schema.clone());
    set_if_some(&mut file, "timezone", task.timezone.clone());
    file.insert("online-ddl".into(), task.enhance_online_schema_change.into());
    set_if_some(&mut file, "ignore-checking-items", task.ignore_checking_items.clone());
    set_if_some(&mut file, "definers", task.definers.as_ref().map(|definers| json!(definers)));
    set_if_some(&mut file, "exclude-objects", task.exclude_objects.as_ref().map(|names| json!(names)));
    set_if_some(&mut file, "objects", task.objects.clone().filter(|groups| !groups.is_empty()));
    set_if_some(&mut file, "transform", task.transform.as_ref().and_then(transform_section));

    file.insert("target-database".into(), target_section(task));
    file.insert("mysql-instances".into(), instances?.into());
    file.insert("routes".into(), sections.routes.into());
    file.insert("filters".into(), sections.filters.into());
    file.insert("block-allow-list".into(), sections.lists.into());
    add_unit_sections(task, &mut file);
    Ok(file)
}

fn target_section(task: &Task) -> Value {
    let given = &task.target_config;
    let mut target = Map::new();
    target.insert("host".into(), given.host.clone().into());
    target.insert("port".into(), given.port.into());
    target.insert("user".into(), given.user.clone().into());
    target.insert("password".into(), given.password.clone().into());
    set_if_some(&mut target, "session", given.session.as_ref().map(|session| json!(session)));
    set_if_some(&mut target, "security", given.security.as_ref().and_then(security_section));
    set_if_some(&mut target, "credential", given.credential.clone());
    super::remove_unused_login_key(&mut target);
    target.into()
}

/// Adds the sections `mydumpers`, `loaders` and `syncers` to `file`.
fn add_unit_sections(task: &Task, file: &mut Map<String, Value>) {
    let mut dump = Map::new();
    let mut load = Map::new();
    let mut sync = Map::new();

    let logical = task.source_config.full_migrate_conf.as_ref().and_then(|full| full.on_duplicate_logical);
    load.insert("on-duplicate-logical".into(), json!(logical.unwrap_or(task.on_duplicate)));
    if let Some(full) = &task.source_config.full_migrate_conf {
        set_if_some(&mut dump, "threads", full.export_threads);
        let consistency = full.consistency.as_ref().filter(|c| !c.is_empty());
        set_if_some(&mut dump, "extra-args", consistency.map(|c| format!("--consistency {c}")));
        set_if_some(&mut load, "pool-size", full.import_threads);
        set_if_some(&mut load, "dir", full.data_dir.clone());
        set_if_some(&mut load, "import-mode", full.import_mode.map(|mode| json!(mode)));
        set_if_some(&mut load, "on-duplicate-physical", full.on_duplicate_physical.map(|d| json!(d)));
        set_if_some(&mut load, "sorting-dir-physical", full.sorting_dir.clone());
        set_if_some(&mut load, "disk-quota-physical", full.disk_quota.clone());
        set_if_some(&mut load, "checksum-physical", full.checksum.map(|d| json!(d)));
        set_if_some(&mut load, "analyze", full.analyze.map(|d| json!(d)));
        set_if_some(&mut load, "range-concurrency", full.range_concurrency);
        set_if_some(&mut load, "compress-kv-pairs", full.compress_kv_pairs.clone());
        set_if_some(&mut load, "pd-addr", full.pd_addr.clone());
    }

    if let Some(incremental) = &task.source_config.incr_migrate_conf {
        set_if_some(&mut sync, "worker-count", incremental.repl_threads);
        set_if_some(&mut sync, "batch", incremental.repl_batch);
        set_if_some(&mut sync, "safe-mode", incremental.safe_mode);
    }

    for (section, block) in [("mydumpers", dump), ("loaders", load), ("syncers", sync)] {
        file.insert(section.into(), json!({ SHARED_BLOCK_NAME: block }));
    }
}

/// The routes, filters and block-allow lists that are generated for a task file.
#[derive(Default)]
pub(super) struct RuleSections {
    routes: Map<String, Value>,
    filters: Map<String, Value>,
    lists: Map<String, Value>,
}

impl RuleSections {
    /// Adds the rules of one source and returns its `mysql-instances` entry. `number` makes the names of its
    /// blocks unique.
    pub(super) fn add_instance(
        &mut self,
        task: &Task,
        number: usize,
        conf: &TaskSourceConf,
    ) -> Result<Map<String, Value>, Error> {
        let rules = task.table_migrate_rule.iter().filter(|r| r.source.source_name == conf.source_name);
        let mut routes = Vec::new();
        let mut filters = Vec::new();
        let mut schemas = BTreeSet::new();
        let mut tables = Vec::new();
        for (index, rule) in rules.enumerate() {
            let suffix = format!("{number}.{}", index + 1);
            let table = if rule.source.table.is_empty() { "*" } else { &rule.source.table };
            schemas.insert(&rule.source.schema);
            tables.push(json!({ "db-name": rule.source.schema, "tbl-name": table }));
            if let Some(route) = route_block(rule, table)? {
                let name = format!("route.{suffix}");
                self.routes.insert(name.clone(), route);
                routes.push(name);
            }
            for name in rule.binlog_filter_rule.iter().flatten() {
                let filter = filter_block(task, rule, table, name)?;
                let name = format!("{name}.{suffix}");
                self.filters.insert(name.clone(), filter);
                filters.push(name);
            }
        }

        let mut instance = Map::new();
        instance.insert("source-id".into(), conf.source_name.clone().into());
        if !tables.is_empty() {
            let name = format!("tables.{number}");
            self.lists.insert(name.clone(), json!({ "do-dbs": schemas, "do-tables": tables }));
            instance.insert("block-allow-list".into(), name.into());
        }
        instance.insert("route-rules".into(), routes.into());
        instance.insert("filter-rules".into(), filters.into());
        for unit in ["mydumper", "loader", "syncer"] {
            instance.insert(format!("{unit}-config-name"), SHARED_BLOCK_NAME.into());
        }

        let mut meta = Map::new();
        set_if_some(&mut meta, "binlog-name", conf.binlog_name.clone().filter(|t| !t.is_empty()));
        set_if_some(&mut meta, "binlog-pos", conf.binlog_pos);
        set_if_some(&mut meta, "binlog-gtid", conf.binlog_gtid.clone().filter(|t| !t.is_empty()));
        // Clients send the offset 0 or 4 to mean no position, so it is dropped. Any other offset without a file is
        // kept, so that the pre-check rejects it.
        if meta.contains_key("binlog-name") || meta.contains_key("binlog-gtid") || conf.binlog_pos > Some(4) {
            instance.insert("meta".into(), meta.into());
        }
        Ok(instance)
    }

    pub(super) fn block_names(&self) -> impl Iterator<Item = &String> {
        [&self.routes, &self.filters, &self.lists].into_iter().flat_map(Map::keys)
    }

    pub(super) fn into_blocks(self) -> [(&'static str, Map<String, Value>); 3] {
        [("routes", self.routes), ("filters", self.filters), ("block-allow-list", self.lists)]
    }
}

/// Converts a migrate rule to a route. Returns `None` if the rule renames nothing.
fn route_block(rule: &TaskTableMigrateRule, table: &str) -> Result<Option<Value>, Error> {
    let Some(target) = &rule.target else { return Ok(None) };
    let filled = |text: &Option<String>| text.clone().filter(|t| !t.is_empty());
    let schema = filled(&target.schema);
    let to_table = filled(&target.table);
    if schema.is_none() && to_table.is_none() {
        return Ok(None);
    }

    let from = &rule.source.schema;
    let is_name = !from.starts_with('~') && !from.contains(['*', '?', '[']);
    let Some(schema) = schema.or_else(|| is_name.then(|| from.clone())) else {
        let message = format!("table_migrate_rule: the target of `{from}`.`{table}` needs a `schema`");
        return Err(Code::RouteInvalid.error(message).with_workaround(
            "Set `target.schema` in the rule. It is required if the source schema is a \
             pattern.",
        ));
    };

    let mut route = Map::new();
    route.insert("schema-pattern".into(), from.clone().into());
    // A route without a table pattern also applies to the schema itself.
    let is_table_route = !rule.source.table.is_empty() || to_table.is_some();
    set_if_some(&mut route, "table-pattern", is_table_route.then_some(table));
    route.insert("target-schema".into(), schema.into());
    set_if_some(&mut route, "target-table", to_table);
    Ok(Some(route.into()))
}

/// Builds the filter that applies the binlog filter rule `name` to the tables of `rule`.
fn filter_block(task: &Task, rule: &TaskTableMigrateRule, table: &str, name: &str) -> Result<Value, Error> {
    let found = task.binlog_filter_rule.as_ref().and_then(|rules| rules.get(name));
    let Some(found) = found else {
        let message = format!("table_migrate_rule: `{name}` is not in binlog_filter_rule");
        return Err(Code::FilterUnknown
            .error(message)
            .with_workaround("Define the filter in the task's `binlog_filter_rule`, or correct the name."));
    };

    let mut filter = Map::new();
    filter.insert("schema-pattern".into(), rule.source.schema.clone().into());
    set_if_some(&mut filter, "table-pattern", (!rule.source.table.is_empty()).then_some(table));
    filter.insert("events".into(), found.ignore_event.clone().unwrap_or_default().into());
    filter.insert("sql-pattern".into(), found.ignore_sql.clone().unwrap_or_default().into());
    filter.insert("action".into(), "Ignore".into());
    Ok(filter.into())
}
