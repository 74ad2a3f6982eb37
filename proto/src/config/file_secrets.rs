//! Redacts, encrypts, decrypts and restores the secrets in task and source files.
use std::cell::Cell;

use serde::Serialize;

use super::{KeyRing, node::YamlNode, secret::REDACTED};
use crate::error::Error;

/// Returns the YAML `file` with every secret replaced by `******`. Key order is preserved, but comments are
/// not.
pub fn redact_secrets(file: &str) -> Result<String, Error> {
    rewrite_secrets(file, |_| REDACTED.to_owned())
}

/// Parses `file` and redacts its secrets. Embedded certificates and keys are omitted if the file also has
/// their paths.
pub(super) fn parse_redacted(file: &str) -> Result<YamlNode, Error> {
    let mut node = parse_normalized(file)?;
    node.remove_embedded_tls();
    node.map_secrets(&|_| REDACTED.to_owned());
    Ok(node)
}

/// Returns the YAML `file` with its missing certificate and key contents copied from the `stored`
/// configuration, wherever both name the same file path. Use it if the paths cannot be read on this machine.
pub fn with_stored_tls(file: &str, stored: &str) -> Result<String, Error> {
    let mut node = parse_normalized(file)?;
    node.restore_embedded_tls(&parse_normalized(stored)?);
    node.to_yaml()
}

/// Returns the YAML `file` with every non-empty secret encrypted.
pub fn encrypt_secrets(file: &str, keys: &KeyRing) -> Result<String, Error> {
    rewrite_secrets(file, |secret| match secret {
        "" => String::new(),
        secret => keys.newest().encrypt(secret),
    })
}

/// Returns the YAML `file` with every secret decrypted that `keys` can decrypt. If there is none, the text is
/// unchanged.
pub fn decrypt_secrets(file: &str, keys: &KeyRing) -> Result<String, Error> {
    let found = Cell::new(false);
    let opened = rewrite_secrets(file, |password| match keys.decrypt(password) {
        Some(plain) => {
            found.set(true);
            plain
        }
        None => password.to_owned(),
    })?;
    Ok(if found.get() { opened } else { file.to_owned() })
}

/// Returns `file` with each `******` replaced by the secret from `stored`, so that a redacted file can be
/// submitted again. Secrets are not restored if the host, port or user has changed.
pub fn restore_secrets(file: &str, stored: &str) -> Result<String, Error> {
    let mut node = parse_normalized(file)?;
    node.restore_secrets(&parse_normalized(stored)?);
    node.to_yaml()
}

/// Returns whether two YAML files have the same keys, in the same order, with the same values.
pub fn is_same_config(one: &str, other: &str) -> Result<bool, Error> {
    Ok(parse_normalized(one)? == parse_normalized(other)?)
}

/// Returns `file` without passwords and `security` blocks. Unlike a redacted file, the result passes
/// validation.
pub fn without_secrets(file: &str) -> Result<String, Error> {
    let mut node = YamlNode::parse(file)?;
    node.remove_secrets();
    node.to_yaml()
}

/// Parses the YAML `file` into an untyped tree, for callers that edit individual keys.
pub fn parse_yaml_tree(file: &str) -> Result<impl Serialize + use<>, Error> {
    YamlNode::parse(file)
}

/// Returns the YAML `file` with `change` applied to every secret.
fn rewrite_secrets(file: &str, change: impl Fn(&str) -> String) -> Result<String, Error> {
    let mut node = parse_normalized(file)?;
    node.map_secrets(&change);
    node.to_yaml()
}

