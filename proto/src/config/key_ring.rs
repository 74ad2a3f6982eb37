//! The keys in the file at `secret-key-path`.
use std::path::Path;

use super::{SecretKey, secret_key::is_printable};
use crate::error::{Code, Error};

/// Each key is tried on each password, so a long file would make wrong matches of DM's ciphertexts likely.
const MAX_KEYS: usize = 4;

/// The keys of a file, one on each line. The last key is the newest, and the others remain from rotations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRing {
    earlier: Vec<SecretKey>,
    newest: SecretKey,
}

impl KeyRing {
    /// Parses the contents of a key file.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut earlier = Vec::new();
        let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines());
        for (number, line) in lines.filter(|(_, line)| !line.trim().is_empty()) {
            if earlier.len() == MAX_KEYS {
                return Err(Code::SecretKeyInvalid.error(format!("the file has more than {MAX_KEYS} keys")));
            }
            earlier.push(SecretKey::parse(line).map_err(|error| error.annotate(format!("line {number}")))?);
        }

        let newest = earlier.pop().ok_or_else(|| Code::SecretKeyInvalid.error("the file is empty"))?;
        Ok(Self { earlier, newest })
    }

    /// Reads the keys from a file.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let unreadable = |e| Code::SecretKeyInvalid.error("cannot read the file").with_cause(e);
        let keys = std::fs::read_to_string(path).map_err(unreadable).and_then(|text| Self::parse(&text));
        keys.map_err(|error| error.annotate(format!("secret-key-path {}", path.display())))
    }

    /// Returns the key on the last line.
    pub fn newest(&self) -> &SecretKey {
        &self.newest
    }

    /// Returns the keys, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &SecretKey> {
        self.earlier.iter().chain([&self.newest])
    }

    /// Decrypts a password that DM or raft-dm has encrypted with any of the keys.
    pub fn decrypt(&self, text: &str) -> Option<String> {
        self.iter().find_map(|key| key.decrypt_verified(text)).or_else(|| {
            // DM's ciphertext does not identify its key, and a wrong key rarely produces printable text.
            self.iter().filter_map(|key| key.decrypt(text)).min_by_key(|plain| !is_printable(plain))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_decrypted_with_its_own_key() {
        let keys =
            KeyRing::parse(&format!("\u{feff}{}\r\n\r\n{}\r\n", "4".repeat(64), "5".repeat(64))).unwrap();
        assert_eq!(keys.newest(), &SecretKey::parse(&"5".repeat(64)).unwrap());
        // A wrong key turns many passwords of this length into valid text.
        for password in (0..100).map(|n| n.to_string()) {
            for key in keys.iter() {
                assert_eq!(keys.decrypt(&key.encrypt(&password)).as_ref(), Some(&password));
            }
        }
        assert_eq!(keys.decrypt("MDAwMDAwMDAwMDAwMDAwMEAepf1dw8oQ").as_deref(), Some("hunter2"));
    }

    #[test]
    fn an_invalid_file_is_rejected_with_the_position() {
        let line = "5".repeat(64) + "\n";
        for (text, expected) in
            [("\n".to_owned(), "empty"), (line.clone() + "55", "line 2"), (line.repeat(5), "more than 4")]
        {
            let error = KeyRing::parse(&text).unwrap_err();
            assert!(error.message.contains(expected) && !error.message.contains("55"), "{error}");
        }
        let error = KeyRing::read(Path::new("/nowhere/key")).unwrap_err();
        assert!(error.message.contains("/nowhere/key"), "{error}");
    }
}
