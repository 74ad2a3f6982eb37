//! Strings in binary JSON.

use crate::error::DecodeError;
use crate::reader::Reader;

/// Reads the length of a string: seven bits per byte, lowest first, at most five bytes.
pub(crate) fn string_length(reader: &mut Reader<'_>) -> Result<u64, DecodeError> {
    let at = reader.offset();
    let mut len = 0u64;
    for i in 0..5 {
        let byte = reader.u8()?;
        len |= u64::from(byte & 0x7F) << (7 * i);
        if byte & 0x80 == 0 {
            return Ok(len);
        }
    }
    Err(DecodeError::invalid(at, "length of a JSON string"))
}

/// Appends a JSON string as `double_quote` of the server does.
pub(crate) fn write_quoted(out: &mut Vec<u8>, text: &[u8]) {
    out.push(b'"');
    for &byte in text {
        match byte {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            0x08 => out.extend_from_slice(b"\\b"),
            0x0C => out.extend_from_slice(b"\\f"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0..=0x1F => {
                const HEX: &[u8; 16] = b"0123456789abcdef";
                out.extend_from_slice(b"\\u00");
                out.extend_from_slice(&[HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]);
            }
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}
