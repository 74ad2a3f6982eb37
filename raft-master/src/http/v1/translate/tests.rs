use std::collections::BTreeMap;

use dm_proto::config::{SourceConfig, TaskConfig, without_secrets};
use serde_json::{Value, json};

use super::*;
use crate::http::v1::schema::{OnDuplicate, Source, Task};

/// A task file with every supported key.
const FULL: &str = include_str!("../../../../../proto/src/config/task/full-example.yaml");

/// Returns each scalar value of a file by its path.
fn leaves(file: &str) -> BTreeMap<String, Value> {
    fn walk(value: &Value, path: &str, found: &mut BTreeMap<String, Value>) {
        match value {
            Value::Object(map) => map.iter().for_each(|(key, v)| walk(v, &format!("{path}/{key}"), found)),
            Value::Array(items) if items.iter().any(Value::is_object) => {
                items.iter().enumerate().for_each(|(n, v)| walk(v, &format!("{path}/{n}"), found));
            }
            leaf => {
                found.insert(path.to_owned(), leaf.clone());
            }
        }
    }
    let mut found = BTreeMap::new();
    walk(&serde_json::to_value(dm_proto::config::parse_yaml_tree(file).unwrap()).unwrap(), "", &mut found);
    found
}

/// Returns the paths whose values differ between two files.
fn differences(one: &str, other: &str) -> Vec<String> {
    let (one, other) = (leaves(one), leaves(other));
    let mut paths: Vec<String> = one.keys().chain(other.keys()).cloned().collect();
    paths.sort();
    paths.dedup();
    paths.retain(|path| one.get(path) != other.get(path));
    paths
}

fn full_task() -> Task {
    task_json(&TaskConfig::parse(&without_secrets(FULL).unwrap()).unwrap())
}

#[test]
fn a_task_round_trip_leaves_the_file_unchanged() {
    let (json, again) = (serde_json::to_value(full_task()).unwrap(), full_task());
    let read: Task = serde_json::from_value(json).unwrap();
    assert_eq!(read, again);
    assert_eq!(patch_task_file(&read, FULL).unwrap(), FULL);
    let with_status = Task { status_list: Some(Vec::new()), ..read };
    assert_eq!(patch_task_file(&with_status, FULL).unwrap(), FULL);
}

/// Changes one setting at a time and checks that the rest of the file is preserved.
#[test]
fn only_changed_settings_are_written() {
    type Change = fn(&mut Task);
    let one = |task: &mut Task| {
        let conf = &mut task.source_config.source_conf[0];
        conf.binlog_pos = Some(5000);
    };
    let cases: [(Change, &[&str]); 12] = [
        (|t| t.task_mode = crate::http::v1::schema::TaskMode::All, &["/task-mode"]),
        (|t| t.meta_schema = Some("m".into()), &["/meta-schema"]),
        (|t| t.timezone = Some("+03:00".into()), &["/timezone"]),
        (|t| t.ignore_checking_items = Some(vec!["all".into()]), &["/ignore-checking-items"]),
        (|t| t.strict_optimistic_shard_mode = None, &["/strict-optimistic-shard-mode"]),
        (|t| t.enhance_online_schema_change = false, &["/online-ddl", "/online-ddl-scheme"]),
        (|t| t.target_config.host = "h".into(), &["/target-database/host"]),
        (|t| t.target_config.password = "new".into(), &["/target-database/password"]),
        (
            |t| t.target_config.session.as_mut().unwrap().foreign_key_checks = None,
            &["/target-database/session/FOREIGN_KEY_CHECKS"],
        ),
        (|t| t.source_config.full_migrate_conf.as_mut().unwrap().consistency = Some("none".into()), &[]),
        (one, &["/mysql-instances/0/meta/binlog-pos"]),
        (
            |t| {
                t.source_config.source_conf.pop();
                t.table_migrate_rule.retain(|rule| rule.source.source_name == "one");
            },
            &["/block-allow-list/schemas/do-dbs", "/mysql-instances/1/"],
        ),
    ];
    for (n, (change, expected)) in cases.into_iter().enumerate() {
        let mut task = full_task();
        change(&mut task);
        // The second source uses the deprecated list key. Its blocks are removed together with it.
        let file = patch_task_file(&task, FULL).unwrap();
        let mut found = differences(FULL, &file);
        found.retain(|path| !path.ends_with("/black-white-list") && !path.ends_with("/block-allow-list"));
        found.retain(|path| !path.ends_with("/extra-args"));
        for path in &found {
            assert!(expected.iter().any(|e| path.starts_with(e)), "{n}: {path}");
        }
        for path in expected {
            assert!(found.iter().any(|f| f.starts_with(path)), "{n}: {path} of {found:?}");
        }
        if !task.target_config.password.contains("new") {
            TaskConfig::parse(&without_secrets(&file).unwrap()).unwrap();
        }
    }
}

