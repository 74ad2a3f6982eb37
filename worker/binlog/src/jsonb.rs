//! MySQL's binary JSON, printed as the server prints it.
//!
//! Form: `sql-common/json_binary.h`. A document is a type byte and a value; objects and arrays begin
//! with their count of elements and size in bytes (2 or 4 bytes each), then key entries (offset and
//! length), value entries (type and offset, or the value itself when it is small).

use std::io::Write;

use crate::error::DecodeError;
use crate::jsonb_container::{JsonElements, RawJsonValue, json_type};
use crate::jsonb_opaque::write_opaque;
use crate::jsonb_string::{string_length, write_quoted};
use crate::reader::Reader;

/// Deepest nesting the server accepts.
pub(crate) const MAX_DEPTH: u32 = 100;

/// Appends the JSON text of a binary JSON document. Empty input is the JSON `null`.
///
/// # Errors
/// Fails if the document is corrupt. Overlapping values, which the server never writes, are rejected once the
/// text is longer than any valid document of this size could produce.
pub fn jsonb_to_text(data: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let Some((kind, body)) = data.split_first() else {
        out.extend_from_slice(b"null");
        return Ok(());
    };
    JsonPrinter::new(out, data.len()).write_value(RawJsonValue { kind: *kind, body, base: 1 }, 0)
}

/// Returns the JSON text of a binary JSON document; see [`jsonb_to_text`].
#[cfg(test)]
fn jsonb_to_string(data: &[u8]) -> Result<String, DecodeError> {
    let mut out = Vec::with_capacity(data.len() + data.len() / 2);
    jsonb_to_text(data, &mut out)?;
    String::from_utf8(out).map_err(|e| DecodeError::invalid(e.utf8_error().valid_up_to(), "UTF-8 in JSON"))
}

/// Prints binary JSON as text, and limits the output to what a valid document could produce.
pub(crate) struct JsonPrinter<'o> {
    out: &'o mut Vec<u8>,
    limit: usize,
}

impl<'o> JsonPrinter<'o> {
    /// Creates a printer whose output limit suits a binary document of `len` bytes.
    pub(crate) fn new(out: &'o mut Vec<u8>, len: usize) -> Self {
        let limit = out.len().saturating_add(len.saturating_mul(32)).saturating_add(256);
        Self { out, limit }
    }

    /// Prints a binary JSON value that is nested `depth` levels deep.
    pub(crate) fn write_value(&mut self, stored: RawJsonValue<'_>, depth: u32) -> Result<(), DecodeError> {
        let RawJsonValue { kind, body, base } = stored;
        let mut reader = Reader::with_base(body, base);
        if self.out.len() > self.limit {
            return Err(DecodeError::invalid(base, "JSON document: its values overlap"));
        }

        match kind {
            _ if stored.is_container() => self.write_container(stored, depth),
            json_type::LITERAL => self.write_literal(reader.u8()?, base),
            json_type::INT16 => self.write_number(reader.u16()? as i16),
            json_type::UINT16 => self.write_number(reader.u16()?),
            json_type::INT32 => self.write_number(reader.u32()? as i32),
            json_type::UINT32 => self.write_number(reader.u32()?),
            json_type::INT64 => self.write_number(reader.u64()? as i64),
            json_type::UINT64 => self.write_number(reader.u64()?),
            json_type::DOUBLE => self.write_double(f64::from_le_bytes(reader.array()?), base),
            json_type::STRING => {
                let len = string_length(&mut reader)?;
                let text = reader.take_u64(len)?;
                write_quoted(self.out, text);
                Ok(())
            }
            json_type::OPAQUE => {
                let field_type = reader.u8()?;
                let len = string_length(&mut reader)?;
                let at = reader.offset();
                write_opaque(self.out, field_type, reader.take_u64(len)?, at)
            }
            other => Err(DecodeError::unsupported(base, "JSON type", u64::from(other))),
        }
    }

    /// Prints a JSON object or array with its elements.
    fn write_container(&mut self, stored: RawJsonValue<'_>, depth: u32) -> Result<(), DecodeError> {
        if depth >= MAX_DEPTH {
            return Err(DecodeError::invalid(stored.base, "JSON document: it is nested too deeply"));
        }

        let mut elements = JsonElements::open(stored)?;
        let is_object = elements.is_object();
        self.write_bracket(if is_object { b'{' } else { b'[' });
        let mut index = 0;
        while let Some(element) = elements.advance()? {
            self.write_element_prefix(index, element.key);
            self.write_value(element.value, depth + 1)?;
            index += 1;
        }
        self.write_bracket(if is_object { b'}' } else { b']' });
        Ok(())
    }