/// Parses `file` and converts its embedded certificates and keys to the `ssl-*-base64` form.
pub(super) fn parse_normalized(file: &str) -> Result<YamlNode, Error> {
    let mut node = YamlNode::parse(file)?;
    node.embed_tls(None)?;
    Ok(node)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::config::TaskConfig;

    #[test]
    fn redaction_keeps_other_keys_in_order() {
        let file = "name: t\ntask-mode: all\nis-sharding: false\n# a comment\ntarget-database:\n  host: h\n  port: 3306\n  user: root\n  \
                    password: \"s3cret\"\n  session: {time_zone: '+02:00', sql_mode: ''}\nmysql-instances:\n  - source-id: s\n    meta:\n      \
                    binlog-name: b.000001\n      binlog-pos: 4\n";
        let text = redact_secrets(file).unwrap();
        assert!(!text.contains("s3cret") && text.contains("******"), "{text}");
        let keys =
            ["name", "task-mode", "target-database", "host", "session", "mysql-instances", "binlog-pos"];
        let places: Vec<_> = keys.iter().map(|key| text.find(&format!("{key}:")).unwrap()).collect();
        assert!(places.is_sorted(), "{text}");
        let again = |text: &str| format!("{:?}", TaskConfig::parse(text).unwrap());
        assert_eq!(again(&text.replace("******", "s3cret")), again(file), "the files are equivalent");
    }

    #[test]
    fn names_that_look_like_numbers_or_booleans_are_preserved() {
        let names = "0001 2024_01 1.10 1e5 0x10 0o7 +5 -0 off ON y True 1_000.5 18446744073709551616 \
            -9223372036854775809 0x10000000000000000 '0001' !!str\t7 8";
        for name in names.split(' ') {
            let file = format!(
                "name: &n {name}\ntask-mode: all\nonline-ddl: Yes\ntarget-database: {{host: h, port: 0x10, user: *n, session: {{v: {name}}}}}\n\
                 mysql-instances:\n- source-id: {name} # a comment\n  block-allow-list: {name}\nblock-allow-list:\n  {name}:\n    do-dbs: [{name}, b]\n"
            );
            let parsed = |text: &str| format!("{:?}", TaskConfig::parse(text).unwrap());
            let once = redact_secrets(&file).unwrap();
            assert_eq!(parsed(&once), parsed(&file), "{name}: {once}");
            assert_eq!(redact_secrets(&once).unwrap(), once);
        }
    }

    #[test]
    fn numbers_and_booleans_in_quotes_mean_the_same() {
        let parsed = |online: &str, port: &str| {
            let file = format!(
                "name: t\ntask-mode: all\nonline-ddl: {online}\ntarget-database: {{host: h, port: {port}, user: u}}\n\
                 mysql-instances: [{{source-id: s}}]\n"
            );
            format!("{:?}", TaskConfig::parse(&file).unwrap())
        };
        assert_eq!(parsed("'false'", "\"4000\""), parsed("false", "4000"));
    }

    #[test]
    fn encrypted_passwords_round_trip() {
        let key = KeyRing::parse(&"7".repeat(64)).unwrap();
        for password in ["s3cret", "0123", "true", "it's", "a: b"] {
            let file = format!("name: t\ntarget-database: {{user: u, password: {password:?}}}\n");
            let secret = encrypt_secrets(&file, &key).unwrap();
            assert!(!secret.contains(password), "{secret}");
            let back = decrypt_secrets(&secret, &key).unwrap();
            assert_eq!(
                rewrite_secrets(&back, str::to_owned).unwrap(),
                rewrite_secrets(&file, str::to_owned).unwrap()
            );
            assert_eq!(decrypt_secrets(&file, &key).unwrap(), file, "nothing to decrypt");
        }
        let file = "from: {password: 0123}\n";
        let back = decrypt_secrets(&encrypt_secrets(file, &key).unwrap(), &key).unwrap();
        assert!(back.contains("0123"), "{back}");
    }

    #[test]
    fn redacted_secrets_are_restored_and_new_ones_are_kept() {
        let stored = "source-id: s\nfrom: {host: a, password: \"0123\", security: {ssl-key-bytes: [1, 2]}}\n";
        let back =
            restore_secrets(&redact_secrets(stored).unwrap().replace("source-id: s", "source-id: t"), stored)
                .unwrap();
        assert_eq!(
            back,
            rewrite_secrets(&stored.replace("source-id: s", "source-id: t"), str::to_owned).unwrap()
        );
        let moved =
            restore_secrets(&redact_secrets(stored).unwrap().replace("host: a", "host: b"), stored).unwrap();
        assert!(
            !moved.contains("0123") && moved.contains("******"),
            "another server would learn it: {moved}"
        );
        let without = without_secrets(stored).unwrap();
        assert!(
            without.contains("host: a") && !without.contains("ssl") && !without.contains("0123"),
            "{without}"
        );
        let given = restore_secrets("from: {password: new}\n", stored).unwrap();
        assert!(given.contains("new") && !given.contains("0123"), "{given}");
    }

    #[test]
    fn secret_of_any_yaml_type_is_redacted() {
        for value in ["0123", "{a: s3cret}", "[s3cret]", "|\n  s3cret\n  s3cret", "true"] {
            let text = redact_secrets(&format!("from:\n  Password: {value}\n")).unwrap_or_default();
            assert!(!text.contains("s3cret") && !text.contains("0123"), "{value}: {text}");
        }
    }
}
