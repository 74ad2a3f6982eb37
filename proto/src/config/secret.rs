//! A string type that keeps passwords and keys out of logs and output.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;

/// A password or key. `Debug`, `Display` and `Serialize` write `******`; only [`Secret::expose`] returns the
/// text.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Secret(String);

/// The placeholder for a redacted secret.
pub(crate) const REDACTED: &str = "******";

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the plaintext, for example for a database driver. Never log the result.
    pub fn expose(&self) -> &str {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the text looks like the output of `dmctl encrypt`: base64 of a 16-byte IV, `@` and the
    /// ciphertext.
    pub(crate) fn looks_encrypted(&self) -> bool {
        let text = self.0.trim_end_matches('=');
        // The byte after the IV consists of the low four bits of digit 21 and the high four bits of digit 22.
        let digit = |index: usize| text.as_bytes().get(index).and_then(|b| base64_digit(*b));
        let (Some(high), Some(low)) = (digit(21), digit(22)) else { return false };
        let seventeenth = ((high & 0x0f) << 4) | (low >> 2);

        self.0.len().is_multiple_of(4)
            && text.bytes().all(|b| base64_digit(b).is_some())
            && seventeenth == b'@'
    }
}

/// Returns the 6-bit value of a base64 character.
fn base64_digit(byte: u8) -> Option<u8> {
    Some(match byte {
        b'A'..=b'Z' => byte - b'A',
        b'a'..=b'z' => byte - b'a' + 26,
        b'0'..=b'9' => byte - b'0' + 52,
        b'+' => 62,
        b'/' => 63,
        _ => return None,
    })
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(REDACTED)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(REDACTED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expose_reveals_the_secret() {
        let secret = Secret::new("hunter2");
        let json = serde_json::to_string(&secret).unwrap();
        assert_eq!((format!("{secret:?} {secret}"), json.as_str()), ("****** ******".into(), "\"******\""));
        assert_eq!(secret.expose(), "hunter2");
    }

    #[test]
    fn dms_ciphertext_is_recognised() {
        // base64 of 16 zero bytes, '@', and six more bytes
        assert!(Secret::new("AAAAAAAAAAAAAAAAAAAAAEAAAAAAAAA=").looks_encrypted());
        assert!(!Secret::new("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=").looks_encrypted());
        assert!(!Secret::new("123456").looks_encrypted());
    }
}
