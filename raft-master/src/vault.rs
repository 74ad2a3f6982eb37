//! Encrypts the configurations in the replicated state.
use std::borrow::Cow;

use dm_proto::{
    config::{SecretKey, decrypt_secrets, encrypt_secrets, redact_secrets, with_tls_files},
    error::{Code, Error},
};
use dm_state::State;

/// The prefix of an encrypted configuration in format 1. Later formats use `sealed2:` and so on.
const SEALED_PREFIX: &str = "sealed:";
/// The first cluster version that supports encrypted configurations.
const SEALED_MIN_VERSION: u64 = 4;

/// Encrypts configurations with the key in `secret-key-path`, if set, so that the Raft log and snapshots
/// contain no plaintext passwords. The encryption is deterministic, so that the state machine recognises a
/// retried command.
#[derive(Clone, Debug, Default)]
pub struct Vault {
    key: Option<SecretKey>,
}

impl Vault {
    /// Creates a vault. Without a key, configurations are stored in plaintext.
    pub fn new(key: Option<SecretKey>) -> Self {
        Self { key }
    }

    /// Returns true if `secret-key-path` is set.
    pub fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// Returns a number that is equal for equal keys, or 0 without a key.
    pub fn key_fingerprint(&self) -> u32 {
        self.key.as_ref().map_or(0, |key| crc32fast::hash(key.encrypt("fingerprint").as_bytes()).max(1))
    }

    /// Prepares a submitted configuration file: inlines the certificate files that dmctl could not read, and
    /// decrypts its passwords.
    pub fn resolve_config(&self, file: &str) -> Result<String, Error> {
        self.decrypt_passwords(&with_tls_files(file)?)
    }

    /// Decrypts the passwords in a configuration file. Without a key, returns the file unchanged.
    pub fn decrypt_passwords(&self, file: &str) -> Result<String, Error> {
        match &self.key {
            Some(key) => decrypt_secrets(file, key),
            None => Ok(file.to_owned()),
        }
    }

    /// Converts a configuration to its stored form. It is encrypted if there is a key and all masters support
    /// encryption.
    pub fn seal(&self, state: &State, file: &str) -> String {
        match &self.key {
            Some(key) if state.cluster_version >= SEALED_MIN_VERSION => {
                format!("{SEALED_PREFIX}{}", key.encrypt(file))
            }
            _ => file.to_owned(),
        }
    }

    /// Decrypts a stored configuration, or returns it unchanged if it is not encrypted. Fails if the key is
    /// missing or wrong, or if the format is newer than this version.
    pub fn open<'a>(&self, config: &'a str) -> Result<Cow<'a, str>, Error> {
        if let Some(format) = later_format(config) {
            return Err(Code::SealedByLaterVersion.error(format!(
                "a stored configuration is encrypted in format {format}, and this program reads up to 1; it was written by a later \
                 version: run that one"
            )));
        }
        let Some(sealed) = config.strip_prefix(SEALED_PREFIX) else { return Ok(Cow::Borrowed(config)) };
        let missing = |message: &str| Code::SecretKeyMissing.error(message);
        let key = self.key.as_ref().ok_or_else(|| {
            missing(
                "cannot decrypt the stored configurations: this master was started without `secret-key-path`",
            )
        })?;
        key.decrypt_verified(sealed).map(Cow::Owned).ok_or_else(|| {
            missing(
                "cannot decrypt the stored configurations: they were encrypted with another key than the one \
             in this master's `secret-key-path`",
            )
        })
    }

    /// Checks this master's key against one encrypted configuration in the state, if there is any. Also fails
    /// if a configuration has a later format. A master that fails this check must not lead.
    pub fn check_key(&self, state: &State) -> Result<(), Error> {
        let mut configs = stored_configs(state);
        let later = configs.clone().find(|config| later_format(config).is_some());
        match later.or_else(|| configs.find(|config| config.starts_with(SEALED_PREFIX))) {
            Some(config) => self.open(config).map(drop),
            None => Ok(()),
        }
    }

    /// Returns a stored configuration with its passwords encrypted. Without a key, the passwords are masked,
    /// or in plaintext if `with_passwords` is set.
    pub fn export(&self, config: &str, with_passwords: bool) -> Result<String, Error> {
        let file = self.open(config)?;
        match &self.key {
            Some(key) => encrypt_secrets(&file, key),
            None if with_passwords => Ok(file.into_owned()),
            None => redact_secrets(&file),
        }
    }

    /// Encrypts a password for use in a configuration file.
    pub fn encrypt(&self, text: &str) -> Result<String, Error> {
        let missing = "cannot encrypt the password: secret key not initialized";
        self.key.as_ref().map(|key| key.encrypt(text)).ok_or_else(|| {
            Code::SecretKeyMissing.error(missing).with_workaround(
                "Set `secret-key-path` to the same key file on every master, then restart the \
                 masters. If the cluster has no key yet, generate one with `openssl rand -hex \
                 32`.",
            )
        })
    }
}

