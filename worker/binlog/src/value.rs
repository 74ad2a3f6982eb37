//! Column values.

use std::io::Read;

use crate::decimal::Decimal;
use crate::error::{DecodeError, DecodeErrorKind};
use crate::reader::Reader;

/// One column value of a row image; bytes are borrowed from the event.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Value<'a> {
    /// NULL.
    Null,
    /// A signed integer of any width.
    Int(i64),
    /// An unsigned integer.
    UInt(u64),
    /// FLOAT.
    Float(f32),
    /// DOUBLE.
    Double(f64),
    /// DECIMAL.
    Decimal(Decimal<'a>),
    /// Character and binary strings, TEXT and BLOB: the stored bytes. BINARY(n) comes without its
    /// trailing zero bytes.
    Bytes(&'a [u8]),
    /// A compressed value of a MariaDB COMPRESSED column, which [`inflate_column`] decompresses.
    CompressedBytes(&'a [u8]),
    /// BIT.
    Bit(u64),
    /// ENUM: the index from 1; 0 is the error value `''`.
    Enum(u16),
    /// SET: the lowest bit is the first label.
    Set(u64),
    /// YEAR: 0 is the year `0000`.
    Year(u16),
    /// DATE; parts may be zero.
    Date {
        /// Year.
        y: u16,
        /// Month.
        m: u8,
        /// Day.
        d: u8,
    },
    /// TIME.
    Time {
        /// Sign.
        negative: bool,
        /// Hours, up to 838.
        h: u16,
        /// Minutes.
        m: u8,
        /// Seconds.
        s: u8,
        /// Microseconds.
        micros: u32,
        /// Fraction digits of the column.
        fsp: u8,
    },
    /// DATETIME; parts may be zero.
    DateTime {
        /// Year.
        y: u16,
        /// Month.
        mo: u8,
        /// Day.
        d: u8,
        /// Hour.
        h: u8,
        /// Minute.
        mi: u8,
        /// Second.
        s: u8,
        /// Microseconds.
        micros: u32,
        /// Fraction digits of the column.
        fsp: u8,
    },
    /// TIMESTAMP in UTC; 0 seconds and 0 microseconds are `0000-00-00 00:00:00`.
    Timestamp {
        /// Seconds since 1970.
        secs: u32,
        /// Microseconds.
        micros: u32,
        /// Fraction digits of the column.
        fsp: u8,
    },
    /// MySQL's binary JSON: print with [`crate::jsonb_to_text`].
    Json(&'a [u8]),
    /// A partial JSON update: the previous value and its diffs. [`crate::changed_json_to_text`] prints the
    /// new value.
    ChangedJson {
        /// MySQL's binary JSON.
        before: &'a [u8],
        /// The changes in the event's form.
        diffs: &'a [u8],
    },
    /// SRID (4 bytes) and WKB.
    Geometry(&'a [u8]),
    /// Little-endian 32-bit floats.
    Vector(&'a [u8]),
}

/// The size limit of a decompressed value or event body, which is the largest `max_allowed_packet`.
pub(crate) const MAX_INFLATED_BYTES: u64 = 1 << 30;

/// Decompresses [`Value::CompressedBytes`]: a byte (method, raw-deflate flag, size of the length), the
/// length big-endian, the compressed data (MariaDB `field_comp.cc`).
pub fn inflate_column(bytes: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut reader = Reader::new(bytes);
    let head = reader.u8()?;
    if head >> 4 != 8 {
        return Err(DecodeError::unsupported(0, "column compression method", u64::from(head >> 4)));
    }

    let len = reader.uint_be(usize::from(head & 7))?;
    let at = reader.offset();
    let data = reader.rest();
    if head & 8 == 0 {
        inflate(flate2::read::ZlibDecoder::new(data), len, data.len(), at)
    } else {
        inflate(flate2::read::DeflateDecoder::new(data), len, data.len(), at)
    }
}

/// Decompresses exactly `len` bytes from an input of `compressed` bytes at offset `at`. Deflate expands data
/// at most 1032 times, so an implausible `len` is rejected before memory is allocated.
pub(crate) fn inflate(
    mut decoder: impl Read,
    len: u64,
    compressed: usize,
    at: usize,
) -> Result<Vec<u8>, DecodeError> {
    let fail = |what: String| DecodeError::new(at, DecodeErrorKind::Decompress(what));
    if len > MAX_INFLATED_BYTES || len > (compressed as u64).saturating_mul(1100) {
        return Err(fail(format!(
            "the declared size of {len} bytes is too large for {compressed} compressed bytes"
        )));
    }

    let mut out = Vec::with_capacity(len as usize);
    decoder.by_ref().take(len + 1).read_to_end(&mut out).map_err(|e| fail(e.to_string()))?;
    if out.len() as u64 != len {
        return Err(fail(format!("the result has {} bytes instead of the declared {len}", out.len())));
    }
    Ok(out)
}
