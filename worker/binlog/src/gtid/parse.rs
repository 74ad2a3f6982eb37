//! Helpers for parsing GTID text.

/// The error for text that is not a valid GTID or GTID set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid GTID text {text:?}: {reason}")]
pub struct GtidParseError {
    /// The invalid part of the text, truncated to 80 characters.
    pub text: String,
    /// The reason why the text is invalid.
    pub reason: &'static str,
}

impl GtidParseError {
    pub(crate) fn new(text: &str, reason: &'static str) -> Self {
        Self { text: text.chars().take(80).collect(), reason }
    }
}

/// Parses a decimal number without a sign or spaces.
pub(crate) fn parse_u64(text: &str) -> Result<u64, GtidParseError> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return Err(GtidParseError::new(text, "a number was expected"));
    }
    text.parse().map_err(|_| GtidParseError::new(text, "the number is too large"))
}

/// Parses a number that fits 32 bits.
pub(crate) fn parse_u32(text: &str) -> Result<u32, GtidParseError> {
    u32::try_from(parse_u64(text)?).map_err(|_| GtidParseError::new(text, "the number is too large"))
}
