//! Splits an error in DM's format for display.

use dm_proto::error_text::{code_numbers, strip_locations};

/// The parts of `[code=N:...], Message: ..., RawCause: ..., Workaround: ...`. A missing part is empty.
#[derive(Debug, Default)]
pub(crate) struct ErrorParts<'a> {
    /// The text before the error.
    prefix: &'a str,
    pub code: i32,
    pub message: &'a str,
    pub cause: &'a str,
    pub workaround: &'a str,
}

impl<'a> ErrorParts<'a> {
    /// Returns `None` if `text` contains no error in DM's format.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let code = code_numbers(text).next()?;
        let (prefix, rest) = text.split_once("[code=")?;
        let rest = rest.split_once(']')?.1.strip_prefix(", Message: ")?;
        let (rest, workaround) = rest.rsplit_once(", Workaround: ").unwrap_or((rest, ""));
        let (message, cause) = rest.split_once(", RawCause: ").unwrap_or((rest, ""));
        Some(Self { prefix, code, message, cause, workaround })
    }
}

/// Puts the message, the cause and the workaround of an error on separate lines. Other text is unchanged.
pub(crate) fn split_error_lines(text: &str) -> String {
    let Some(error) = ErrorParts::parse(text) else { return text.to_owned() };
    let prefix = error.prefix.trim_end_matches("rpc error: code = Unknown desc = ");
    let mut lines = format!("{prefix}{} (error {})", strip_locations(error.message), error.code);
    for (label, part) in [("Cause", error.cause), ("Fix", error.workaround)] {
        if !part.is_empty() {
            lines.push_str(&format!("\n{label}: {part}"));
        }
    }
    lines
}
