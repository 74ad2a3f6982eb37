//! Builds the effective configuration: a source or task file with its defaults filled in.

use super::{
    node::{Node, find},
    shown::hidden,
    yaml,
};
use crate::error::Error;

const SOURCE: &str = "
enable: true
enable-gtid: false
enable-relay: false
case-sensitive: false
filters: []
purge: {interval: 3600, expires: 0, remain-space: 15}
checker: {check-enable: true}
";
const TASK: &str = "
ignore-checking-items: []
meta-schema: dm_meta
case-sensitive: false
collation_compatible: loose
online-ddl: true
shadow-table-rules: ['^_(.+)_(?:new|gho)$']
trash-table-rules: ['^_(.+)_(?:ghc|del|old)$']
";
/// For each unit: its section, the key of its inline block in an instance, and its defaults.
const UNITS: [(&str, &str, &str); 3] = [
    ("mydumpers", "mydumper", "{threads: 4, chunk-filesize: '64', statement-size: 1000000, extra-args: ''}"),
    (
        "loaders",
        "loader",
        "{pool-size: 16, dir: ./dumped_data, import-mode: logical, on-duplicate-logical: error, max-rows-per-second: 0, \
         max-bytes-per-second: '0', max-target-latency: 0s, max-history-length: 0}",
    ),
    ("syncers", "syncer", "{worker-count: 16, batch: 100, safe-mode: false, strict: false}"),
];
const VALIDATOR: &str = "{mode: none, worker-count: 4, validate-interval: 10s, row-error-delay: 60s, batch-query-size: 100, \
                         max-pending-row-size: 64MiB, max-pending-row-count: 1000000}";

/// Returns a source or task file with defaults filled in and secrets redacted. The result is valid input once
/// the password is restored.
pub fn effective(file: &str) -> Result<String, Error> {
    let mut node = hidden(file)?;
    let Some(entries) = node.entries() else { return node.text() };
    if find(entries, "mysql-instances").is_none() {
        fill(entries, &default(SOURCE)?);
        return node.text();
    }
    fill(entries, &default(TASK)?);
    for (section, _, block) in UNITS.into_iter().chain([("validators", "", VALIDATOR)]) {
        let block = default(block)?;
        let blocks =
            entries.iter_mut().filter(|(key, _)| key == section).filter_map(|(_, node)| node.entries());
        for (_, named_block) in blocks.flatten() {
            fill_node(named_block, &block);
        }
    }
    let instances = entries.iter_mut().find(|(key, _)| key == "mysql-instances");
    if let Some((_, Node::List(instances))) = instances {
        for instance in instances.iter_mut().filter_map(Node::entries) {
            for (_, unit, block) in UNITS {
                if is_missing(find(instance, &format!("{unit}-config-name"))) {
                    fill(instance, &[(unit.to_owned(), Node::Map(default(block)?))]);
                }
            }
        }
    }
    node.text()
}

fn default(text: &str) -> Result<Vec<(String, Node)>, Error> {
    let mut node: Node = yaml::decode(text, "the defaults")?;
    Ok(node.entries().map(std::mem::take).unwrap_or_default())
}

/// Returns whether a value is absent, null or an empty string.
fn is_missing(node: Option<&Node>) -> bool {
    match node {
        None | Some(Node::Null) => true,
        Some(Node::Text(text)) => text.is_empty(),
        Some(_) => false,
    }
}

/// Recursively adds the `defaults` that are missing from `entries`.
fn fill(entries: &mut Vec<(String, Node)>, defaults: &[(String, Node)]) {
    for (key, default) in defaults {
        match entries.iter_mut().find(|(k, _)| k == key) {
            None => entries.push((key.clone(), default.clone())),
            Some((_, given)) if is_missing(Some(given)) => given.clone_from(default),
            Some((_, given)) => {
                if let Node::Map(default) = default {
                    fill_node(given, default);
                }
            }
        }
    }
}

/// Adds the missing `defaults` to a map node. An empty node becomes a map first.
fn fill_node(node: &mut Node, defaults: &[(String, Node)]) {
    if is_missing(Some(node)) {
        *node = Node::Map(Vec::new());
    }
    if let Some(entries) = node.entries() {
        fill(entries, defaults);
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
         mysql-instances:\n- {source-id: s, mydumper: , loader-config-name: '', syncer-config-name: x}\nsyncers: {x: {batch: 7}}\n",
    ];

    /// Returns the effective configuration with the password restored, as a script would do with `sed`.
    fn again(file: &str) -> String {
        let text = effective(file).unwrap();
        assert!(text.contains("password: '******'") && !text.contains("s3cret"), "{text}");
        text.replace("password: '******'", "password: 's3cret'")
    }

    #[test]
    fn effective_config_is_equivalent_to_the_file() {
        for file in SOURCES {
            let text = again(file);
            assert_eq!(SourceConfig::parse(&text).unwrap(), SourceConfig::parse(file).unwrap(), "{text}");
            assert!(text.contains("remain-space: 15") && text.contains("check-enable: true"), "{text}");
        }
        for file in TASKS {
            let text = again(file);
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
        assert!(!effective(&file("ssl-key: /k.pem,")).unwrap().contains("base64"));
        assert!(effective(&file("")).unwrap().contains("ssl-key-base64: '******'"));
    }
}
