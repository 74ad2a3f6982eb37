//! Data written by a later version. Such data is intact, so it is never reported as damaged and never
//! skipped. See docs/reference/formats.md.
use std::io;

/// The error for stored data that only a later version can read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}; it was written by a later version: run that one")]
pub struct LaterVersion(pub String);

impl LaterVersion {
    /// Returns the error for the object `what`, whose format `found` is newer than the supported format
    /// `known`.
    pub fn format(what: &str, found: u64, known: u64) -> Self {
        Self(format!("{what} has format {found}, and this program reads up to {known}"))
    }

    /// Returns whether `error` wraps an error of this type.
    pub fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }

    /// Fails only if `text` is a JSON object whose `format` is greater than `known`; invalid JSON passes.
    /// Call it before parsing the other fields, which a later format may have changed.
    pub fn check_json(what: &str, text: &[u8], known: u32) -> Result<(), Self> {
        #[derive(serde::Deserialize)]
        struct Versioned {
            format: u64,
        }
        match serde_json::from_slice(text) {
            Ok(Versioned { format }) if format > known.into() => {
                Err(Self::format(what, format, known.into()))
            }
            // The caller finds any other problem when it parses the complete object.
            _ => Ok(()),
        }
    }
}

/// The error kind is `Unsupported`, because `InvalidData` means corruption.
impl From<LaterVersion> for io::Error {
    fn from(later: LaterVersion) -> Self {
        Self::new(io::ErrorKind::Unsupported, later)
    }
}
