//! String literals of printable ASCII, which mean the same in every session and are safe in files and terminals.

use crate::quote::escape_character;

pub(super) fn hex_digits(bytes: &[u8]) -> String {
    let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    nibbles.map(|nibble| char::from(b"0123456789abcdef"[usize::from(nibble)])).collect()
}

pub(crate) fn hex_literal(bytes: &[u8]) -> String {
    format!("X'{}'", hex_digits(bytes))
}

/// Returns a literal after `introducer`: in quotes if no byte needs escaping, and in hexadecimal otherwise.
pub(super) fn string_literal(introducer: &str, bytes: &[u8]) -> String {
    if bytes.iter().all(|byte| matches!(byte, b' '..=b'~') && escape_character(*byte).is_none()) {
        return format!("{introducer}'{}'", String::from_utf8_lossy(bytes));
    }
    let gap = if introducer.ends_with(char::is_alphanumeric) { " " } else { "" };
    format!("{introducer}{gap}{}", hex_literal(bytes))
}

/// Rewrites the quoted strings in a value that was formatted for a session with `SET NAMES binary`.
pub(crate) fn with_printable_strings(value: &[u8]) -> String {
    let mut out = String::new();
    let mut bytes = value.iter().copied();
    // The text since the previous string, which ends with the introducer of the next one.
    let mut prefix = String::new();
    while let Some(byte) = bytes.next() {
        if byte == b'\'' {
            out.push_str(&string_literal(&prefix, &take_string(&mut bytes)));
            prefix.clear();
        } else {
            prefix.push(char::from(byte));
        }
    }
    out + &prefix
}

/// Consumes a string up to its closing quote, and returns its unescaped bytes.
fn take_string(bytes: &mut impl Iterator<Item = u8>) -> Vec<u8> {
    let unescape = |escaped| (0..=u8::MAX).find(|byte| escape_character(*byte) == Some(escaped));
    std::iter::from_fn(|| match bytes.next()? {
        b'\'' => None,
        b'\\' => unescape(bytes.next()?),
        byte => Some(byte),
    })
    .collect()
}
