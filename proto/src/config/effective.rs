//! Builds the effective configuration: a source or task file with its defaults filled in.

use super::{
    file_secrets::parse_redacted,
    node::{YamlNode, find_value},
    yaml,
};
use crate::error::Error;

const SOURCE_DEFAULTS: &str = "
enable: true
enable-gtid: false
enable-relay: false
case-sensitive: false
filters: []
purge: {interval: 3600, expires: 0, remain-space: 15}
checker: {check-enable: true}
";
const TASK_DEFAULTS: &str = "
ignore-checking-items: []
meta-schema: dm_meta
case-sensitive: false
collation_compatible: loose
online-ddl: true
shadow-table-rules: ['^_(.+)_(?:new|gho)$']
trash-table-rules: ['^_(.+)_(?:ghc|del|old)$']
";
/// For each unit: its section, the key of its inline block in an instance, and its defaults.
const UNIT_DEFAULTS: [(&str, &str, &str); 3] = [
    ("mydumpers", "mydumper", "{threads: 4, chunk-filesize: '64', statement-size: 1000000, extra-args: ''}"),
    (
        "loaders",
        "loader",
        "{pool-size: 16, dir: ./dumped_data, import-mode: logical, on-duplicate-logical: error, max-rows-per-second: 0, \
         max-bytes-per-second: '0', max-target-latency: 0s, max-history-length: 0, max-source-threads-running: 0}",
    ),
    ("syncers", "syncer", "{worker-count: 16, batch: 100, safe-mode: false, strict: false}"),
];
const VALIDATOR_DEFAULTS: &str = "{mode: none, worker-count: 4, validate-interval: 10s, row-error-delay: 60s, batch-query-size: 100, \
                         max-pending-row-size: 64MiB, max-pending-row-count: 1000000}";
const DIFF_DEFAULTS: &str =
    "{after-load: false, auto-repair: false, interval: 0s, connections: 4, method: auto}";

/// Returns a source or task file with defaults filled in and secrets redacted. The result is valid input once
/// the password is restored.
pub fn effective_config(file: &str) -> Result<String, Error> {
    let mut node = parse_redacted(file)?;
    if let Some(entries) = node.entries() {
        let is_task = find_value(entries, "mysql-instances").is_some();
        if is_task {
            fill_task_defaults(entries)?;
        } else {
            fill_defaults(entries, &parse_defaults(SOURCE_DEFAULTS)?);
        }
    }
    node.to_yaml()
}

fn fill_task_defaults(entries: &mut Vec<(String, YamlNode)>) -> Result<(), Error> {
    fill_defaults(entries, &parse_defaults(TASK_DEFAULTS)?);

    for (section, _, block) in UNIT_DEFAULTS.into_iter().chain([("validators", "", VALIDATOR_DEFAULTS)]) {
        let block = parse_defaults(block)?;
        let blocks =
            entries.iter_mut().filter(|(key, _)| key == section).filter_map(|(_, node)| node.entries());
        for (_, named_block) in blocks.flatten() {
            fill_node(named_block, &block);
        }
    }

    // An absent block stays absent, because DM and earlier releases reject the key.
    if let Some((_, block)) = entries.iter_mut().find(|(key, _)| key == "diff") {
        fill_node(block, &parse_defaults(DIFF_DEFAULTS)?);
    }

    // An instance that refers to no named block gets an inline block.
    let instances = entries.iter_mut().find(|(key, _)| key == "mysql-instances");
    if let Some((_, YamlNode::List(instances))) = instances {
        for instance in instances.iter_mut().filter_map(YamlNode::entries) {
            for (_, unit, block) in UNIT_DEFAULTS {
                if is_missing(find_value(instance, &format!("{unit}-config-name"))) {
                    fill_defaults(instance, &[(unit.to_owned(), YamlNode::Map(parse_defaults(block)?))]);
                }
            }
        }
    }
    Ok(())
}

fn parse_defaults(text: &str) -> Result<Vec<(String, YamlNode)>, Error> {
    let mut node: YamlNode = yaml::decode(text, "the defaults")?;
    Ok(node.entries().map(std::mem::take).unwrap_or_default())
}

