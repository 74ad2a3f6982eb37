//! A subtask as DM's TOML, which tools such as `sync_diff_inspector` read.
use dm_proto::{
    config::{
        Endpoint, ExtractFrom, FilterAction, Flavor, RouteConfig, ShardMode, SourceConfig, SubtaskConfig,
        TablePattern,
    },
    error::{Code, Error},
};
use serde_json::{Map, Value, json};

/// Replaces a password that the caller may not see.
const MASKED_PASSWORD: &str = "******";

/// Formats a subtask and its source connection as DM's TOML. Unless `secrets` is set, passwords are masked
/// and private keys omitted.
pub(super) fn subtask_toml(
    subtask: &SubtaskConfig,
    source: &SourceConfig,
    secrets: bool,
) -> Result<String, Error> {
    let mode = subtask.shard_mode.map_or("", ShardMode::as_str);
    let list = &subtask.block_allow;
    let tables = |patterns: &[TablePattern]| {
        let table = |p: &TablePattern| json!({ "db-name": p.schema, "tbl-name": p.table });
        patterns.iter().map(table).collect::<Vec<_>>()
    };
    let filters = subtask.filters.iter().map(|f| {
        json!({
            "schema-pattern": f.schema_pattern,
            "table-pattern": f.table_pattern.as_deref().unwrap_or_default(),
            "events": f.events,
            "sql-pattern": f.sql_patterns,
            "action": match f.action {
                FilterAction::Do => "Do",
                FilterAction::Ignore => "Ignore",
                FilterAction::Error => "Error",
            },
        })
    });

    let mut file = json!({
        "name": subtask.task,
        "mode": subtask.task_mode.as_str(),
        "source-id": subtask.source_id,
        "is-sharding": subtask.shard_mode.is_some(),
        "shard-mode": mode,
        "strict-optimistic-shard-mode": subtask.shard_mode == Some(ShardMode::Optimistic { strict: true }),
        "online-ddl": subtask.online_ddl.is_some(),
        "case-sensitive": subtask.case_sensitive,
        "ignore-checking-items": subtask.ignore_checks,
        "flavor": source.flavor.map_or("", Flavor::as_str),
        "meta-schema": subtask.meta_schema,
        "timezone": subtask.timezone.as_deref().unwrap_or_default(),
        "from": endpoint_section(&source.from, secrets),
        "to": endpoint_section(&subtask.target, secrets),
        "route-rules": subtask.routes.iter().map(route_section).collect::<Vec<_>>(),
        "filter-rules": filters.collect::<Vec<_>>(),
        "block-allow-list": {
            "do-dbs": list.do_dbs,
            "ignore-dbs": list.ignore_dbs,
            "do-tables": tables(&list.do_tables),
            "ignore-tables": tables(&list.ignore_tables),
        },
        "threads": subtask.mydumper.threads,
        "pool-size": subtask.loader.pool_size,
        "dir": subtask.loader.dir,
        "worker-count": subtask.syncer.worker_count,
        "batch": subtask.syncer.batch,
        "safe-mode": subtask.syncer.safe_mode,
    });

    if !subtask.session.is_empty() {
        file["to"]["session"] = json!(subtask.session);
    }
    if let Some(rules) = &subtask.online_ddl {
        file["shadow-table-rules"] = json!(rules.shadow);
        file["trash-table-rules"] = json!(rules.trash);
    }
    if let Some(start) = &subtask.start {
        file["meta"] = json!({
            "binlog-name": start.file.as_deref().unwrap_or_default(),
            "binlog-pos": start.pos,
            "binlog-gtid": start.gtid.as_deref().unwrap_or_default(),
        });
    }

    // The cause is omitted because it could quote a secret.
    toml::to_string(&file).map_err(|_| {
        Code::ConfigYaml
            .error("cannot convert the subtask configuration to TOML")
            .with_workaround(Code::Internal.entry().workaround)
    })
}

