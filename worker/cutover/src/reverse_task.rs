//! Builds the source and task files that replicate from the target back to a source.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    config::{Endpoint, TransformConfig, with_values},
    worker::SubtaskFiles,
};
use dm_schema::{OnlineNames, TableName};
use dm_worker_db::failure::Failure;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{
    position::Position,
    topology::{Channel, Topology},
};

/// A database and a table, as the stored plan has them.
type Name = (String, String);

/// The target's tables that belong to one source. The forward rules can have wildcards, which cannot be inverted, so
/// these rules name the databases and tables that exist at the switch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ReverseRules {
    /// The target's databases whose new tables are replicated too, each with its name on the source.
    pub databases: BTreeMap<String, String>,
    /// The tables of those databases that do not come from this source, or that stay on it.
    pub ignored: Vec<Name>,
    /// The other tables, and the renamed ones, each with its name on the source.
    pub tables: Vec<(Name, Name)>,
    /// The lookalikes that a new task would take for the tables of an online schema change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lookalikes: Vec<String>,
    /// The target is MariaDB, whose GTIDs a task uses only on request. They let the task follow a failover.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub enable_gtid: bool,
}

impl ReverseRules {
    /// Inverts `tables`, which maps target names to source names. `databases` maps the target's databases that receive
    /// all new tables of one source database, and `existing` lists the names that either side uses.
    pub(crate) fn invert(
        tables: &BTreeMap<TableName, TableName>,
        mut databases: BTreeMap<String, String>,
        existing: &[TableName],
    ) -> Self {
        let name = |table: &TableName| (table.schema.clone(), table.table.clone());
        let is_foreign =
            |table: &&TableName| databases.contains_key(&table.schema) && !tables.contains_key(table);
        let mut ignored: Vec<Name> = existing.iter().filter(is_foreign).map(name).collect();

        // Single tables need `do-tables`, which overrides `ignore-tables`. A database with ignored tables cannot be
        // selected as a whole then, so its migrated tables are listed one by one too.
        if tables.keys().any(|table| !databases.contains_key(&table.schema)) {
            for (schema, _) in ignored.drain(..) {
                databases.remove(&schema);
            }
        }

        let needs_rule = |(target, source): &(&TableName, &TableName)| {
            databases.get(&target.schema) != Some(&source.schema) || target.table != source.table
        };
        let tables =
            tables.iter().filter(needs_rule).map(|(target, source)| (name(target), name(source))).collect();
        Self { databases, ignored, tables, ..Self::default() }
    }

    /// Returns the target's databases in which only the existing tables are replicated.
    pub(crate) fn partial_databases(&self) -> BTreeSet<&String> {
        self.tables
            .iter()
            .map(|((schema, _), _)| schema)
            .filter(|schema| !self.databases.contains_key(*schema))
            .collect()
    }

    /// Returns a name that a rule would read as a pattern, if there is one.
    pub(crate) fn name_with_wildcards(&self) -> Option<&String> {
        let tables = self.ignored.iter().chain(self.tables.iter().map(|(target, _)| target));
        let mut names = self.databases.keys().chain(tables.flat_map(|(schema, table)| [schema, table]));
        names.find(|name| name.starts_with('~') || name.contains(['*', '?', '[']))
    }

    fn exempt_lookalikes(&self, online_rules: &[String]) -> Vec<String> {
        self.lookalikes
            .iter()
            .map(|name| OnlineNames::exemption(name))
            .chain(online_rules.iter().cloned())
            .collect()
    }

    fn block_allow_list(&self) -> Value {
        let entry = |schema: &str, table: &str| json!({"db-name": schema, "tbl-name": table});
        let partial = self.partial_databases();
        let mut list =
            json!({"do-dbs": Vec::from_iter(self.databases.keys().chain(partial.iter().copied()))});
        if partial.is_empty() {
            list["ignore-tables"] = self.ignored.iter().map(|(schema, table)| entry(schema, table)).collect();
        } else {
            let single = self.tables.iter().map(|((schema, table), _)| entry(schema, table));
            list["do-tables"] =
                self.databases.keys().map(|schema| entry(schema, "*")).chain(single).collect();
        }
        list
    }

