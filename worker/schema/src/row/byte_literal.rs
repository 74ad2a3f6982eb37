//! Strings as literals that say what their bytes are.

use crate::charset::normalise_charset;
use crate::quote::push_quoted_bytes;

/// Text where the servers refuse a byte string.
pub(super) fn push_characters(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(b"_utf8mb4");
    push_quoted_bytes(out, text);
}

pub(super) fn push_binary(out: &mut Vec<u8>, bytes: &[u8], length: usize) {
    out.extend_from_slice(b"_binary");
    push_quoted_bytes(out, bytes);
    if bytes.len() < length {
        out.pop();
        for _ in bytes.len()..length {
            out.extend_from_slice(b"\\0");
        }
        out.push(b'\'');
    }
}

/// The introducer of a character set. What is in utf8mb3 is the same in utf8mb4, whose name is not deprecated.
pub(super) fn introducer(charset: &str) -> String {
    match normalise_charset(charset).as_str() {
        "utf8mb3" => "_utf8mb4".to_owned(),
        other => format!("_{other}"),
    }
}
