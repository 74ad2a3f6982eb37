//! Encrypts and decrypts text with the key from `secret-key-path`.
use std::fmt;

use aes::Aes256;
use base64::{Engine, engine::general_purpose::STANDARD};
use cfb_mode::cipher::KeyIvInit;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::error::{Code, Error};

/// The length of the initialisation vector (IV) that precedes the ciphertext.
const IV_BYTES: usize = 16;
/// Separates the IV from the ciphertext, as in DM.
const IV_SEPARATOR: u8 = b'@';
/// The built-in key of DM before version 8. It is public, so it is only used to decrypt.
const LEGACY_DM_KEY: &str = "a529b7665997f043a30ac8fadcb51d6aa032c226ab5b7750530b12b8c1a16a48";

/// The cluster's 32-byte key, stored as 64 hexadecimal digits in a file on every master.
///
/// Encrypted text has DM 8's format: base64 of the IV, `@` and the AES-256-CFB ciphertext. The IV is a MAC of
/// the plaintext. Encryption is therefore deterministic, so the replicated state can compare values without
/// decrypting them, and a wrong key can be detected.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey([u8; 32]);

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("******")
    }
}

impl SecretKey {
    /// Parses one line of a key file.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut key = [0; 32];
        match hex::decode_to_slice(text.trim(), &mut key) {
            Ok(()) => Ok(Self(key)),
            // Omit the cause, which would reveal part of the key.
            Err(_) => Err(Code::SecretKeyInvalid.error("the key must be 64 hexadecimal digits")),
        }
    }

    /// Encrypts `text`. Equal plaintexts produce equal ciphertexts.
    pub fn encrypt(&self, text: &str) -> String {
        let vector = self.derive_iv(text.as_bytes());
        let mut bytes = text.as_bytes().to_vec();
        cfb_mode::Encryptor::<Aes256>::new(&self.0.into(), &vector.into()).encrypt(&mut bytes);
        STANDARD.encode([&vector[..], &[IV_SEPARATOR], &bytes].concat())
    }

    /// Decrypts the output of DM or of [`Self::encrypt`]. Returns `None` for other text. A wrong key produces
    /// `None` or garbage.
    pub fn decrypt(&self, text: &str) -> Option<String> {
        let (plain, vector) = self.decrypt_unverified(text)?;
        // A wrong key sometimes decrypts a short password to valid UTF-8, but rarely to printable text.
        let plausible = is_printable(&plain)
            || self.derive_iv(plain.as_bytes()) == vector
            || Self::decrypt_with_legacy_key(text).is_none();
        plausible.then_some(plain)
    }

    /// Decrypts a password with the built-in key of DM before version 8. Returns `None` unless the result is
    /// printable.
    pub(crate) fn decrypt_with_legacy_key(text: &str) -> Option<String> {
        let (plain, _) = Self::parse(LEGACY_DM_KEY).ok()?.decrypt_unverified(text)?;
        is_printable(&plain).then_some(plain)
    }

    /// Decrypts `text` only if [`Self::encrypt`] produced it with this key.
    pub fn decrypt_verified(&self, text: &str) -> Option<String> {
        let (plain, vector) = self.decrypt_unverified(text)?;
        (self.derive_iv(plain.as_bytes()) == vector).then_some(plain)
    }

    /// Returns the plaintext and the IV, without checking that the key is correct.
    fn decrypt_unverified(&self, text: &str) -> Option<(String, [u8; IV_BYTES])> {
        let mut bytes = STANDARD.decode(text).ok()?;
        let vector: [u8; IV_BYTES] = bytes.get(..IV_BYTES)?.try_into().ok()?;
        if *bytes.get(IV_BYTES)? != IV_SEPARATOR {
            return None;
        }

        let secret = bytes.get_mut(IV_BYTES + 1..)?;
        cfb_mode::Decryptor::<Aes256>::new(&self.0.into(), &vector.into()).decrypt(secret);
        Some((String::from_utf8(secret.to_vec()).ok()?, vector))
    }

    /// Derives the IV from the HMAC-SHA-256 of the plaintext.
    fn derive_iv(&self, text: &[u8]) -> [u8; IV_BYTES] {
        // Pad the key with zeros, as HMAC does.
        let mut key = [0; 64];
        key[..32].copy_from_slice(&self.0);

        let mut mac = Hmac::<Sha256>::new(&key.into());
        mac.update(text);
        let mut vector = [0; IV_BYTES];
        vector.copy_from_slice(&mac.finalize().into_bytes()[..IV_BYTES]);
        vector
    }
}

pub(super) fn is_printable(text: &str) -> bool {
    !text.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(digit: &str) -> SecretKey {
        SecretKey::parse(&format!("{}\n", digit.repeat(64))).unwrap()
    }

    #[test]
    fn text_round_trips_only_with_the_same_key() {
        let (right, wrong) = (key("5"), key("6"));
        for text in ["", "hunter2", "pässwörd with 'quotes'", &"long ".repeat(1000)] {
            let secret = right.encrypt(text);
            assert!(text.is_empty() || !secret.contains(text));
            assert_eq!(secret, right.encrypt(text));
            assert_eq!(right.decrypt(&secret).as_deref(), Some(text));
            assert_eq!(right.decrypt_verified(&secret).as_deref(), Some(text));
            assert_eq!(wrong.decrypt_verified(&secret), None);
        }
        assert_ne!(right.encrypt("a"), wrong.encrypt("a"));
        for plain in ["hunter2", "", "c2hvcnQ="] {
            assert_eq!(right.decrypt(plain), None);
        }
    }

    /// DM uses a random IV. This ciphertext comes from `openssl enc -aes-256-cfb -K 5555.. -iv 3030..`.
    #[test]
    fn ciphertext_with_any_iv_is_decrypted() {
        let secret = "MDAwMDAwMDAwMDAwMDAwMEAepf1dw8oQ";
        assert_eq!(key("5").decrypt(secret).as_deref(), Some("hunter2"));
        assert_eq!(key("5").decrypt_verified(secret), None);
    }

    /// The first text is the example of DM's manual.
    #[test]
    fn dm_7_ciphertext_is_not_decrypted_with_the_cluster_key() {
        let example = "MKxn0Qo3m3XOyjCnhEMtsUCm83EhGQDZ/T4=";
        assert_eq!(SecretKey::decrypt_with_legacy_key(example).as_deref(), Some("abc!@#123"));
        assert_eq!(SecretKey::decrypt_with_legacy_key(&key("5").encrypt("a longer password")), None);
        let (legacy, ours) = (SecretKey::parse(LEGACY_DM_KEY).unwrap(), key("5"));
        let mut garbled = 0;
        for password in (0..1000).map(|n| format!("{n:03}")) {
            let secret = legacy.encrypt(&password);
            if ours.decrypt_unverified(&secret).is_some_and(|(plain, _)| !is_printable(&plain)) {
                garbled += 1;
                assert_eq!(ours.decrypt(&secret), None);
            }
            assert_eq!(ours.decrypt(&ours.encrypt(&password)), Some(password));
        }
        assert!(garbled > 0);
    }

    #[test]
    fn invalid_key_is_rejected_without_being_quoted() {
        for text in ["", "12", &"g".repeat(64), &"a".repeat(63)] {
            let error = SecretKey::parse(text).unwrap_err();
            assert_eq!(error.code, 20067);
            assert!(text.is_empty() || !error.to_string().contains(text), "{error}");
        }
    }
}
