//! Reads and replaces the password and the TLS files in a source or task file.
use std::path::Path;

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{
    Endpoint, Secret,
    endpoint::DatabaseYaml,
    file_secrets::parse_normalized,
    node::YamlNode,
    tls_files::{DATABASE_BLOCKS, pem_kind, pem_sections, read_pem_file},
    yaml,
};
use crate::{
    error::{Code, Error},
    pb::TlsFile,
};

type Entries = Vec<(String, YamlNode)>;

/// New settings for the login to a database. A setting that is `None` keeps its value.
///
/// The type cannot express another address, user, `ssl-mode` or `cert-allowed-cn`, nor the removal of a file. So a
/// change neither sends a password to another server nor turns a verification off.
#[derive(Clone, Default)]
pub struct LoginChange {
    pub password: Option<Secret>,
    pub ca: Option<TlsFile>,
    pub cert: Option<TlsFile>,
    pub key: Option<TlsFile>,
}

impl LoginChange {
    /// Returns the change that gives another file the password and the TLS files of `endpoint`.
    pub fn copy_of(endpoint: &Endpoint) -> Self {
        let pems = endpoint.tls_files().unwrap_or_default();
        let [ca, cert, key] = pems.map(|pem| Some(TlsFile { path: String::new(), pem: pem?.to_vec() }));
        Self { password: Some(endpoint.password.clone()), ca, cert, key }
    }

    /// Returns the keys of the settings that are replaced.
    pub fn keys(&self) -> Vec<&'static str> {
        let mut keys = Vec::from_iter(self.password.as_ref().map(|_| "password"));
        keys.extend(self.tls_files().map(|(key, _)| key));
        keys
    }

    fn tls_files(&self) -> impl Iterator<Item = (&'static str, &TlsFile)> {
        let files = [("ssl-ca", &self.ca), ("ssl-cert", &self.cert), ("ssl-key", &self.key)];
        files.into_iter().filter_map(|(key, file)| Some((key, file.as_ref()?)))
    }

    /// Returns the source or task `file` with these settings. Comments are lost, and aliases are expanded, so a value
    /// that has shared an anchor with the password stays as it is.
    pub fn apply(&self, file: &str) -> Result<String, Error> {
        let mut root = parse_normalized(file)?;
        let block = database_block(&mut root)?;
        if let Some(password) = &self.password {
            *entry(block, "password") = YamlNode::Secret(password.expose().to_owned());
        }

        for (key, file) in self.tls_files() {
            let contents = STANDARD.encode(checked_sections(key, file)?);
            let security = entry(block, "security");
            if *security == YamlNode::Null {
                *security = YamlNode::Map(Vec::new());
            }
            let security =
                security.entries().ok_or_else(|| Code::ConfigYaml.error("`security` is not a map"))?;

            // The previous path would name a file with other contents.
            if file.path.is_empty() {
                security.retain(|(other, _)| other != key);
            } else {
                *entry(security, key) = YamlNode::Text(file.path.clone());
            }
            *entry(security, &format!("{key}-base64")) = YamlNode::Text(contents);
        }
        root.to_yaml()
    }
}

impl Endpoint {
    /// Reads `from` of a source file or `target-database` of a task file, and ignores the rest of the file.
    pub fn from_file(file: &str) -> Result<Self, Error> {
        Self::from_file_with_warnings(file, &mut Vec::new())
    }

    /// Works like [`Self::from_file`], and adds the warnings about the block.
    pub fn from_file_with_warnings(file: &str, warnings: &mut Vec<String>) -> Result<Self, Error> {
        let mut root = YamlNode::parse(file)?;
        let block = YamlNode::Map(std::mem::take(database_block(&mut root)?));
        let settings: DatabaseYaml = yaml::decode(&block.to_yaml()?, "the connection settings")?;
        Ok(settings.validate("the connection settings", warnings)?.0)
    }

    /// Returns whether both endpoints name the same user at the same address.
    pub fn is_same_account(&self, other: &Self) -> bool {
        self.host.eq_ignore_ascii_case(&other.host) && self.port == other.port && self.user == other.user
    }

    /// Returns whether both endpoints have the same account, and take its password from their files.
    pub fn shares_stored_login(&self, other: &Self) -> bool {
        self.is_same_account(other) && self.credential.is_none() && other.credential.is_none()
    }

    /// Returns the contents of `ssl-ca`, `ssl-cert` and `ssl-key`, or `None` without TLS.
    pub fn tls_files(&self) -> Option<[Option<&[u8]>; 3]> {
        Some(self.tls.as_ref()?.pem().map(|(_, pem)| pem))
    }
}

/// Returns a source file that connects like the source or task `file`, and that needs no binlog. With it, a worker can
/// try the login to either kind of server.
pub fn login_probe_file(file: &str, source_id: &str) -> Result<String, Error> {
    let mut root = YamlNode::parse(file)?;
    let mut block = std::mem::take(database_block(&mut root)?);
    block.retain(|(key, _)| key != "session");

    let source = vec![
        ("source-id".to_owned(), YamlNode::Text(source_id.to_owned())),
        ("require-binlog".to_owned(), YamlNode::Bool(false)),
        ("from".to_owned(), YamlNode::Map(block)),
    ];
    YamlNode::Map(source).to_yaml()
}