#[test]
fn lossy_changes_are_rejected_with_the_affected_settings() {
    let refused = |change: fn(&mut Task)| {
        let mut task = full_task();
        change(&mut task);
        patch_task_file(&task, FULL).unwrap_err().message.clone()
    };
    let message = refused(|t| drop(t.table_migrate_rule.remove(0)));
    for setting in ["source one", "ignore-dbs", "extract-table", "an action other than"] {
        assert!(message.contains(setting), "{message}");
    }
    let message = refused(|t| t.source_config.incr_migrate_conf.as_mut().unwrap().repl_threads = Some(99));
    assert!(message.contains("`worker-count` in `syncers`") && message.contains("0002"), "{message}");
}

/// An omitted `table-pattern` differs from `*`, because the rule then also applies to the schema.
#[test]
fn a_schema_route_stays_a_schema_route() {
    let stored = "name: t\ntask-mode: all\ntarget-database: {host: h, port: 1, user: u}\nmysql-instances:\n\
                  - {source-id: s, block-allow-list: b, route-rules: [r], validator-config-name: v}\n\
                  routes: {r: {schema-pattern: zoo, target-schema: copy}}\nblock-allow-list: {b: {do-dbs: [zoo]}}\n\
                  validators: {v: {mode: full}}\n";
    let mut task = task_json(&TaskConfig::parse(stored).unwrap());
    assert_eq!(task.table_migrate_rule.len(), 1);
    let mut more = task.table_migrate_rule[0].clone();
    (more.source.table, more.target) = ("lions".into(), None);
    more.source.schema = "park".into();
    task.table_migrate_rule.push(more);
    task.source_config.incr_migrate_conf.as_mut().unwrap().repl_threads = Some(3);
    let file = patch_task_file(&task, stored).unwrap();
    let config = TaskConfig::parse(&without_secrets(&file).unwrap()).unwrap();
    assert_eq!(config.warnings, Vec::<String>::new(), "{file}");
    let subtask = &config.subtasks[0];
    assert_eq!((subtask.routes.len(), &subtask.routes[0].table_pattern), (1, &None), "{file}");
    assert_eq!((subtask.block_allow.do_tables.len(), subtask.syncer.worker_count), (2, 3), "{file}");
    assert!(subtask.validator.mode.is_some());
    // A new source inherits the unit settings.
    let conf = crate::http::v1::schema::TaskSourceConf { source_name: "s2".into(), ..Default::default() };
    task.source_config.source_conf.push(conf);
    let config =
        TaskConfig::parse(&without_secrets(&patch_task_file(&task, &file).unwrap()).unwrap()).unwrap();
    assert_eq!(
        (config.subtasks[1].syncer.worker_count, config.subtasks[1].validator.mode),
        (3, subtask.validator.mode)
    );
}

fn task() -> Task {
    let rule = |source: &str, table: &str| {
        json!({
            "source": { "source_name": source, "schema": "shop_*", "table": table },
            "target": { "schema": "shop", "table": "orders" },
            "binlog_filter_rule": ["no-drops"],
        })
    };
    let json = json!({
        "name": "t1",
        "task_mode": "incremental",
        "shard_mode": "optimistic",
        "strict_optimistic_shard_mode": true,
        "enhance_online_schema_change": true,
        "on_duplicate": "error",
        "meta_schema": "notes",
        "target_config": {
            "host": "db", "port": 4000, "user": "root", "password": "hunter2", "session": { "foreign_key_checks": "0" },
        },
        "binlog_filter_rule": { "no-drops": { "ignore_event": ["drop table"], "ignore_sql": ["^DROP"] } },
        "table_migrate_rule": [
            rule("s1", "orders_*"),
            rule("s2", "orders_*"),
            { "source": { "source_name": "s2", "schema": "other", "table": "" } },
        ],
        "source_config": {
            "full_migrate_conf": { "export_threads": 2, "import_threads": 3, "data_dir": "./dumped_data", "on_duplicate_logical": "error" },
            "incr_migrate_conf": { "repl_threads": 5, "repl_batch": 7, "safe_mode": false },
            "source_conf": [
                { "source_name": "s1", "binlog_name": "b.000001", "binlog_pos": 99 },
                { "source_name": "s2", "binlog_gtid": "0-1-2" },
            ],
        },
        "ignore_checking_items": ["version"],
    });
    serde_json::from_value(json).unwrap()
}

