//! The key of `secret-key-path`, and text that is encrypted with it.
use std::{fmt, path::Path};

use aes::Aes256;
use base64::{Engine, engine::general_purpose::STANDARD};
use cfb_mode::cipher::KeyIvInit;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::error::{Code, Error};

/// Bytes before the ciphertext that make equal texts differ.
const VECTOR: usize = 16;
/// Between both, as DM has it.
const MARK: u8 = b'@';
/// The key that every DM before version 8 has built in. It is public, so nothing is ever encrypted with it here.
const KEY_OF_DM_7: &str = "a529b7665997f043a30ac8fadcb51d6aa032c226ab5b7750530b12b8c1a16a48";

/// 32 bytes, written as 64 hexadecimal digits in a file that every master has.
///
/// A text becomes base64 of vector, `@` and AES-256-CFB bytes: what DM 8's `encrypt` gives, and reads. Our vector is a MAC of the
/// text. So the same text always gives the same, which lets the replicated state compare what it can't read, and a wrong key
/// is noticed.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey([u8; 32]);

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("******")
    }
}

impl SecretKey {
    /// From a file's text.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut key = [0; 32];
        match hex::decode_to_slice(text.trim_start_matches('\u{feff}').trim(), &mut key) {
            Ok(()) => Ok(Self(key)),
            // What is wrong with it would tell a part of it.
            Err(_) => Err(Code::SecretKeyInvalid.error("a key has 64 hexadecimal digits")),
        }
    }

    /// From the file named.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let unreadable = |e| Code::SecretKeyInvalid.error("the file can't be read").with_cause(e);
        let key = std::fs::read_to_string(path).map_err(unreadable).and_then(|text| Self::parse(&text));
        key.map_err(|error| error.annotate(format!("secret-key-path {}", path.display())))
    }

    /// The same for the same text.
    pub fn encrypt(&self, text: &str) -> String {
        let vector = self.vector(text.as_bytes());
        let mut bytes = text.as_bytes().to_vec();
        cfb_mode::Encryptor::<Aes256>::new(&self.0.into(), &vector.into()).encrypt(&mut bytes);
        STANDARD.encode([&vector[..], &[MARK], &bytes].concat())
    }

    /// What DM or [`Self::encrypt`] has encrypted; `None` for any other text. With a wrong key the result is no text, or nonsense.
    pub fn decrypt(&self, text: &str) -> Option<String> {
        let (plain, vector) = self.open(text)?;
        // Of a short password a wrong key makes text now and then, but seldom text that somebody could type.
        let meant = can_be_typed(&plain)
            || self.vector(plain.as_bytes()) == vector
            || Self::decrypt_of_dm_7(text).is_none();
        meant.then_some(plain)
    }

    /// A password that a DM before version 8 has encrypted.
    pub(crate) fn decrypt_of_dm_7(text: &str) -> Option<String> {
        let (plain, _) = Self::parse(KEY_OF_DM_7).ok()?.open(text)?;
        can_be_typed(&plain).then_some(plain)
    }

    /// Only what [`Self::encrypt`] gave with this very key.
    pub fn decrypt_own(&self, text: &str) -> Option<String> {
        let (plain, vector) = self.open(text)?;
        (self.vector(plain.as_bytes()) == vector).then_some(plain)
    }

    fn open(&self, text: &str) -> Option<(String, [u8; VECTOR])> {
        let mut bytes = STANDARD.decode(text).ok()?;
        let vector: [u8; VECTOR] = bytes.get(..VECTOR)?.try_into().ok()?;
        if *bytes.get(VECTOR)? != MARK {
            return None;
        }
        let secret = bytes.get_mut(VECTOR + 1..)?;
        cfb_mode::Decryptor::<Aes256>::new(&self.0.into(), &vector.into()).decrypt(secret);
        Some((String::from_utf8(secret.to_vec()).ok()?, vector))
    }

    fn vector(&self, text: &[u8]) -> [u8; VECTOR] {
        // As HMAC itself fills short keys up.
        let mut key = [0; 64];
        key[..32].copy_from_slice(&self.0);
        let mut mac = Hmac::<Sha256>::new(&key.into());
        mac.update(text);
        let mut vector = [0; VECTOR];
        vector.copy_from_slice(&mac.finalize().into_bytes()[..VECTOR]);
        vector
    }
}

fn can_be_typed(text: &str) -> bool {
    !text.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(digit: &str) -> SecretKey {
        SecretKey::parse(&format!("{}\n", digit.repeat(64))).unwrap()
    }

    #[test]
    fn texts_come_back_with_their_key_only() {
        let (right, wrong) = (key("5"), key("6"));
        for text in ["", "hunter2", "pässwörd with 'quotes'", &"long ".repeat(1000)] {
            let secret = right.encrypt(text);
            assert!(text.is_empty() || !secret.contains(text));
            assert_eq!(secret, right.encrypt(text));
            assert_eq!(right.decrypt(&secret).as_deref(), Some(text));
            assert_eq!(right.decrypt_own(&secret).as_deref(), Some(text));
            assert_eq!(wrong.decrypt_own(&secret), None);
        }
        assert_ne!(right.encrypt("a"), wrong.encrypt("a"));
        for plain in ["hunter2", "", "c2hvcnQ="] {
            assert_eq!(right.decrypt(plain), None);
        }
    }

    /// Made with `openssl enc -aes-256-cfb -K 5555.. -iv 3030..`: any vector is read, as DM draws it.
    #[test]
    fn what_another_program_encrypted_is_read() {
        let secret = "MDAwMDAwMDAwMDAwMDAwMEAepf1dw8oQ";
        assert_eq!(key("5").decrypt(secret).as_deref(), Some("hunter2"));
        assert_eq!(key("5").decrypt_own(secret), None);
    }

    /// The first text is the example of DM's manual.
    #[test]
    fn what_dm_7_encrypted_is_not_taken_for_a_text_of_another_key() {
        let example = "MKxn0Qo3m3XOyjCnhEMtsUCm83EhGQDZ/T4=";
        assert_eq!(SecretKey::decrypt_of_dm_7(example).as_deref(), Some("abc!@#123"));
        assert_eq!(SecretKey::decrypt_of_dm_7(&key("5").encrypt("a longer password")), None);
        let (former, ours) = (SecretKey::parse(KEY_OF_DM_7).unwrap(), key("5"));
        let mut garbled = 0;
        for password in (0..1000).map(|n| format!("{n:03}")) {
            let secret = former.encrypt(&password);
            if ours.open(&secret).is_some_and(|(plain, _)| !can_be_typed(&plain)) {
                garbled += 1;
                assert_eq!(ours.decrypt(&secret), None);
            }
            assert_eq!(ours.decrypt(&ours.encrypt(&password)), Some(password));
        }
        assert!(garbled > 0);
    }

    #[test]
    fn a_bad_key_is_refused_without_a_word_of_it() {
        for text in ["", "12", &"g".repeat(64), &"a".repeat(63)] {
            let error = SecretKey::parse(text).unwrap_err();
            assert_eq!(error.code, 20067);
            assert!(text.is_empty() || !error.to_string().contains(text), "{error}");
        }
        let error = SecretKey::read(Path::new("/nowhere/key")).unwrap_err();
        assert!(error.message.contains("/nowhere/key"), "{error}");
    }
}
