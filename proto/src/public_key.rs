//! Fingerprints of public keys. A revocation names a key and not a certificate, because a renewal keeps the key.

use sha2::{Digest, Sha256};

const FINGERPRINT_CHARS: usize = 64;

/// Returns the fingerprint of a key, given its `SubjectPublicKeyInfo` in DER.
pub fn key_fingerprint(public_key_info: &[u8]) -> String {
    hex::encode(Sha256::digest(public_key_info))
}

/// Returns whether `text` has the form that [`key_fingerprint`] returns.
pub fn is_key_fingerprint(text: &str) -> bool {
    text.len() == FINGERPRINT_CHARS && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}
