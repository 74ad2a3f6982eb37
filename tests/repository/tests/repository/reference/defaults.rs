//! Tests the documented defaults: setting a key to its default must be equivalent to omitting it.

use dm_proto::config::{MasterFile, SourceConfig, TaskConfig, WorkerFile};
use serde_json::{Value, json};

use super::configuration::config_files;

/// Returns a minimal configuration for the file `title` that contains every block in which a key may have a
/// default.
fn minimal_config(title: &str) -> Value {
    let database = json!({ "host": "h", "port": 1, "user": "u" });
    match title {
        "The task file" => json!({
            "name": "t",
            "task-mode": "incremental",
            "target-database": database,
            "mysql-instances": [{
                "source-id": "s",
                "meta": { "binlog-name": "binlog.000001" },
                "mydumper-config-name": "x",
                "loader-config-name": "x",
                "syncer-config-name": "x",
                "validator-config-name": "x",
            }],
            "mydumpers": { "x": {} },
            "loaders": { "x": {} },
            "syncers": { "x": {} },
            "validators": { "x": {} },
            "diff": {},
            "transform": {},
        }),
        "The source file" => json!({ "source-id": "s", "from": database, "purge": {}, "checker": {} }),
        "dm-master.toml" => json!({ "master-addr": "m:1" }),
        _ => json!({
            "worker-addr": "w:1",
            "join": "m:1",
            "credentials": { "x": { "host": "h", "port": 1, "user": "u", "password-file": "/p" } },
        }),
    }
}

/// Parses `file` as the kind of file that `title` names, and returns the `Debug` form of the result without
/// warnings.
fn effective_config(title: &str, file: &Value) -> String {
    let yaml = file.to_string();
    match title {
        "The task file" => {
            let task = TaskConfig::parse(&yaml).unwrap();
            format!("{:?}", (task.mode, task.ignore_checks, task.subtasks))
        }
        "The source file" => {
            format!("{:?}", SourceConfig { warnings: Vec::new(), ..SourceConfig::parse(&yaml).unwrap() })
        }
        "dm-master.toml" => {
            format!("{:?}", serde_json::from_value::<MasterFile>(file.clone()).unwrap().validate().unwrap())
        }
        _ => format!("{:?}", serde_json::from_value::<WorkerFile>(file.clone()).unwrap().validate().unwrap()),
    }
}

/// Returns the value of a default that is a single literal in backticks, or `None` if it is prose.
fn literal_default(default: &str) -> Option<&str> {
    default.strip_prefix('`')?.strip_suffix('`').filter(|value| !value.contains('`'))
}

#[test]
fn documented_defaults_match_the_code() {
    let mut checked = 0;
    for file in config_files() {
        let without = minimal_config(file.title);
        let expected = effective_config(file.title, &without);
        for section in &file.sections {
            let pointer: String = section.path.iter().map(|key| format!("/{key}")).collect();
            let pointer = pointer.replace("/-", "/0").replace("/NAME", "/x");
            for key in &section.keys {
                let Some(default) = literal_default(&key.about.default) else { continue };
                let value = match key.type_name.as_str() {
                    "string" | "list of strings" => Value::from(default),
                    _ => serde_json::from_str(default).unwrap(),
                };
                let value = if key.type_name.starts_with("list") { json!([value]) } else { value };
                let mut with = without.clone();
                let block = with.pointer_mut(&pointer);
                let block = block.unwrap_or_else(|| panic!("{}: no {pointer} for {}", file.title, key.name));
                block[&key.name] = value;
                assert_eq!(
                    effective_config(file.title, &with),
                    expected,
                    "{}: {pointer}/{}",
                    file.title,
                    key.name
                );
                checked += 1;
            }
        }
    }
    assert!(checked > 40, "only {checked} defaults were found");
}
