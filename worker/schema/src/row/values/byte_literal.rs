//! String literals with a character set introducer.

use crate::{charset::normalise_charset, quote::push_quoted_bytes};

/// Appends a `_utf8mb4'..'` literal, for contexts in which servers reject a binary string.
pub(crate) fn push_utf8_literal(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(b"_utf8mb4");
    push_quoted_bytes(out, text);
}

/// Appends a `_binary'..'` literal, padded with zero bytes to at least `length`.
pub(crate) fn push_binary_literal(out: &mut Vec<u8>, bytes: &[u8], length: usize) {
    out.extend_from_slice(b"_binary");
    push_quoted_bytes(out, bytes);
    if bytes.len() < length {
        // The padding belongs before the closing quote.
        out.pop();
        for _ in bytes.len()..length {
            out.extend_from_slice(b"\\0");
        }
        out.push(b'\'');
    }
}

/// Returns the introducer of a character set, such as `_latin1`. The deprecated utf8mb3 is introduced as its
/// superset utf8mb4.
pub(crate) fn introducer(charset: &str) -> String {
    match normalise_charset(charset).as_str() {
        "utf8mb3" => "_utf8mb4".to_owned(),
        other => format!("_{other}"),
    }
}
