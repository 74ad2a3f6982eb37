//! Numbers and times as text.

/// What stands before the first such byte, and behind it.
pub(super) fn split(text: &[u8], at: u8) -> (&[u8], &[u8]) {
    let place = text.iter().position(|b| *b == at);
    place.map_or((text, &[][..]), |n| (&text[..n], &text[n + 1..]))
}

/// Without zeros at the end.
pub(super) fn trimmed(digits: &[u8]) -> &[u8] {
    &digits[..digits.iter().rposition(|b| *b != b'0').map_or(0, |n| n + 1)]
}

/// A number without the zeros that ZEROFILL shows, as the binlog has it.
pub(super) fn without_zeros(text: &[u8]) -> &[u8] {
    let zeros = text.iter().take_while(|b| **b == b'0').count();
    match text.get(zeros) {
        Some(next) if next.is_ascii_digit() => &text[zeros..],
        _ => &text[zeros.saturating_sub(1)..],
    }
}

/// The numbers of a vector as MySQL and MariaDB store it.
pub(super) fn vector(stored: &[u8]) -> Vec<f32> {
    stored.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)).collect()
}
