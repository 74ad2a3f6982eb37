//! Opaque values inside binary JSON: SQL types that JSON itself does not have.

use crate::column::field_type::{DATE, DATETIME, NEWDECIMAL, TIME, TIMESTAMP};
use crate::decimal::Decimal;
use crate::error::DecodeError;
use crate::jsonb_string::write_quoted;
use crate::reader::Reader;
use crate::temporal::checked_micros;
use crate::value::Value;

/// Appends an opaque value as the server prints it: DECIMAL as a number, temporal values as strings
/// with six fraction digits, anything else as `"base64:typeN:..."`.
pub(crate) fn write_opaque(
    out: &mut Vec<u8>,
    field_type: u8,
    data: &[u8],
    offset: usize,
) -> Result<(), DecodeError> {
    let mut reader = Reader::with_base(data, offset);
    match field_type {
        NEWDECIMAL => {
            let [precision, scale] = reader.array::<2>()?;
            Decimal::read(&mut reader, precision, scale)?.write_text(out);
        }
        TIMESTAMP | DATE | TIME | DATETIME => {
            let value = read_packed_temporal(&mut reader, field_type)?;
            out.push(b'"');
            value.write_text(out)?;
            out.push(b'"');
        }
        other => {
            let mut text = format!("base64:type{other}:").into_bytes();
            push_base64(&mut text, data);
            write_quoted(out, &text);
        }
    }
    Ok(())
}

/// Reads a temporal value in the server's packed form of 64 bits. From the lowest bit, these have the microseconds
/// (24 bits), the second (6), the minute (6), the hour (5), the day (5), and `year * 13 + month`. The hours of a TIME
/// have 10 bits.
fn read_packed_temporal(reader: &mut Reader<'_>, field_type: u8) -> Result<Value<'static>, DecodeError> {
    let at = reader.offset();
    let packed = reader.u64()? as i64;
    let magnitude = packed.unsigned_abs();
    let micros = checked_micros(reader, (magnitude & 0xFF_FFFF) as u32)?;

    let hms = magnitude >> 24;
    let s = (hms & 63) as u8;
    let mi = ((hms >> 6) & 63) as u8;

    let ymd = hms >> 17;
    let d = (ymd & 31) as u8;
    let mo = ((ymd >> 5) % 13) as u8;
    let y = u16::try_from((ymd >> 5) / 13).map_err(|_| DecodeError::invalid(at, "JSON date"))?;

    Ok(match field_type {
        DATE => Value::Date { y, m: mo, d },
        TIME => {
            Value::Time { negative: packed < 0, h: ((hms >> 12) & 0x3FF) as u16, m: mi, s, micros, fsp: 6 }
        }
        _ => Value::DateTime { y, mo, d, h: ((hms >> 12) & 31) as u8, mi, s, micros, fsp: 6 },
    })
}

/// Appends `data` in Base64. Like the server, it breaks the line after every 76 characters, but not at the
/// end.
fn push_base64(out: &mut Vec<u8>, data: &[u8]) {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    for (i, chunk) in data.chunks(3).enumerate() {
        if i > 0 && i % 19 == 0 {
            out.push(b'\n');
        }
        let word = chunk.iter().fold(0u32, |n, b| (n << 8) | u32::from(*b)) << (8 * (3 - chunk.len()));
        for k in 0..4 {
            let digit = DIGITS[(word >> (18 - 6 * k)) as usize & 63];
            out.push(if k <= chunk.len() { digit } else { b'=' });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_pads() {
        for (bytes, want) in [("f", "Zg=="), ("fo", "Zm8="), ("foo", "Zm9v")] {
            let mut out = Vec::new();
            push_base64(&mut out, bytes.as_bytes());
            assert_eq!(String::from_utf8(out).unwrap(), want);
        }
    }
}
