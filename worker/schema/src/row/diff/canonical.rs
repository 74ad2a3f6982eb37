//! Converts selected values to bytes that are equal exactly if the values are equal.

use crate::row::values::{
    digits::{split_at_byte, strip_zerofill, trim_trailing_zeros},
    json_numbers::{escape_unit_separators, parse_for_comparison, push_canonical_tokens},
};

/// Starts the canonical bytes of a value that cannot be parsed. No parsed value starts with these bytes, which are
/// neither UTF-8 nor a floating-point number.
const UNPARSED_MARK: [u8; 8] = [0xff; 8];

/// How the text that one server returns for a column becomes canonical.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CanonicalForm {
    Bytes,
    /// A number that is compared as text, without the zeros of ZEROFILL.
    Unfilled,
    /// A BINARY value without its padding.
    Unpadded,
    Decimal,
    Float,
    Temporal,
    /// The members of a SET in any order.
    Members,
    /// A JSON document as MySQL prints it, with sorted keys.
    SortedJson,
    Json,
    /// A vector that is printed as `[1,2]`.
    VectorText,
}

impl CanonicalForm {
    /// Appends the canonical bytes of a value.
    pub(super) fn push(self, out: &mut Vec<u8>, text: &[u8]) {
        let start = out.len();
        if self.push_parsed(out, text).is_none() {
            out.truncate(start);
            out.extend_from_slice(&UNPARSED_MARK);
            out.extend_from_slice(text);
        }
    }

    pub(super) fn to_bytes(self, text: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        self.push(&mut out, text);
        out
    }

    /// Appends the canonical bytes of a value. Returns `None` if `text` cannot be parsed, in which case `out` may
    /// contain a part of them.
    fn push_parsed(self, out: &mut Vec<u8>, text: &[u8]) -> Option<()> {
        match self {
            Self::Bytes => out.extend_from_slice(text),
            Self::Unfilled => out.extend_from_slice(strip_zerofill(text)),
            Self::Unpadded => out.extend_from_slice(trim_end(text, b"\0")),
            Self::Decimal => push_decimal(out, text),
            // Adding zero removes the sign of -0, which MariaDB does not print.
            Self::Float => out.extend_from_slice(&(parse_double(text)? + 0.0).to_le_bytes()),
            Self::Temporal => out.extend_from_slice(normalise_temporal(text)),
            Self::Members => {
                let mut members: Vec<_> =
                    text.split(|byte| *byte == b',').filter(|member| !member.is_empty()).collect();
                members.sort_unstable();
                out.extend_from_slice(&members.join(&b','));
            }
            Self::SortedJson => push_canonical_tokens(out, &escape_unit_separators(text))?,
            Self::Json => {
                let mut document = parse_for_comparison(text)?;
                document.sort_all_objects();
                serde_json::to_writer(out, &document).ok()?;
            }
            Self::VectorText => {
                let list = std::str::from_utf8(text).ok()?.strip_prefix('[')?.strip_suffix(']')?;
                for element in list.split_terminator(',') {
                    out.extend_from_slice(&element.trim().parse::<f32>().ok()?.to_le_bytes());
                }
            }
        }
        Some(())
    }
}

/// Appends a decimal number without insignificant zeros. The result is also an SQL literal.
fn push_decimal(out: &mut Vec<u8>, text: &[u8]) {
    let magnitude = text.strip_prefix(b"-");
    let (whole, fraction) = split_at_byte(magnitude.unwrap_or(text), b'.');
    let leading_zeros = whole.iter().take_while(|digit| **digit == b'0').count();
    let whole = &whole[leading_zeros..];
    let fraction = trim_trailing_zeros(fraction);

    let is_zero = whole.is_empty() && fraction.is_empty();
    if magnitude.is_some() && !is_zero {
        out.push(b'-');
    }
    out.extend_from_slice(if whole.is_empty() { b"0" } else { whole });
    if !fraction.is_empty() {
        out.push(b'.');
        out.extend_from_slice(fraction);
    }
}

/// Removes the trailing bytes that occur in `padding`.
pub(super) fn trim_end<'t>(text: &'t [u8], padding: &[u8]) -> &'t [u8] {
    let length = text.iter().rposition(|byte| !padding.contains(byte)).map_or(0, |last| last + 1);
    &text[..length]
}

pub(super) fn parse_double(text: &[u8]) -> Option<f64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Removes trailing zeros from the fraction of a temporal value, and the time from a DATETIME at midnight.
fn normalise_temporal(text: &[u8]) -> &[u8] {
    let mut text = text;
    if text.contains(&b'.') {
        text = trim_trailing_zeros(text);
        text = text.strip_suffix(b".").unwrap_or(text);
    }
    // A DATE may be stored in a DATETIME column, so a DATETIME at midnight must equal its date.
    text.strip_suffix(b" 00:00:00").unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::CanonicalForm::{self, *};

    #[test]
    fn different_spellings_of_a_value_are_equal() {
        let cases: [(CanonicalForm, &str, &str); 13] = [
            (Json, "[1e15, -0.0, 1.5e-7]", "[1000000000000000, 0, 0.00000015]"),
            (Decimal, "00042", "42"),
            (Decimal, "1.50", "1.5000"),
            (Decimal, "7", "7.00"),
            (Decimal, "-0", "0"),
            (Float, "1e15", "1000000000000000"),
            (Float, "0.1", "1e-1"),
            (Temporal, "2020-01-01", "2020-01-01 00:00:00"),
            (Temporal, "10:00:00.120", "10:00:00.12"),
            (Temporal, "10:00:00", "10:00:00.000000"),
            (Members, "a,b", "b,a"),
            (Json, r#"{"a": 1.10, "b": [1, null]}"#, r#"{"b":[1.0,null],"a":1.1}"#),
            (Bytes, "x", "x"),
        ];
        for (form, a, b) in cases {
            assert_eq!(form.to_bytes(a.as_bytes()), form.to_bytes(b.as_bytes()), "{form:?} {a} {b}");
        }
    }

    #[test]
    fn different_values_are_not_equal() {
        let cases: [(CanonicalForm, &str, &str); 14] = [
            (Json, "[25.529404008730594]", "[25.52940400873059]"),
            (Json, "[9007199254740993]", "[9007199254740992]"),
            (Json, "[1]", r#"["n1e0"]"#),
            (Decimal, "42", "420"),
            (Decimal, "1.5", "1.05"),
            (Decimal, "-1", "1"),
            (Float, "0.1", "0.10000000000000002"),
            (Temporal, "2020-01-01 00:00:00", "2020-01-01 00:00:01"),
            (Temporal, "10:00:00", "10:00:00.1"),
            (Temporal, "10:00:10", "10:00:1"),
            (Members, "a,b", "a"),
            (Json, r#"{"a": 1}"#, r#"{"a": "1"}"#),
            (Json, r#"{"a": 1}"#, r#"{"a": 1, "b": null}"#),
            (Bytes, "x", "X"),
        ];
        for (form, a, b) in cases {
            assert_ne!(form.to_bytes(a.as_bytes()), form.to_bytes(b.as_bytes()), "{form:?} {a} {b}");
        }
    }

    #[test]
    fn the_text_of_a_vector_equals_its_stored_bytes() {
        let stored = [0.1_f32, -2.0].map(f32::to_le_bytes).concat();
        assert_eq!(VectorText.to_bytes(b"[0.1,-2]"), stored);
        assert_ne!(VectorText.to_bytes(b"[0.1,2]"), stored);
    }
}
