//! Quoting of identifiers and strings for our own sessions (no ANSI_QUOTES, no NO_BACKSLASH_ESCAPES).

/// Quotes an identifier with backticks.
pub fn quote_identifier(name: &str) -> String {
    let mut out = String::with_capacity(name.len() + 2);
    out.push('`');
    for c in name.chars() {
        if c == '`' {
            out.push('`');
        }
        out.push(c);
    }
    out.push('`');
    out
}

/// Returns `value` as an escaped, single-quoted string literal.
pub fn quote_string(value: &str) -> String {
    let mut out = Vec::with_capacity(value.len() + 2);
    push_quoted_bytes(&mut out, value.as_bytes());
    // Escaping only inserts ASCII, so the text stays UTF-8.
    String::from_utf8_lossy(&out).into_owned()
}

/// Returns the offset of the first byte that `escape` replaces, which must be a control character, a quote or a
/// backslash.
fn find_escaped(value: &[u8], escape: impl Fn(u8) -> Option<u8>) -> Option<usize> {
    const BLOCK: usize = 16;
    let find = |bytes: &[u8]| bytes.iter().position(|byte| escape(*byte).is_some());
    let (blocks, rest) = value.as_chunks::<BLOCK>();
    for (index, block) in blocks.iter().enumerate() {
        // Without branches, the compiler tests the whole block with a few vector instructions.
        if block.iter().fold(false, |found, &b| found | (b < b' ') | (b == b'\'') | (b == b'\\'))
            && let Some(at) = find(block)
        {
            return Some(index * BLOCK + at);
        }
    }
    find(rest).map(|at| blocks.len() * BLOCK + at)
}

/// Appends a single-quoted literal of any bytes.
///
/// `\0 \n \r \Z \\ \'` are escaped; every other byte stands for itself, which holds in a session with
/// `SET NAMES binary` whatever charset the column has.
pub(crate) fn push_quoted_bytes(out: &mut Vec<u8>, value: &[u8]) {
    out.reserve(value.len() + 2);
    out.push(b'\'');
    let mut rest = value;
    while let Some(at) = find_escaped(rest, escape_character) {
        out.extend_from_slice(&rest[..at]);
        out.push(b'\\');
        out.push(escape_character(rest[at]).unwrap_or(rest[at]));
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
    out.push(b'\'');
}

/// Appends a field of a line that `LOAD DATA` reads with tabs between fields and backslashes as escapes.
pub(crate) fn push_load_data_field(out: &mut Vec<u8>, value: &[u8]) {
    let escaped = |byte: u8| match byte {
        b'\t' => Some(b't'),
        b'\'' => None,
        other => escape_character(other),
    };
    let mut rest = value;
    while let Some(at) = find_escaped(rest, escaped) {
        out.extend_from_slice(&rest[..at]);
        out.extend([b'\\', escaped(rest[at]).unwrap_or(rest[at])]);
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
}

/// Returns the character that follows the backslash if `byte` must be escaped.
pub(crate) fn escape_character(byte: u8) -> Option<u8> {
    Some(match byte {
        0 => b'0',
        b'\n' => b'n',
        b'\r' => b'r',
        0x1a => b'Z',
        b'\\' => b'\\',
        b'\'' => b'\'',
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_escaped_byte_is_found_at_every_offset() {
        for (byte, offset) in (0..=u8::MAX).flat_map(|byte| (0..40).map(move |offset| (byte, offset))) {
            let mut value = [b'a'; 40];
            value[offset] = byte;
            assert_eq!(
                find_escaped(&value, escape_character),
                escape_character(byte).map(|_| offset),
                "{byte}"
            );
        }
    }

    #[test]
    fn identifiers_and_strings_are_escaped() {
        assert_eq!(quote_identifier("a`b"), "`a``b`");
        assert_eq!(quote_string("it's\n\\ é"), "'it\\'s\\n\\\\ é'");
        let mut out = Vec::new();
        push_quoted_bytes(&mut out, &[0, 0x1a, 0xff, b'\r', b'"']);
        assert_eq!(out, b"'\\0\\Z\xff\\r\"'");
    }
}
