//! Helpers for the text of numbers and temporal values.

/// Splits `text` at the first `separator`. The second part is empty if there is none.
pub(crate) fn split_at_byte(text: &[u8], separator: u8) -> (&[u8], &[u8]) {
    match text.iter().position(|byte| *byte == separator) {
        Some(position) => (&text[..position], &text[position + 1..]),
        None => (text, &[]),
    }
}

pub(crate) fn trim_trailing_zeros(digits: &[u8]) -> &[u8] {
    let length = digits.iter().rposition(|digit| *digit != b'0').map_or(0, |last| last + 1);
    &digits[..length]
}

/// Removes the leading zeros that ZEROFILL adds, so that a number has the same text as in the binlog.
pub(crate) fn strip_zerofill(text: &[u8]) -> &[u8] {
    let zeros = text.iter().take_while(|b| **b == b'0').count();
    match text.get(zeros) {
        Some(next) if next.is_ascii_digit() => &text[zeros..],
        _ => &text[zeros.saturating_sub(1)..],
    }
}

/// Decodes the stored form of a VECTOR value.
pub(crate) fn decode_vector(stored: &[u8]) -> Vec<f32> {
    stored.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)).collect()
}