    pub(crate) fn write_bracket(&mut self, bracket: u8) {
        self.out.push(bracket);
    }

    /// Prints the comma before the element with this index, unless it is the first, and then its key, if it has one.
    pub(crate) fn write_element_prefix(&mut self, index: usize, key: Option<&[u8]>) {
        if index > 0 {
            self.out.extend_from_slice(b", ");
        }
        if let Some(key) = key {
            write_quoted(self.out, key);
            self.out.extend_from_slice(b": ");
        }
    }

    /// Prints `null`, `true` or `false`. `base` is the offset to report for an invalid `code`.
    fn write_literal(&mut self, code: u8, base: usize) -> Result<(), DecodeError> {
        self.out.extend_from_slice(match code {
            0 => b"null",
            1 => b"true",
            2 => b"false",
            _ => return Err(DecodeError::invalid(base, "JSON literal")),
        });
        Ok(())
    }

    fn write_number(&mut self, value: impl std::fmt::Display) -> Result<(), DecodeError> {
        let written = write!(self.out, "{value}");
        debug_assert!(written.is_ok(), "writing to memory cannot fail");
        Ok(())
    }

    fn write_double(&mut self, value: f64, base: usize) -> Result<(), DecodeError> {
        if !value.is_finite() {
            return Err(DecodeError::invalid(base, "JSON number"));
        }
        push_json_double(self.out, value);
        Ok(())
    }
}

/// Prints a finite DOUBLE as MySQL 8 does in JSON: always with a point or an exponent, so that it is read back as a DOUBLE.
pub fn push_json_double(out: &mut Vec<u8>, value: f64) {
    // Like the server, and unlike `std`, `ryu` rounds a tie in the last digit to even.
    let mut buffer = ryu::Buffer::new();
    let magnitude = value.abs();
    let text = buffer.format_finite(magnitude);
    if value.is_sign_negative() {
        out.push(b'-');
    }

    // In two ranges, the server chooses another notation than `ryu`.
    if (1e15..1e16).contains(&magnitude) && value.fract() == 0.0 {
        out.extend_from_slice(format!("{magnitude:e}").as_bytes());
    } else if (1e-15..1e-4).contains(&magnitude)
        && let Some((digits, power)) = text.split_once("e-")
        && let Ok(power) = power.parse::<usize>()
    {
        out.extend_from_slice(&b"0.00000000000000"[..=power]);
        out.extend(digits.bytes().filter(u8::is_ascii_digit));
    } else {
        out.extend_from_slice(text.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_and_containers() {
        assert_eq!(jsonb_to_string(&[]).unwrap(), "null");
        assert_eq!(jsonb_to_string(&[4, 1]).unwrap(), "true");
        assert_eq!(jsonb_to_string(&[5, 0xFF, 0xFF]).unwrap(), "-1");
        assert_eq!(jsonb_to_string(b"\x0C\x03a\"b").unwrap(), r#""a\"b""#);
        // {"a": 1, "b": [true]}
        let doc = [
            0x00, 2, 0, 29, 0, 18, 0, 1, 0, 19, 0, 1, 0, 0x05, 1, 0, 0x02, 20, 0, b'a', b'b', 1, 0, 7, 0,
            0x04, 1, 0, 0, 0,
        ];
        assert_eq!(jsonb_to_string(&doc).unwrap(), r#"{"a": 1, "b": [true]}"#);
    }

    #[test]
    fn doubles_are_printed_as_mysql_prints_them() {
        for text in [
            "1.0",
            "-0.0",
            "100000000000000.0",
            "1e15",
            "1234567890123456.8",
            "1002173988150594.2",
            "-0.0000012",
            "0.000000000000001",
            "1e-16",
        ] {
            let doc = [[0x0B].as_slice(), &text.parse::<f64>().unwrap().to_le_bytes()].concat();
            assert_eq!(jsonb_to_string(&doc).unwrap(), text);
        }
    }

    #[test]
    fn self_referencing_document_is_rejected() {
        // An array whose elements all point at its own start or at each other.
        let mut doc = vec![0x02, 4, 0, 16, 0];
        for _ in 0..4 {
            doc.extend_from_slice(&[0x02, 4, 0]);
        }
        assert!(jsonb_to_string(&doc).is_err());
        let zero_offset = [0x02, 1, 0, 7, 0, 0x02, 0, 0];
        assert!(jsonb_to_string(&zero_offset).is_err());
    }
}