/// Returns whether two source or task files are equal apart from their passwords and `security` blocks.
pub fn is_same_apart_from_login(one: &str, other: &str) -> Result<bool, Error> {
    let without_login = |file: &str| {
        let mut root = YamlNode::parse(file)?;
        database_block(&mut root)?.retain(|(key, _)| key != "password" && key != "security");
        Ok::<_, Error>(root)
    };
    Ok(one == other || without_login(one)? == without_login(other)?)
}

/// Reads the file for `key`, which is `ssl-ca`, `ssl-cert` or `ssl-key`. Other contents of the file are left out.
pub fn read_tls_file(key: &str, path: &str) -> Result<TlsFile, Error> {
    let pem = read_pem_file(Path::new(path)).map_err(|error| {
        Code::TlsInvalid
            .error(format!("`{key}`: cannot read {path}"))
            .with_cause(error)
            .with_workaround("Correct the path of the file.")
    })?;
    let file = TlsFile { path: path.to_owned(), pem };
    Ok(TlsFile { pem: checked_sections(key, &file)?, ..file })
}

/// Returns the PEM sections that `key` needs. An empty value would remove the setting, so it is an error.
fn checked_sections(key: &str, file: &TlsFile) -> Result<Vec<u8>, Error> {
    let kind = pem_kind(key);
    let sections = pem_sections(&file.pem, kind);
    if sections.is_empty() {
        let name = if file.path.is_empty() { "the file" } else { &file.path };
        return Err(Code::TlsInvalid.error(format!("`{key}`: {name} contains no {kind} in PEM format")));
    }
    Ok(sections)
}

fn database_block(root: &mut YamlNode) -> Result<&mut Entries, Error> {
    let mut blocks = root.entries().into_iter().flatten();
    let block = blocks.find(|(key, _)| DATABASE_BLOCKS.contains(&key.as_str()));
    block
        .and_then(|(_, block)| block.entries())
        .ok_or_else(|| Code::ConfigYaml.error("the file has neither `from` nor `target-database`"))
}

/// Returns the value of `key`, after appending the key if it is absent.
fn entry<'a>(entries: &'a mut Entries, key: &str) -> &'a mut YamlNode {
    let index = entries.iter().position(|(other, _)| other == key).unwrap_or(entries.len());
    if index == entries.len() {
        entries.push((key.to_owned(), YamlNode::Null));
    }
    &mut entries[index].1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{SourceConfig, TaskConfig};

    #[test]
    fn only_the_password_changes_however_the_file_is_written() {
        let blocks = [
            "target-database:\n  host: h # ours\n  port: 1\n  user: u\n  password: old\n",
            "target-database:\r\n  host: h\r\n  port: 1\r\n  user: u\r\n  password:\r\n",
            "target-database: {host: h, port: 1, user: u, session: {sql_mode: ''}}\n",
            "target-database: {host: h, port: 1, password: &same '0012', user: *same}\n",
            "meta-schema: &name old\ntarget-database: {host: h, port: 1, user: *name, password: *name}\n",
            "target-database:\n  <<: {host: h, port: 1, password: old}\n  user: u\n",
            "target-database:\n  password: |-\n    old\n  host: h\n  port: 1\n  user: u\n",
        ];
        let passwords = [
            "007",
            "null",
            "~",
            "1e3",
            "no",
            "",
            " a: b #c ",
            "\"'\\",
            "*a",
            "&a",
            "{a}",
            "a\nb\t",
            "密码🔑",
        ];
        for block in blocks {
            let file =
                format!("\u{feff}name: 0001\ntask-mode: all\n{block}mysql-instances: [{{source-id: s}}]");
            for password in passwords.map(Secret::new) {
                let mut expected = TaskConfig::parse(&file).unwrap().subtask("s").unwrap();
                expected.target.password = password.clone();

                let change = LoginChange { password: Some(password), ..LoginChange::default() };
                let changed = change.apply(&file).unwrap();
                let subtask = TaskConfig::parse(&changed).unwrap().subtask("s").unwrap();
                assert_eq!(format!("{subtask:?}"), format!("{expected:?}"), "{changed}");
                assert_eq!(subtask.target, expected.target, "{changed}");
                assert_eq!(Endpoint::from_file(&changed).unwrap(), expected.target, "{changed}");

                let probe = SourceConfig::parse(&login_probe_file(&changed, "s").unwrap()).unwrap();
                assert_eq!(probe.from, expected.target);
                assert!(is_same_apart_from_login(&file, &changed).unwrap(), "{changed}");
                assert!(!is_same_apart_from_login(&file.replace("port: 1", "port: 2"), &changed).unwrap());
            }
        }
    }

    #[test]
    fn an_empty_file_cannot_remove_the_ca() {
        let change = LoginChange { ca: Some(TlsFile::default()), ..LoginChange::default() };
        let error = change.apply("from: {host: h, port: 1, user: u}").unwrap_err();
        assert!(error.is(Code::TlsInvalid), "{error}");
    }
}