    fn routes(&self) -> Map<String, Value> {
        let mut routes = Vec::new();
        for (from, to) in &self.databases {
            if from != to {
                routes.push(json!({"schema-pattern": from, "target-schema": to}));
            }
        }
        for (from, to) in &self.tables {
            let (schema, table) = from;
            let (target_schema, target_table) = to;
            // A table that keeps its name needs a route only to override the route of its database.
            if from != to || self.databases.contains_key(schema) {
                routes.push(json!({
                    "schema-pattern": schema,
                    "table-pattern": table,
                    "target-schema": target_schema,
                    "target-table": target_table,
                }));
            }
        }

        routes.into_iter().zip(1..).map(|(route, number)| (format!("route-{number}"), route)).collect()
    }
}

/// Returns the files of the task that reverses `forward` from the target's position `start`.
pub(crate) fn reverse_files(
    topology: &Topology,
    forward: &Channel,
    rules: &ReverseRules,
    start: &Position,
) -> Result<SubtaskFiles, Failure> {
    let subtask = &forward.subtask;
    let routes = rules.routes();

    let number = topology.forward.iter().position(|channel| channel.key == forward.key);
    // Without `--reverse`, the masters reserve no names, and the files are only checked.
    let name = number
        .and_then(|number| topology.cutover.reverse_tasks.get(number))
        .map_or("reverse", String::as_str);
    let source_id = match topology.cutover.reverse_source.as_str() {
        "" => "target",
        id => id,
    };

    let mut task = json!({
        "name": name,
        "task-mode": "incremental",
        "meta-schema": subtask.meta_schema,
        "case-sensitive": true,
        "timezone": subtask.timezone,
        "ignore-checking-items": subtask.ignore_checks,
        "objects": Vec::from_iter(subtask.objects.iter().map(|group| group.as_str())),
        "online-ddl": subtask.online_ddl.is_some(),
        "shadow-table-rules": subtask.online_ddl.as_ref().map(|online| rules.exempt_lookalikes(&online.shadow)),
        "trash-table-rules": subtask.online_ddl.as_ref().map(|online| rules.exempt_lookalikes(&online.trash)),
        "target-database": connection_block(&forward.source.from),
        "mysql-instances": [{
            "source-id": source_id,
            "meta": {"binlog-name": start.file, "binlog-pos": start.pos},
            "block-allow-list": "migrated",
            "route-rules": Vec::from_iter(routes.keys()),
            "syncer": {"worker-count": subtask.syncer.worker_count, "batch": subtask.syncer.batch},
        }],
        "block-allow-list": {"migrated": rules.block_allow_list()},
        "routes": routes,
    });

    // DROP DATABASE would also destroy the tables that only the source has, so it is filtered for those databases.
    let shared =
        BTreeSet::from_iter(rules.ignored.iter().map(|(schema, _)| schema).chain(rules.partial_databases()));
    let mut filters = Map::new();
    for (schema, number) in shared.into_iter().zip(1..) {
        let filter = json!({"schema-pattern": schema, "events": ["drop database"], "action": "Ignore"});
        filters.insert(format!("keep-{number}"), filter);
    }
    task["mysql-instances"][0]["filter-rules"] = filters.keys().cloned().collect();
    task["filters"] = filters.into();

    // The rules explain why the two sides differ. An entry may remain for a table that is no longer migrated.
    let mut transform = TransformConfig { is_reversed: true, ..subtask.transform.clone() };
    transform.tables.retain(|entry| forward.rules.migrates(&TableName::new(&entry.schema, &entry.table)));
    if !transform.is_empty() {
        task["transform"] = transform.to_value();
    }

    if !subtask.definers.is_empty() {
        task["definers"] = subtask.definers.iter().map(|(old, new)| (new.clone(), json!(old))).collect();
    }
    if subtask.diff.auto_repair {
        task["diff"] = json!({"auto-repair": true});
    }
    // Only `foreign_key_checks` is passed on, because the other session variables may exist only on the target.
    if let Some(checks) = subtask.session.get("foreign_key_checks") {
        task["target-database"]["session"] = json!({"foreign_key_checks": checks});
    }

    let source = json!({"source-id": source_id, "enable-gtid": rules.enable_gtid, "from": connection_block(&subtask.target)});
    let to_yaml = |file: Value| with_values(&file.to_string(), []);
    Ok(SubtaskFiles { source_config: to_yaml(source)?, task_config: to_yaml(task)? })
}