#[test]
fn rules_become_routes_lists_and_filters_of_each_source() {
    let file = task_file(&task()).unwrap();
    let config = TaskConfig::parse(&file).unwrap();
    assert_eq!(config.warnings, Vec::<String>::new(), "{file}");
    let [one, two] = &config.subtasks[..] else { panic!("{file}") };
    assert_eq!((one.routes.len(), two.routes.len(), one.filters.len()), (1, 1, 1));
    assert_eq!((one.routes[0].target_schema.as_str(), one.filters[0].events.len()), ("shop", 1));
    assert_eq!(one.block_allow.do_dbs, ["shop_*"]);
    assert_eq!(two.block_allow.do_dbs, ["other", "shop_*"]);
    assert_eq!(two.block_allow.do_tables[1].table, "*");
    assert_eq!((one.syncer.worker_count, one.mydumper.threads, one.loader.pool_size), (5, 2, 3));
    assert_eq!(one.start.as_ref().unwrap().pos, 99);
    assert_eq!(two.start.as_ref().unwrap().gtid.as_deref(), Some("0-1-2"));
    assert_eq!(one.target.password.expose(), "hunter2");
}

#[test]
fn a_task_round_trip_masks_the_password() {
    let mut given = task();
    let config = TaskConfig::parse(&task_file(&given).unwrap()).unwrap();
    assert_eq!(unsupported_settings(&config).unwrap(), Vec::<&str>::new());
    let back = task_json(&config);
    given.target_config.password = "******".into();
    given.table_migrate_rule[2].source.table = "*".into();
    assert_eq!(back, given);
    // Converting it again yields an equivalent file.
    let again = TaskConfig::parse(
        &task_file(&back).unwrap().replace("'******'", "hunter2").replace("\"******\"", "hunter2"),
    );
    assert_eq!(again.unwrap(), config);
}

#[test]
fn unsupported_settings_are_listed() {
    let file = |more: &str, instance: &str| {
        TaskConfig::parse(&format!(
            "name: t\ntask-mode: all\ntarget-database: {{host: h, port: 1, user: u}}\nmysql-instances:\n- {{source-id: s{instance}}}\n{more}"
        ))
        .unwrap()
    };
    let unsupported_settings = |config| unsupported_settings(&config).unwrap();
    assert!(unsupported_settings(file("", "")).is_empty());
    assert!(task_json(&file("", "")).table_migrate_rule.is_empty());
    // Routes do not restrict the tables that are replicated.
    let routed = file("routes: {r: {schema-pattern: a, target-schema: b}}\n", ", route-rules: [r]");
    assert!(unsupported_settings(routed.clone()).is_empty());
    let back = TaskConfig::parse(&task_file(&task_json(&routed)).unwrap().replace("******", "x")).unwrap();
    assert_eq!(back.subtasks[0].block_allow.do_dbs, ["*", "a"]);
    let ignoring = file("block-allow-list: {b: {ignore-dbs: [x]}}\n", ", block-allow-list: b");
    assert_eq!(unsupported_settings(ignoring), ["ignore-dbs, ignore-tables"]);
    let wider =
        "block-allow-list: {b: {do-dbs: [x]}}\nroutes: {r: {schema-pattern: 'x*', target-schema: b}}\n";
    assert_eq!(unsupported_settings(file(wider, ", block-allow-list: b, route-rules: [r]")).len(), 1);
    assert_eq!(unsupported_settings(file("case-sensitive: true\n", "")), ["case-sensitive"]);
    let full = TaskConfig::parse(&without_secrets(FULL).unwrap()).unwrap();
    let names = unsupported_settings(full);
    for name in [
        "validators",
        "diff",
        "max-rows-per-second",
        "shadow-table-rules",
        "expression-filter",
        "chunk-filesize",
        "session",
    ] {
        assert!(names.contains(&name), "{name}: {names:?}");
    }
}