/// Returns whether the state has a configuration that was stored without a key.
pub fn has_plaintext_configs(state: &State) -> bool {
    stored_configs(state).any(|config| !config.starts_with(SEALED_PREFIX))
}

fn stored_configs(state: &State) -> impl Iterator<Item = &str> + Clone {
    let subtasks =
        state.tasks.values().flat_map(|task| task.subtasks.values()).map(|subtask| &*subtask.config);
    state.sources.values().map(|source| &*source.config).chain(subtasks)
}

/// Returns the encryption format of a stored configuration if it is newer than format 1.
fn later_format(config: &str) -> Option<u64> {
    let (format, _) = config.strip_prefix("sealed")?.split_once(':')?;
    format.parse().ok().filter(|format| *format > 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "source-id: s\nfrom: {host: h, port: 1, user: u, password: hunter2}\n";

    fn vault(digit: &str) -> Vault {
        Vault::new(Some(SecretKey::parse(&digit.repeat(64)).unwrap()))
    }

    #[test]
    fn only_the_same_key_opens_a_sealed_configuration() {
        let state = State { cluster_version: SEALED_MIN_VERSION, ..State::default() };
        let sealed = vault("1").seal(&state, FILE);
        assert!(!sealed.contains("hunter2") && sealed == vault("1").seal(&state, FILE));
        assert_eq!(vault("1").open(&sealed).unwrap(), FILE);
        for other in [vault("2"), Vault::default()] {
            let error = other.open(&sealed).unwrap_err();
            assert!(error.is(Code::SecretKeyMissing) && !error.to_string().contains("hunter2"), "{error}");
        }
        let earlier = State { cluster_version: SEALED_MIN_VERSION - 1, ..State::default() };
        assert_eq!(vault("1").seal(&earlier, FILE), FILE, "a master of that version could not read it");
        assert_eq!(vault("1").open(FILE).unwrap(), FILE);
    }

    #[test]
    fn a_later_format_is_reported_as_such() {
        let mut state = State { cluster_version: SEALED_MIN_VERSION, ..State::default() };
        let sealed = vault("1").seal(&state, FILE);
        for (id, config) in [("a", sealed.clone()), ("b", sealed.replacen("sealed:", "sealed2:", 1))] {
            let source =
                dm_state::Source { config: config.into(), binding: None, created_at_ms: 0, relay: None };
            state.sources.insert(id.into(), source);
        }
        for vault in [vault("1"), Vault::default()] {
            let error = vault.check_key(&state).unwrap_err();
            assert!(error.to_string().contains("written by a later version: run that one"), "{error}");
        }
    }

    #[test]
    fn exports_can_be_imported_with_the_same_key() {
        let exported = vault("1").export(FILE, true).unwrap();
        assert!(!exported.contains("hunter2"), "{exported}");
        assert!(vault("1").resolve_config(&exported).unwrap().contains("hunter2"));
        assert!(!vault("2").resolve_config(&exported).unwrap().contains("hunter2"));
        let hidden = Vault::default().export(FILE, false).unwrap();
        assert!(hidden.contains("******") && !hidden.contains("hunter2"), "{hidden}");
        assert_eq!(Vault::default().export(FILE, true).unwrap(), FILE);
    }
}
