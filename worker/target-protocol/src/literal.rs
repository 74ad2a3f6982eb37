//! SQL literals for sessions that use `SET NAMES binary`.

/// Appends `_utf8mb4'...'`, which can use the indexes on the meta tables' text columns.
pub(crate) fn text(out: &mut Vec<u8>, value: &str) {
    out.extend_from_slice(b"_utf8mb4");
    quote(out, value.as_bytes());
}

/// Appends `_binary'...'`.
pub(crate) fn blob(out: &mut Vec<u8>, value: &[u8]) {
    out.extend_from_slice(b"_binary");
    quote(out, value);
}

/// Returns `value` as a `_utf8mb4'...'` literal.
pub(crate) fn text_literal(value: &str) -> String {
    let mut out = Vec::with_capacity(value.len() + 16);
    text(&mut out, value);
    // Quoting only adds ASCII to valid UTF-8.
    String::from_utf8_lossy(&out).into_owned()
}

/// Quotes an identifier with backticks.
pub(crate) fn quote_identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

fn quote(out: &mut Vec<u8>, value: &[u8]) {
    out.push(b'\'');
    for &byte in value {
        match byte {
            0 => out.extend_from_slice(b"\\0"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            0x1a => out.extend_from_slice(b"\\Z"),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\'' => out.extend_from_slice(b"\\'"),
            _ => out.push(byte),
        }
    }
    out.push(b'\'');
}
