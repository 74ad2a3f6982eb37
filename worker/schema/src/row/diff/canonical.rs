//! Converts selected values to bytes that are equal exactly if the values are equal.

use crate::row::{
    digits::strip_zerofill,
    json_numbers::{escape_unit_separators, parse_for_comparison, push_canonical_tokens},
    value_comparison::{normalise_decimal, normalise_temporal, parse_double},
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
    pub fn push(self, out: &mut Vec<u8>, text: &[u8]) {
        let start = out.len();
        if self.push_parsed(out, text).is_none() {
            out.truncate(start);
            out.extend_from_slice(&UNPARSED_MARK);
            out.extend_from_slice(text);
        }
    }

    pub fn to_bytes(self, text: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        self.push(&mut out, text);
        out
    }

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
    let (negative, whole, fraction) = normalise_decimal(text);
    out.extend(negative.then_some(b'-'));
    out.extend_from_slice(if whole.is_empty() { b"0" } else { whole });
    if !fraction.is_empty() {
        out.push(b'.');
        out.extend_from_slice(fraction);
    }
}

/// Removes the trailing bytes that occur in `padding`.
pub(super) fn trim_end<'t>(text: &'t [u8], padding: &[u8]) -> &'t [u8] {
    &text[..text.iter().rposition(|byte| !padding.contains(byte)).map_or(0, |last| last + 1)]
}
