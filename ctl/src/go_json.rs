//! Formats JSON as Go's encoding/json does, with an indent of four spaces.

use crate::terminal::escape_controls_in_json;
use std::fmt::Write;

pub(crate) const INDENT: &str = "    ";

/// Formats `value`. An empty list is printed as `[]`.
pub(crate) fn to_string(value: &impl serde::Serialize) -> Result<String, String> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(INDENT.as_bytes());
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
    value.serialize(&mut serializer).map_err(|error| error.to_string())?;
    let text = String::from_utf8(bytes).map_err(|error| error.to_string())?;

    // These characters occur only inside strings, so escaping them afterwards is safe.
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_unicode_escape(c) {
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    Ok(out)
}

/// Formats a JSON value like [`to_string`], and escapes terminal control characters.
pub(crate) fn format_value(value: &serde_json::Value) -> String {
    escape_controls_in_json(&to_string(value).unwrap_or_else(|_| value.to_string()))
}

/// Returns true for the characters that Go escapes to make JSON safe in HTML and JavaScript, and for DEL and
/// the C1 controls.
pub(crate) fn needs_unicode_escape(c: char) -> bool {
    matches!(c, '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\u{7f}'..='\u{9f}')
}