/// Builds the `from` or `to` section. It contains the password and the private key only if `secrets` is set.
fn endpoint_section(database: &Endpoint, secrets: bool) -> Value {
    let password =
        if secrets || database.password.is_empty() { database.password.expose() } else { MASKED_PASSWORD };
    let mut section = json!({
        "host": database.host, "port": database.port, "user": database.user, "password": password,
    });

    if let Some(tls) = &database.tls {
        // The tools that read this file are written in Go, which expects bytes as a list of numbers.
        let given = tls.pem().into_iter().filter(|(key, _)| secrets || *key != "ssl-key-bytes");
        let mut security: Map<String, Value> =
            given.filter_map(|(key, pem)| Some((key.to_owned(), json!(pem?)))).collect();
        security.insert("cert-allowed-cn".into(), json!(tls.allowed_names()));
        section["security"] = security.into();
    }
    section
}

fn route_section(route: &RouteConfig) -> Value {
    let mut rule = json!({
        "schema-pattern": route.schema_pattern,
        "table-pattern": route.table_pattern.as_deref().unwrap_or_default(),
        "target-schema": route.target_schema,
        "target-table": route.target_table.as_deref().unwrap_or_default(),
    });
    for extract in &route.extract {
        let (block, regexp) = ExtractFrom::keys(extract.from);
        rule[block] = json!({ "target-column": extract.column, regexp: extract.regexp });
    }
    rule
}

#[cfg(test)]
mod tests {
    use dm_proto::config::TaskConfig;

    use super::*;

    const TASK: &str = "name: t\ntask-mode: all\nshard-mode: pessimistic\n\
        target-database: {host: db, port: 4000, user: root, password: hunter2}\n\
        mysql-instances:\n- {source-id: s1, route-rules: [r], block-allow-list: b, filter-rules: [f]}\n\
        routes: {r: {schema-pattern: 'shop_*', table-pattern: 'o*', target-schema: shop, target-table: orders, \
        extract-table: {table-regexp: 'o(.*)', target-column: c}}}\n\
        filters: {f: {schema-pattern: 'shop_*', events: [truncate table], action: Ignore}}\n\
        block-allow-list: {b: {do-dbs: ['shop_*'], do-tables: [{db-name: 'shop_*', tbl-name: 'o*'}]}}\n";

    #[test]
    fn keys_and_types_match_dms_structs() {
        let task = TaskConfig::parse(TASK).unwrap();
        let source =
            "source-id: s1\nflavor: mariadb\nfrom: {host: a, port: 3306, user: u, password: hunter3}\n";
        let source = SourceConfig::parse(source).unwrap();
        let text = subtask_toml(&task.subtasks[0], &source, true).unwrap();
        let file: toml::Table = toml::from_str(&text).unwrap();
        let at = |path: &str| {
            path.split('/')
                .fold(&toml::Value::Table(file.clone()), |at, key| match key.parse() {
                    Ok(index) => {
                        let index: usize = index;
                        &at[index]
                    }
                    Err(_) => &at[key],
                })
                .clone()
        };
        for (path, value) in [
            ("source-id", "s1"),
            ("shard-mode", "pessimistic"),
            ("mode", "all"),
            ("from/host", "a"),
            ("from/password", "hunter3"),
            ("to/password", "hunter2"),
            ("route-rules/0/schema-pattern", "shop_*"),
            ("route-rules/0/target-table", "orders"),
            ("route-rules/0/extract-table/target-column", "c"),
            ("filter-rules/0/action", "Ignore"),
            ("block-allow-list/do-tables/0/tbl-name", "o*"),
        ] {
            assert_eq!(at(path).as_str(), Some(value), "{path}: {text}");
        }
        assert_eq!((at("to/port").as_integer(), at("is-sharding").as_bool()), (Some(4000), Some(true)));
        let hidden = subtask_toml(&task.subtasks[0], &source, false).unwrap();
        assert!(hidden.contains("******") && !hidden.contains("hunter"), "{hidden}");
    }
}
