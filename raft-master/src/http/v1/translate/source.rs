//! Converts sources between JSON and configuration files.
use dm_proto::error::{Code, Error};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{remove_unused_login_key, security_section, set_if_some, to_yaml};
use crate::http::v1::schema::{Flavor, MASKED_SECRET, Purge, RelayConfig, Source};

/// The settings of a source file that the JSON form includes.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct SourceFile {
    source_id: String,
    enable: Option<bool>,
    enable_gtid: Option<bool>,
    flavor: Option<String>,
    from: FromSection,
    purge: PurgeSection,
    enable_relay: Option<bool>,
    relay_binlog_name: Option<String>,
    relay_binlog_gtid: Option<String>,
    relay_dir: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FromSection {
    host: String,
    port: u16,
    user: String,
    credential: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct PurgeSection {
    interval: Option<i64>,
    expires: Option<i64>,
    remain_space: Option<i64>,
}

fn parse_error<E>(_: E) -> Error {
    // The cause is omitted because it could quote a secret.
    Code::ConfigYaml
        .error("cannot parse the stored source configuration")
        .with_workaround(Code::Internal.entry().workaround)
}

/// Converts a source file to JSON without its secrets.
pub(crate) fn source_json(file: &str) -> Result<Source, Error> {
    let file: SourceFile =
        serde_saphyr::from_str_with_options(file, dm_proto::config::yaml_options()).map_err(parse_error)?;

    let filled = |text: Option<String>| text.filter(|t| !t.is_empty());
    let relay = RelayConfig {
        enable_relay: Some(file.enable_relay.unwrap_or(false)),
        relay_binlog_name: filled(file.relay_binlog_name),
        relay_binlog_gtid: filled(file.relay_binlog_gtid),
        relay_dir: filled(file.relay_dir),
    };
    // Show the defaults for omitted settings.
    let purge = Purge {
        interval: file.purge.interval.or(Some(3600)),
        expires: file.purge.expires.or(Some(0)),
        remain_space: file.purge.remain_space.or(Some(15)),
    };

    Ok(Source {
        source_name: file.source_id,
        host: file.from.host,
        port: file.from.port,
        user: file.from.user,
        password: Some(MASKED_SECRET.to_owned()),
        credential: filled(file.from.credential),
        enable_gtid: file.enable_gtid.unwrap_or(false),
        enable: file.enable.unwrap_or(true),
        flavor: match file.flavor.map(|f| f.to_lowercase()).as_deref() {
            Some("mysql") => Some(Flavor::Mysql),
            Some("mariadb") => Some(Flavor::Mariadb),
            _ => None,
        },
        purge: Some(purge),
        relay_config: Some(relay),
        ..Source::default()
    })
}

/// Converts a JSON source to a configuration file. If there is a `stored` file, only the changed settings are
/// replaced in it.
pub(crate) fn source_file(source: &Source, stored: Option<&str>) -> Result<String, Error> {
    let desired = source_tree(source);
    let Some(stored) = stored else { return file_to_yaml(desired) };

    let current = source_tree(&source_json(stored)?);
    let mut file =
        match serde_json::to_value(dm_proto::config::parse_yaml_tree(stored)?).map_err(parse_error)? {
            Value::Object(file) => file,
            _ => Map::new(),
        };
    if !apply_changes(&mut file, &current, &desired) {
        return Ok(stored.to_owned());
    }
    file_to_yaml(file)
}

fn file_to_yaml(mut file: Map<String, Value>) -> Result<String, Error> {
    if let Some(Value::Object(from)) = file.get_mut("from") {
        remove_unused_login_key(from);
    }
    to_yaml(&file)
}

/// Writes the values that differ between `current` and `desired` to `file`. Returns true if `file` changed.
fn apply_changes(
    file: &mut Map<String, Value>,
    current: &Map<String, Value>,
    desired: &Map<String, Value>,
) -> bool {
    let mut changed = false;
    for (key, value) in desired.iter().filter(|(key, value)| current.get(*key) != Some(value)) {
        changed |= match (file.get_mut(key), value) {
            (Some(Value::Object(file)), Value::Object(value)) => {
                let none = Map::new();
                apply_changes(file, current.get(key).and_then(Value::as_object).unwrap_or(&none), value)
            }
            _ => file.insert(key.clone(), value.clone()).as_ref() != Some(value),
        };
    }
    changed
}

/// Converts a JSON source to the keys and values of a source file.
fn source_tree(source: &Source) -> Map<String, Value> {
    let mut file = Map::new();
    file.insert("source-id".into(), source.source_name.clone().into());
    file.insert("enable".into(), source.enable.into());
    file.insert("enable-gtid".into(), source.enable_gtid.into());
    let flavor = |f| match f {
        Flavor::Mysql => Some("mysql"),
        Flavor::Mariadb => Some("mariadb"),
        Flavor::Unknown => None,
    };
    set_if_some(&mut file, "flavor", source.flavor.and_then(flavor));

    let mut from = Map::new();
    from.insert("host".into(), source.host.clone().into());
    from.insert("port".into(), source.port.into());
    from.insert("user".into(), source.user.clone().into());
    set_if_some(&mut from, "password", source.password.clone());
    set_if_some(&mut from, "security", source.security.as_ref().and_then(security_section));
    set_if_some(&mut from, "credential", source.credential.clone());
    file.insert("from".into(), from.into());

    if let Some(given) = &source.purge {
        let mut purge = Map::new();
        set_if_some(&mut purge, "interval", given.interval);
        set_if_some(&mut purge, "expires", given.expires);
        set_if_some(&mut purge, "remain-space", given.remain_space);
        file.insert("purge".into(), purge.into());
    }
    if let Some(relay) = &source.relay_config {
        set_if_some(&mut file, "enable-relay", relay.enable_relay);
        set_if_some(&mut file, "relay-binlog-name", relay.relay_binlog_name.clone());
        set_if_some(&mut file, "relay-binlog-gtid", relay.relay_binlog_gtid.clone());
        set_if_some(&mut file, "relay-dir", relay.relay_dir.clone());
    }
    file
}
