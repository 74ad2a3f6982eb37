//! The checksummed envelope around every value in the store: `[format u8][CRC-32 of key, format, body][body]`.
//!
//! The key is part of the checksum, so a value that is found under another key counts as damaged. Every format keeps
//! this frame, so a valid checksum distinguishes a later format from a damaged format byte.
use crate::later_version::LaterVersion;

/// The body is a message of `peer.proto`, or a part of one.
const FORMAT: u8 = 1;
const OVERHEAD: usize = 5;

/// Why a stored value cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// The value is shorter than the envelope's header.
    #[error("value too short")]
    Short,
    /// The key or the value is corrupt.
    #[error("checksum does not match")]
    Checksum,
    /// The value is intact, but this version does not support its format.
    #[error("the value has format {0}, which this version does not support")]
    Format(u8),
}

impl EnvelopeError {
    /// Returns the error for the value named `what` if the value is intact but has a later format.
    pub fn to_later_version(&self, what: &str) -> Option<LaterVersion> {
        match *self {
            Self::Format(found) if found > FORMAT => {
                Some(LaterVersion::format(what, found.into(), FORMAT.into()))
            }
            _ => None,
        }
    }
}

fn checksum(key: &[u8], format: u8, body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(&[format]);
    hasher.update(body);
    hasher.finalize()
}

/// Wraps `body` for storage under `key`.
pub(crate) fn seal(key: &[u8], body: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(OVERHEAD + body.len());
    value.push(FORMAT);
    value.extend_from_slice(&checksum(key, FORMAT, body).to_be_bytes());
    value.extend_from_slice(body);
    value
}

/// Verifies the checksum and format of a value stored under `key`, and returns its body.
pub(crate) fn open<'a>(key: &[u8], value: &'a [u8]) -> Result<&'a [u8], EnvelopeError> {
    let (head, body) = value.split_at_checked(OVERHEAD).ok_or(EnvelopeError::Short)?;
    let [format, crc @ ..] = head else { return Err(EnvelopeError::Short) };
    if crc != checksum(key, *format, body).to_be_bytes() {
        return Err(EnvelopeError::Checksum);
    }
    match *format {
        FORMAT => Ok(body),
        other => Err(EnvelopeError::Format(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_single_bit_flip_is_found() {
        let value = seal(b"key", b"some body");
        assert_eq!(open(b"key", &value), Ok(&b"some body"[..]));
        assert_eq!(open(b"kez", &value), Err(EnvelopeError::Checksum));
        for bit in 0..value.len() * 8 {
            let mut bad = value.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(open(b"key", &bad).is_err(), "bit {bit}");
        }
        assert_eq!(open(b"key", &value[..4]), Err(EnvelopeError::Short));
    }
}