#[test]
fn rules_with_unresolved_references_are_rejected() {
    let refused = |change: fn(&mut Task)| {
        let mut task = task();
        change(&mut task);
        task_file(&task).unwrap_err().code
    };
    assert_eq!(refused(|t| t.table_migrate_rule[0].source.source_name = "s9".into()), 20031);
    assert_eq!(refused(|t| t.binlog_filter_rule = None), 20024);
    assert_eq!(refused(|t| t.table_migrate_rule[0].target.as_mut().unwrap().schema = None), 20045);
}

#[test]
fn a_source_update_keeps_settings_that_json_lacks() {
    let stored = "source-id: s1\nserver-id: 7\nfrom: {host: a, port: 1, user: u, password: '******'}\nchecker: {check-enable: false}\n\
                  filters: [{schema-pattern: 0001, table-pattern: t, events: [delete], action: Ignore}]\n";
    let mut source = source_json(stored).unwrap();
    assert_eq!((source.host.as_str(), source.password.as_deref()), ("a", Some("******")));
    source.host = "b".into();
    source.password = Some("hunter2".into());
    let config = SourceConfig::parse(&source_file(&source, Some(stored)).unwrap()).unwrap();
    assert_eq!((config.from.host.as_str(), config.server_id), ("b", Some(7)));
    assert_eq!(config.filters[0].schema_pattern, "0001");
    assert!(!config.checker.enable && config.from.password.expose() == "hunter2");
    let new = Source { source_name: "s2".into(), host: "h".into(), port: 1, user: "0123".into(), ..source };
    assert_eq!(SourceConfig::parse(&source_file(&new, None).unwrap()).unwrap().from.user, "0123");
}

#[test]
fn a_source_round_trip_leaves_the_file_unchanged() {
    let stored = "# mine\nsource-id: s1\nflavor: MariaDB\nfrom: {host: a, port: 1, user: u, password: '******', \
                  security: {ssl-ca-base64: eA==}}\npurge: {expires: 3}\nrelay-dir: ''\ncase-sensitive: true\n";
    let mut source = source_json(stored).unwrap();
    assert_eq!(source_file(&source, Some(stored)).unwrap(), stored);
    source.purge.as_mut().unwrap().interval = Some(7);
    assert_eq!(differences(stored, &source_file(&source, Some(stored)).unwrap()), ["/purge/interval"]);
}

#[test]
fn the_changed_on_duplicate_field_wins() {
    let mut task = task();
    task.on_duplicate = OnDuplicate::Replace;
    let of = |file: &str| {
        TaskConfig::parse(&without_secrets(file).unwrap()).unwrap().subtasks.remove(0).loader.on_duplicate
    };
    let wanted = dm_proto::config::OnDuplicate::Replace;
    assert_ne!(of(&task_file(&task).unwrap()), wanted, "the load's own setting wins");
    task.source_config.full_migrate_conf.as_mut().unwrap().on_duplicate_logical = None;
    let stored = task_file(&task).unwrap();
    assert_eq!(of(&stored), wanted);
    task.source_config.full_migrate_conf = None;
    assert_eq!(of(&task_file(&task).unwrap()), wanted);
    for change in [
        |t: &mut Task| t.on_duplicate = OnDuplicate::Error,
        |t: &mut Task| {
            t.source_config.full_migrate_conf.as_mut().unwrap().on_duplicate_logical =
                Some(OnDuplicate::Error);
        },
    ] {
        let mut given = task_json(&TaskConfig::parse(&without_secrets(&stored).unwrap()).unwrap());
        assert_eq!(given.on_duplicate, OnDuplicate::Replace);
        change(&mut given);
        assert_ne!(of(&patch_task_file(&given, &stored).unwrap()), wanted);
    }
}

