//! Stored data of a later version. It is intact, so it is never called damaged and never skipped: see docs/formats.md.
use std::io;

/// Something stored that only a later version can read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}; it was written by a later version: run that one")]
pub struct Later(pub String);

impl Later {
    /// `what` has the format `found`, which is greater than `known`.
    pub fn format(what: &str, found: u64, known: u64) -> Self {
        Self(format!("{what} has format {found}, and this program reads up to {known}"))
    }

    /// Whether this is the cause of an error.
    pub fn caused(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }

    /// Checks the field `format` of a JSON object before the others are read: a later format may have other fields.
    pub fn check_json(what: &str, text: &[u8], known: u32) -> Result<(), Self> {
        #[derive(serde::Deserialize)]
        struct Versioned {
            format: u64,
        }
        match serde_json::from_slice(text) {
            Ok(Versioned { format }) if format > known.into() => {
                Err(Self::format(what, format, known.into()))
            }
            // What else is wrong with it is found by whoever reads the rest.
            _ => Ok(()),
        }
    }
}

/// Not `InvalidData`, which stands for damage.
impl From<Later> for io::Error {
    fn from(later: Later) -> Self {
        Self::new(io::ErrorKind::Unsupported, later)
    }
}
