//! Encrypts the configurations in the replicated state.
use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use dm_proto::{
    config::{KeyRing, SecretKey, decrypt_secrets, encrypt_secrets, redact_secrets, with_tls_files},
    error::{Code, Error},
};
use dm_state::State;
use parking_lot::Mutex;

/// The prefix of an encrypted configuration in format 1. Later formats use `sealed2:` and so on.
const SEALED_PREFIX: &str = "sealed:";
/// The first cluster version that supports encrypted configurations.
const SEALED_MIN_VERSION: u64 = 4;
/// An encrypted configuration starts with a MAC of its plaintext, so these bytes identify both the file and its key.
const SEALED_HEADER_BYTES: usize = SEALED_PREFIX.len() + 22;

/// Encrypts configurations with the key in `secret-key-path`, if set, so that the Raft log and snapshots
/// contain no plaintext passwords. The encryption is deterministic, so that the state machine recognises a
/// retried command.
#[derive(Clone, Debug, Default)]
pub struct Vault {
    keys: Option<KeyRing>,
    /// The headers of the configurations that have passed [`Self::check_key`], which runs after every change.
    checked: Arc<Mutex<BTreeSet<String>>>,
}

impl Vault {
    /// Creates a vault. Without a key, configurations are stored in plaintext.
    pub fn new(keys: Option<KeyRing>) -> Self {
        Self { keys, checked: Arc::default() }
    }

    /// Returns true if `secret-key-path` is set.
    pub fn has_key(&self) -> bool {
        self.keys.is_some()
    }

    /// Returns a hash of each key, the oldest first.
    pub fn key_fingerprints(&self) -> Vec<u32> {
        self.keys.iter().flat_map(KeyRing::iter).map(fingerprint).collect()
    }

    /// Returns whether a master with these keys agrees with this master on how configurations are stored.
    pub fn is_compatible(&self, state: &State, fingerprints: &[u32]) -> bool {
        match self.active_key(state) {
            Some(key) => fingerprints.contains(&fingerprint(key)),
            None => fingerprints.is_empty(),
        }
    }

    /// Returns the key of the stored configurations, or the newest key if no older key decrypts them. A newer key is
    /// not used until `rotate-key`, because other masters may lack it.
    fn active_key(&self, state: &State) -> Option<&SecretKey> {
        let keys = self.keys.as_ref()?;
        let stored = state.assigned_configs().find_map(|config| config.strip_prefix(SEALED_PREFIX));
        keys.iter().find(|key| {
            *key == keys.newest() || stored.is_some_and(|sealed| key.decrypt_verified(sealed).is_some())
        })
    }

    /// Prepares a submitted configuration file: inlines the certificate files that dmctl could not read, and
    /// decrypts its passwords.
    pub fn resolve_config(&self, file: &str) -> Result<String, Error> {
        self.decrypt_passwords(&with_tls_files(file)?)
    }

    /// Decrypts the passwords in a configuration file. Without a key, returns the file unchanged.
    pub fn decrypt_passwords(&self, file: &str) -> Result<String, Error> {
        match &self.keys {
            Some(keys) => decrypt_secrets(file, keys),
            None => Ok(file.to_owned()),
        }
    }

    /// Decrypts the output of `dmctl encrypt`, and returns any other password unchanged.
    pub fn decrypt_password(&self, password: &str) -> String {
        let decrypted = self.keys.as_ref().and_then(|keys| keys.decrypt(password));
        decrypted.unwrap_or_else(|| password.to_owned())
    }

    /// Converts a configuration to its stored form. It is encrypted if there is a key and all masters support
    /// encryption.
    pub fn seal(&self, state: &State, file: &str) -> String {
        match self.active_key(state) {
            Some(key) if state.cluster_version >= SEALED_MIN_VERSION => seal_with(key, file),
            _ => file.to_owned(),
        }
    }

