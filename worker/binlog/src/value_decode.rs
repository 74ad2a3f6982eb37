//! Decodes a single column value of a row image.

use crate::column::ColumnType;
use crate::decimal::Decimal;
use crate::error::DecodeError;
use crate::reader::Reader;
use crate::value::Value;
use crate::{old_temporal, temporal};

/// Converts an integer of `bits` bits to a 64-bit value, with sign extension unless it is `unsigned`.
#[inline]
fn widen_integer<'a>(raw: u64, bits: u32, unsigned: bool) -> Value<'a> {
    if unsigned { Value::UInt(raw) } else { Value::Int(((raw << (64 - bits)) as i64) >> (64 - bits)) }
}

/// Reads a CHAR or VARCHAR value. Its length prefix has two bytes if the column can hold more than 255 bytes,
/// and one byte otherwise.
#[inline]
fn read_string<'a>(reader: &mut Reader<'a>, max_bytes: u16) -> Result<&'a [u8], DecodeError> {
    let len = if max_bytes < 256 { usize::from(reader.u8()?) } else { usize::from(reader.u16()?) };
    reader.take(len)
}

/// Reads a value whose length prefix has `length_bytes` bytes.
#[inline]
fn read_blob<'a>(reader: &mut Reader<'a>, length_bytes: u8) -> Result<&'a [u8], DecodeError> {
    let len = reader.uint_le(usize::from(length_bytes))?;
    reader.take_u64(len)
}

/// Wraps the stored bytes of a MariaDB COMPRESSED column as a value. Method 0 in the first byte means that
/// the rest is not compressed.
fn maybe_compressed(bytes: &[u8]) -> Value<'_> {
    match bytes.split_first() {
        None => Value::Bytes(bytes),
        Some((head, plain)) if head >> 4 == 0 => Value::Bytes(plain),
        Some(_) => Value::CompressedBytes(bytes),
    }
}

/// Reads a non-NULL column value from a row image. `old_decimals` is the fractional seconds precision of a
/// temporal column in the format before MySQL 5.6.
#[inline]
pub(crate) fn read_value<'a>(
    reader: &mut Reader<'a>,
    kind: ColumnType,
    unsigned: bool,
    old_decimals: u8,
) -> Result<Value<'a>, DecodeError> {
    Ok(match kind {
        ColumnType::Null => Value::Null,
        ColumnType::Tiny => widen_integer(u64::from(reader.u8()?), 8, unsigned),
        ColumnType::Short => widen_integer(u64::from(reader.u16()?), 16, unsigned),
        ColumnType::Int24 => widen_integer(reader.uint_le(3)?, 24, unsigned),
        ColumnType::Long => widen_integer(u64::from(reader.u32()?), 32, unsigned),
        ColumnType::LongLong => widen_integer(reader.u64()?, 64, unsigned),
        ColumnType::Float => Value::Float(f32::from_le_bytes(reader.array()?)),
        ColumnType::Double => Value::Double(f64::from_le_bytes(reader.array()?)),
        ColumnType::Decimal { precision, scale } => Value::Decimal(Decimal::read(reader, precision, scale)?),
        ColumnType::Year => match reader.u8()? {
            0 => Value::Year(0),
            n => Value::Year(1900 + u16::from(n)),
        },
        ColumnType::Date => temporal::read_date(reader)?,
        ColumnType::OldTime => old_temporal::read_time(reader, old_decimals)?,
        ColumnType::OldDateTime => old_temporal::read_datetime(reader, old_decimals)?,
        ColumnType::OldTimestamp => old_temporal::read_timestamp(reader, old_decimals)?,
        ColumnType::Time { fsp } => temporal::read_time(reader, fsp)?,
        ColumnType::DateTime { fsp } => temporal::read_datetime(reader, fsp)?,
        ColumnType::Timestamp { fsp } => temporal::read_timestamp(reader, fsp)?,
        ColumnType::VarChar { max_bytes } | ColumnType::Char { max_bytes } => {
            Value::Bytes(read_string(reader, max_bytes)?)
        }
        ColumnType::Blob { length_bytes } => Value::Bytes(read_blob(reader, length_bytes)?),
        ColumnType::Json { length_bytes } => Value::Json(read_blob(reader, length_bytes)?),
        ColumnType::Geometry { length_bytes } => Value::Geometry(read_blob(reader, length_bytes)?),
        ColumnType::Vector { length_bytes } => Value::Vector(read_blob(reader, length_bytes)?),
        ColumnType::Bit { bits } => Value::Bit(reader.uint_be(usize::from(bits).div_ceil(8))?),
        ColumnType::Enum { bytes } => Value::Enum(reader.uint_le(usize::from(bytes))? as u16),
        ColumnType::Set { bytes } => Value::Set(reader.uint_le(usize::from(bytes))?),
        ColumnType::VarCharCompressed { max_bytes } => maybe_compressed(read_string(reader, max_bytes)?),
        ColumnType::BlobCompressed { length_bytes } => maybe_compressed(read_blob(reader, length_bytes)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(bytes: &[u8], kind: ColumnType, unsigned: bool) -> Value<'_> {
        read_value(&mut Reader::new(bytes), kind, unsigned, 0).unwrap()
    }

    #[test]
    fn integers_keep_their_sign() {
        assert_eq!(one(&[0xFF, 0xFF, 0xFF], ColumnType::Int24, false), Value::Int(-1));
        assert_eq!(one(&[0, 0, 0x80], ColumnType::Int24, false), Value::Int(-8_388_608));
        assert_eq!(one(&[0xFF, 0xFF, 0xFF], ColumnType::Int24, true), Value::UInt(16_777_215));
        assert_eq!(one(&[0x80], ColumnType::Tiny, false), Value::Int(-128));
        assert_eq!(one(&[0xFF; 8], ColumnType::LongLong, true), Value::UInt(u64::MAX));
        assert_eq!(one(&[0xFF; 8], ColumnType::LongLong, false), Value::Int(-1));
    }

    #[test]
    fn year_zero_is_zero() {
        assert_eq!(one(&[0], ColumnType::Year, false), Value::Year(0));
        assert_eq!(one(&[255], ColumnType::Year, false), Value::Year(2155));
    }

    #[test]
    fn bits_are_big_endian() {
        assert_eq!(one(&[1, 2], ColumnType::Bit { bits: 10 }, false), Value::Bit(0x102));
    }
}