/// A form sends an empty string for a field that the user left blank.
#[test]
fn empty_strings_select_the_defaults() {
    let form = |more: Value| {
        let mut task = json!({
            "name": "t", "task_mode": "all", "enhance_online_schema_change": true, "on_duplicate": "error",
            "target_config": { "host": "h", "port": 1, "user": "u", "password": "" },
            "table_migrate_rule": [{ "source": { "source_name": "s", "schema": "a", "table": "b" } }],
            "source_config": { "source_conf": [{ "source_name": "s" }] },
        });
        for (path, value) in more.as_object().unwrap() {
            let (parent, key) = path.rsplit_once('/').unwrap();
            task.pointer_mut(parent).unwrap()[key] = value.clone();
        }
        let task: Task = serde_json::from_value(task).unwrap();
        TaskConfig::parse(&task_file(&task).unwrap()).unwrap()
    };
    let empty = form(json!({
        "/meta_schema": "", "/timezone": "", "/shard_mode": "none",
        "/target_config/security": { "ssl_ca_content": "" },
        "/table_migrate_rule/0/target": { "schema": "", "table": "" },
        "/source_config/full_migrate_conf": { "data_dir": "", "consistency": "", "sorting_dir": "", "disk_quota": "", "pd_addr": "" },
        "/source_config/source_conf": [{ "source_name": "s", "binlog_name": "", "binlog_gtid": "" }],
    }));
    assert_eq!(empty, form(json!({})));
    let source = json!({
        "source_name": "s", "host": "h", "port": 1, "user": "u", "password": "", "enable_gtid": false, "enable": true,
        "flavor": "", "security": {}, "relay_config": { "relay_binlog_name": "", "relay_dir": "" },
    });
    let config =
        SourceConfig::parse(&source_file(&serde_json::from_value(source).unwrap(), None).unwrap()).unwrap();
    assert_eq!((config.flavor, config.from.tls.is_some()), (None, false));
}

#[test]
fn optional_fields_reach_the_files() {
    let mut given = task();
    let security = json!({"ssl_ca_content": "a", "ssl_cert_content": "b", "ssl_key_content": "c", "cert_allowed_cn": ["n"]});
    given.target_config.security = serde_json::from_value(security).unwrap();
    given.definers = Some([("a@%".into(), "b@%".into())].into());
    given.exclude_objects = Some(vec!["shop.old".into()]);
    given.source_config.source_conf[0].binlog_name = None;
    given.source_config.source_conf[0].binlog_gtid = None;
    given.source_config.source_conf[0].binlog_pos = Some(900);
    let purge = serde_json::from_value(json!({"interval": 1, "expires": 2, "remain_space": 3})).unwrap();
    let source = Source { security: given.target_config.security.clone(), purge, ..Default::default() };
    let task = leaves(&task_file(&given).unwrap());
    let source = leaves(&source_file(&source, None).unwrap());
    for (file, block) in [(&task, "target-database"), (&source, "from")] {
        let keys = ["ssl-ca-base64", "ssl-cert-base64", "ssl-key-base64", "cert-allowed-cn"];
        let values = keys.map(|key| &file[&format!("/{block}/security/{key}")]);
        assert_eq!(json!(values), json!(["YQ==", "Yg==", "Yw==", ["n"]]));
    }
    assert_eq!(
        ["interval", "expires", "remain-space"].map(|key| &source[&format!("/purge/{key}")]),
        [1, 2, 3]
    );
    assert_eq!(task["/definers/a@%"], "b@%");
    assert_eq!(task["/exclude-objects"], json!(["shop.old"]));
    assert_eq!(task["/mysql-instances/0/meta/binlog-pos"], 900);

    let body = json!({"stop_writes": "hook", "allow": ["objects"], "force": true});
    let options = cutover_options(&serde_json::from_value(body).unwrap(), true);
    assert!(
        options.force
            && options.allow == ["objects"]
            && options.stop_writes() == dm_proto::pb::StopWrites::Hook
    );
}

#[test]
fn an_update_from_a_client_of_dm_keeps_the_selection() {
    let stored = "name: t\ntask-mode: all\nobjects: [views]\ntarget-database: {host: h, port: 1, user: u}\n\
        mysql-instances: [{source-id: s, mydumper: {extra-args: '-B shop'}}]\n";
    let mut task = Task { objects: None, ..task_json(&TaskConfig::parse(stored).unwrap()) };
    task.source_config.full_migrate_conf.as_mut().unwrap().consistency = Some("none".into());
    let file = leaves(&patch_task_file(&task, stored).unwrap());
    assert_eq!(file["/mysql-instances/0/mydumper/extra-args"], "-B shop --consistency none");
    assert_eq!(file["/objects"], json!(["views"]));
}