/// Returns whether a value is absent, null or an empty string.
fn is_missing(node: Option<&YamlNode>) -> bool {
    match node {
        None | Some(YamlNode::Null) => true,
        Some(YamlNode::Text(text)) => text.is_empty(),
        Some(_) => false,
    }
}

/// Recursively adds the `defaults` that are missing from `entries`.
fn fill_defaults(entries: &mut Vec<(String, YamlNode)>, defaults: &[(String, YamlNode)]) {
    for (key, default) in defaults {
        match entries.iter_mut().find(|(k, _)| k == key) {
            None => entries.push((key.clone(), default.clone())),
            Some((_, given)) if is_missing(Some(given)) => given.clone_from(default),
            Some((_, given)) => {
                if let YamlNode::Map(default) = default {
                    fill_node(given, default);
                }
            }
        }
    }
}

/// Adds the missing `defaults` to a map node. An empty node becomes a map first.
fn fill_node(node: &mut YamlNode, defaults: &[(String, YamlNode)]) {
    if is_missing(Some(node)) {
        *node = YamlNode::Map(Vec::new());
    }
    if let Some(entries) = node.entries() {
        fill_defaults(entries, defaults);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::config::{SourceConfig, TaskConfig};

    const SOURCES: [&str; 2] = [
        "source-id: s\nfrom: {host: h, port: 1, user: u, password: \"s3cret\"}\n",
        "source-id: s\nenable: false\nenable-gtid: true\npurge: {expires: 5}\nchecker:\nfilters:\nfrom: {host: h, port: 1, user: u, \
         password: s3cret}\n",
    ];
    const TASKS: [&str; 3] = [
        "name: t\ntask-mode: all\ntarget-database: {host: h, port: 1, user: u, password: s3cret}\nmysql-instances:\n- source-id: s\n",
        "name: t\ntask-mode: dump\nis-sharding: true\nonline-ddl: false\ntarget-database: {host: h, port: 1, user: u, password: s3cret}\n\
         mysql-instances:\n- {source-id: s, syncer-thread: 3, loader: {dir: /d}, mydumper-config-name: m, validator-config-name: v}\n\
         mydumpers:\n  m:\nvalidators:\n  v: {mode: fast}\n",
        "name: t\ntask-mode: incremental\ntarget-database: {host: h, port: 1, user: u, password: s3cret}\n\
         mysql-instances:\n- {source-id: s, mydumper: , loader-config-name: '', syncer-config-name: x}\nsyncers: {x: {batch: 7}}\ndiff: {}\n",
    ];

    /// Returns the effective configuration with the password restored, as a script would do with `sed`.
    fn round_trip(file: &str) -> String {
        let text = effective_config(file).unwrap();
        assert!(text.contains("password: '******'") && !text.contains("s3cret"), "{text}");
        text.replace("password: '******'", "password: 's3cret'")
    }

    #[test]
    fn effective_config_is_equivalent_to_the_file() {
        for file in SOURCES {
            let text = round_trip(file);
            assert_eq!(SourceConfig::parse(&text).unwrap(), SourceConfig::parse(file).unwrap(), "{text}");
            assert!(text.contains("remain-space: 15") && text.contains("check-enable: true"), "{text}");
        }
        for file in TASKS {
            let text = round_trip(file);
            let parsed = |file: &str| format!("{:?}", TaskConfig::parse(file).unwrap());
            assert_eq!(parsed(&text), parsed(file), "{text}");
            assert!(text.contains("meta-schema: dm_meta") && text.contains("worker-count: 16"), "{text}");
        }
    }

    #[test]
    fn private_key_is_omitted_if_its_path_is_known() {
        let file = |path: &str| {
            format!(
                "source-id: s\nfrom: {{host: h, port: 1, user: u, password: s3cret, security: {{{path} ssl-key-base64: a2V5}}}}\n"
            )
        };
        assert!(!effective_config(&file("ssl-key: /k.pem,")).unwrap().contains("base64"));
        assert!(effective_config(&file("")).unwrap().contains("ssl-key-base64: '******'"));
    }
}
