//! Iterates over the elements of objects and arrays in binary JSON.

use crate::error::DecodeError;
use crate::reader::Reader;

/// The type bytes of binary JSON. A small container has offsets of two bytes, and a large one of four.
pub(crate) mod json_type {
    pub(crate) const SMALL_OBJECT: u8 = 0x00;
    pub(crate) const LARGE_OBJECT: u8 = 0x01;
    pub(crate) const SMALL_ARRAY: u8 = 0x02;
    pub(crate) const LARGE_ARRAY: u8 = 0x03;
    pub(crate) const LITERAL: u8 = 0x04;
    pub(crate) const INT16: u8 = 0x05;
    pub(crate) const UINT16: u8 = 0x06;
    pub(crate) const INT32: u8 = 0x07;
    pub(crate) const UINT32: u8 = 0x08;
    pub(crate) const INT64: u8 = 0x09;
    pub(crate) const UINT64: u8 = 0x0A;
    pub(crate) const DOUBLE: u8 = 0x0B;
    pub(crate) const STRING: u8 = 0x0C;
    pub(crate) const OPAQUE: u8 = 0x0F;
}

/// An undecoded value inside a binary JSON document.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RawJsonValue<'a> {
    /// The type byte.
    pub kind: u8,
    /// The bytes of the value, possibly followed by other data.
    pub body: &'a [u8],
    /// Offset of `body` in the document.
    pub base: usize,
}

impl RawJsonValue<'_> {
    /// Returns whether the value is an object or an array.
    pub(crate) fn is_container(&self) -> bool {
        self.kind <= json_type::LARGE_ARRAY
    }
}

/// A member of an object, or a cell of an array.
pub(crate) struct JsonElement<'a> {
    /// `None` in an array.
    pub key: Option<&'a [u8]>,
    pub value: RawJsonValue<'a>,
}

/// The elements of an object or array.
#[derive(Debug)]
pub(crate) struct JsonElements<'a> {
    body: &'a [u8],
    base: usize,
    width: usize,
    object: bool,
    remaining: u64,
    keys: Reader<'a>,
    values: Reader<'a>,
}

impl<'a> JsonElements<'a> {
    /// Reads the header of a JSON object or array, and positions the iterator at the first element.
    pub(crate) fn open(stored: RawJsonValue<'a>) -> Result<Self, DecodeError> {
        let RawJsonValue { kind, body, base } = stored;
        let (object, width) = match kind {
            json_type::SMALL_OBJECT => (true, 2),
            json_type::LARGE_OBJECT => (true, 4),
            json_type::SMALL_ARRAY => (false, 2),
            json_type::LARGE_ARRAY => (false, 4),
            other => return Err(DecodeError::unsupported(base, "JSON container", u64::from(other))),
        };

        let mut reader = Reader::with_base(body, base);
        let remaining = reader.uint_le(width)?;
        let size = reader.uint_le(width)?;
        let at = reader.offset();
        let body = usize::try_from(size)
            .ok()
            .and_then(|n| body.get(..n))
            .ok_or_else(|| DecodeError::invalid(at, "size of a JSON container"))?;

        // The key entries follow the count and the size, and the value entries follow the key entries.
        let mut keys = Reader::with_base(body, base);
        keys.take(2 * width)?;
        let mut values = keys;
        if object {
            values.take_u64(remaining.saturating_mul(width as u64 + 2))?;
        }
        Ok(Self { body, base, width, object, remaining, keys, values })
    }

    pub(crate) fn is_object(&self) -> bool {
        self.object
    }

    /// Returns the next element, or `None` at the end.
    pub(crate) fn advance(&mut self) -> Result<Option<JsonElement<'a>>, DecodeError> {
        if self.remaining == 0 {
            return Ok(None);
        }
        self.remaining -= 1;
        let key = if self.object { Some(self.read_key()?) } else { None };
        Ok(Some(JsonElement { key, value: self.read_value_entry()? }))
    }

    /// Reads the next key entry of an object and returns the key to which it points.
    fn read_key(&mut self) -> Result<&'a [u8], DecodeError> {
        let at = self.keys.offset();
        let offset = self.keys.uint_le(self.width)?;
        let len = usize::from(self.keys.u16()?);
        slice_from(self.body, offset)
            .and_then(|b| b.get(..len))
            .ok_or_else(|| DecodeError::invalid(at, "JSON key"))
    }

    /// Reads the next value entry, which holds either a small value inline or the offset of the value.
    fn read_value_entry(&mut self) -> Result<RawJsonValue<'a>, DecodeError> {
        let kind = self.values.u8()?;
        let at = self.values.offset();
        let raw = self.values.take(self.width)?;
        let is_inlined = match kind {
            json_type::LITERAL | json_type::INT16 | json_type::UINT16 => true,
            json_type::INT32 | json_type::UINT32 => self.width == 4,
            _ => false,
        };
        if is_inlined {
            return Ok(RawJsonValue { kind, body: raw, base: at });
        }

        let offset = raw.iter().rev().fold(0u64, |n, b| (n << 8) | u64::from(*b));
        let invalid = || DecodeError::invalid(at, "offset of a JSON value");
        // An offset into the header would let a container hold itself.
        if offset < 2 * self.width as u64 {
            return Err(invalid());
        }
        let body = slice_from(self.body, offset).ok_or_else(invalid)?;
        Ok(RawJsonValue { kind, body, base: self.base + offset as usize })
    }
}

/// Returns `body[offset..]`, or `None` if the offset is out of bounds.
fn slice_from(body: &[u8], offset: u64) -> Option<&[u8]> {
    usize::try_from(offset).ok().and_then(|o| body.get(o..))
}