fn connection_block(
    Endpoint { host, port, user, password, tls, allows_cleartext, compress, credential }: &Endpoint,
) -> Value {
    let mut block = json!({"host": host, "port": port, "user": user});
    if *compress {
        block["compress"] = json!(true);
    }
    if let Some(name) = credential {
        block["credential"] = json!(name);
        return block;
    }

    block["password"] = json!(password.expose());
    if *allows_cleartext {
        block["enable-cleartext-plugin"] = json!(true);
    }
    if let Some(tls) = tls {
        block["security"] = tls.pem().into_iter().filter_map(|(key, pem)| Some((key, json!(pem?)))).collect();
        block["security"]["cert-allowed-cn"] = json!(tls.allowed_names());
        if let Some(mode) = tls.mode() {
            block["security"]["ssl-mode"] = json!(mode.as_str());
        }
    }
    block
}

#[cfg(test)]
mod tests {
    use dm_proto::worker::AssignedCutover;

    use super::*;

    fn name(text: &str) -> TableName {
        let (schema, table) = text.split_once('.').unwrap();
        TableName::new(schema, table)
    }

    #[test]
    fn files_keep_the_credentials_and_select_only_this_sources_tables() {
        let files = SubtaskFiles {
            source_config: "{source-id: s, from: {host: old, port: 1, user: 'no', password: '0012'}}"
                .to_owned(),
            task_config: "{name: t, task-mode: all, mysql-instances: [{source-id: s}], \
                          target-database: {host: new, port: 2, user: 'null', password: '#a: \"\\ü'}}"
                .to_owned(),
        };
        let mut assigned =
            AssignedCutover { forward: [("s".to_owned(), files)].into(), ..AssignedCutover::default() };
        let topology = Topology::parse(&assigned).unwrap();
        let tables = [("own.a", "db.a"), ("shared.b", "db.2019"), ("mixed.c", "mixed.c")]
            .map(|(to, from)| (name(to), name(from)));
        let databases =
            [("own", "db"), ("mixed", "mixed")].map(|(to, from)| (to.to_owned(), from.to_owned()));
        let rules = ReverseRules::invert(
            &tables.clone().into(),
            databases.into(),
            &[name("mixed.c"), name("mixed.other")],
        );
        let start = Position { file: "binlog.000002".to_owned(), pos: 9, ..Position::default() };
        assigned
            .reverse
            .insert("s".to_owned(), reverse_files(&topology, &topology.forward[0], &rules, &start).unwrap());

        let Topology { forward, reverse, .. } = Topology::parse(&assigned).unwrap();
        assert_eq!(
            (&reverse[0].source.from, &reverse[0].subtask.target),
            (&forward[0].subtask.target, &forward[0].source.from)
        );
        for (target, source) in tables.into_iter().chain([(name("own.new"), name("db.new"))]) {
            assert_eq!(reverse[0].rules.target_of(&target).unwrap(), Some(source));
        }
        for foreign in ["mixed.other", "shared.other", "db.a"] {
            assert!(!reverse[0].rules.migrates(&name(foreign)), "{foreign}");
        }
    }
}