    /// Returns a stored configuration, encrypted with the newest key.
    pub fn reencrypt(&self, config: &str) -> Result<String, Error> {
        Ok(seal_with(self.require_keys("encrypt the configuration")?.newest(), &self.open(config)?))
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
        let keys = self.keys.as_ref().ok_or_else(|| {
            missing(
                "cannot decrypt the stored configurations: this master was started without `secret-key-path`",
            )
        })?;
        keys.iter().find_map(|key| key.decrypt_verified(sealed)).map(Cow::Owned).ok_or_else(|| {
            missing(
                "cannot decrypt the stored configurations: they were encrypted with another key than the one \
             in this master's `secret-key-path`",
            )
        })
    }

    /// Checks that this master can decrypt every source and task. A master that fails this check must not lead.
    pub fn check_key(&self, state: &State) -> Result<(), Error> {
        if let Some(later) = state.assigned_configs().find(|config| later_format(config).is_some()) {
            return self.open(later).map(drop);
        }

        let mut checked = self.checked.lock();
        let mut current = BTreeSet::new();
        for config in state.assigned_configs().filter(|config| config.starts_with(SEALED_PREFIX)) {
            let header = config.get(..SEALED_HEADER_BYTES).unwrap_or(config);
            if current.insert(header) && !checked.contains(header) {
                self.open(config)?;
                checked.insert(header.to_owned());
            }
        }
        checked.retain(|header| current.contains(header.as_str()));
        Ok(())
    }

    /// Returns a stored configuration with its passwords encrypted. Without a key, the passwords are masked,
    /// or in plaintext if `with_passwords` is set.
    pub fn export(&self, config: &str, with_passwords: bool) -> Result<String, Error> {
        let file = self.open(config)?;
        match &self.keys {
            Some(keys) => encrypt_secrets(&file, keys),
            None if with_passwords => Ok(file.into_owned()),
            None => redact_secrets(&file),
        }
    }

    /// Encrypts a password for use in a configuration file.
    pub fn encrypt(&self, text: &str) -> Result<String, Error> {
        Ok(self.require_keys("encrypt the password")?.newest().encrypt(text))
    }

    /// Returns the keys, or an error that names the `action` that needs them.
    pub fn require_keys(&self, action: &str) -> Result<&KeyRing, Error> {
        self.keys.as_ref().ok_or_else(|| {
            Code::SecretKeyMissing
                .error(format!("cannot {action}: secret key not initialized"))
                .with_workaround(
                    "Set `secret-key-path` to the same key file on every master, then restart the \
                 masters. If the cluster has no key yet, generate one with `openssl rand -hex \
                 32`.",
                )
        })
    }
}

/// Returns whether the state has a configuration that was stored without a key.
pub fn has_plaintext_configs(state: &State) -> bool {
    state.assigned_configs().any(|config| !config.starts_with(SEALED_PREFIX))
}

fn seal_with(key: &SecretKey, file: &str) -> String {
    format!("{SEALED_PREFIX}{}", key.encrypt(file))
}

fn fingerprint(key: &SecretKey) -> u32 {
    crc32fast::hash(key.encrypt("fingerprint").as_bytes())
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

    /// Creates a vault with one key for each digit.
    fn vault(digits: &str) -> Vault {
        let file: String = digits.chars().map(|digit| digit.to_string().repeat(64) + "\n").collect();
        Vault::new(Some(KeyRing::parse(&file).unwrap()))
    }

    fn store(state: &mut State, id: &str, config: &str) {
        let source = dm_state::Source { config: config.into(), binding: None, created_at_ms: 0, relay: None };
        state.sources.insert(id.into(), source);
    }

    #[test]
    fn a_new_key_is_used_only_after_a_rotation_and_every_file_is_checked() {
        let mut state = State { cluster_version: SEALED_MIN_VERSION, ..State::default() };
        let old = vault("1").seal(&state, FILE);
        store(&mut state, "a", &old);
        assert_eq!(vault("12").seal(&state, FILE), old);
        let new = vault("12").reencrypt(&old).unwrap();
        store(&mut state, "a", &new);
        assert_eq!(vault("12").seal(&state, FILE), new);

        let without_old_key = vault("2");
        without_old_key.check_key(&state).unwrap();
        store(&mut state, "b", &old);
        without_old_key.check_key(&state).unwrap_err();
        vault("12").check_key(&state).unwrap();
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
        store(&mut state, "a", &sealed);
        store(&mut state, "b", &sealed.replacen("sealed:", "sealed2:", 1));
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
