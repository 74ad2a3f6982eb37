//! The optional fields at the end of a TABLE_MAP event (`Table_map_event::Optional_metadata_fields`).

use crate::column::{ColumnMeta, ColumnType};
use crate::error::DecodeError;
use crate::flavor::Flavor;
use crate::reader::Reader;

/// The types of the optional fields.
mod field_code {
    pub(super) const SIGNEDNESS: u8 = 1;
    pub(super) const DEFAULT_CHARSET: u8 = 2;
    pub(super) const COLUMN_CHARSET: u8 = 3;
    pub(super) const COLUMN_NAME: u8 = 4;
    pub(super) const SET_STR_VALUE: u8 = 5;
    pub(super) const ENUM_STR_VALUE: u8 = 6;
    pub(super) const GEOMETRY_TYPE: u8 = 7;
    pub(super) const SIMPLE_PRIMARY_KEY: u8 = 8;
    pub(super) const PRIMARY_KEY_WITH_PREFIX: u8 = 9;
    pub(super) const ENUM_AND_SET_DEFAULT_CHARSET: u8 = 10;
    pub(super) const ENUM_AND_SET_COLUMN_CHARSET: u8 = 11;
    pub(super) const COLUMN_VISIBILITY: u8 = 12;
    pub(super) const VECTOR_DIMENSIONALITY: u8 = 13;
}

/// One column of a primary key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyPart {
    /// Index of the column in the table.
    pub column: u32,
    /// Length of the prefix in characters; 0 for the whole column.
    pub prefix: u32,
}

/// Reads the optional metadata of a table map into `columns`, and returns the primary key if it was logged.
/// Skips unknown field types, which newer servers may add.
pub(crate) fn read(
    reader: &mut Reader<'_>,
    columns: &mut [ColumnMeta],
    flavor: Flavor,
) -> Result<Option<Box<[KeyPart]>>, DecodeError> {
    use field_code::*;

    let mut key = None;
    let has_charset = |kind: ColumnType| kind.has_charset(flavor);
    while !reader.is_empty() {
        let field_type = reader.u8()?;
        let len = reader.lenenc()?;
        let at = reader.offset();
        let mut field = Reader::with_base(reader.take_u64(len)?, at);

        match field_type {
            SIGNEDNESS => read_signedness(&mut field, columns)?,
            DEFAULT_CHARSET => read_default_charset(&mut field, columns, has_charset)?,
            COLUMN_CHARSET => read_column_charsets(&mut field, columns, has_charset)?,
            COLUMN_NAME => {
                for column in columns.iter_mut() {
                    column.name = Some(read_lenenc_string(&mut field)?);
                }
            }
            SET_STR_VALUE => read_labels(&mut field, columns, |k| matches!(k, ColumnType::Set { .. }))?,
            ENUM_STR_VALUE => read_labels(&mut field, columns, |k| matches!(k, ColumnType::Enum { .. }))?,
            GEOMETRY_TYPE => {
                for column in columns.iter_mut().filter(|c| matches!(c.kind, ColumnType::Geometry { .. })) {
                    if field.is_empty() {
                        break;
                    }
                    column.geometry_type = Some(read_lenenc_u16(&mut field)?);
                }
            }
            SIMPLE_PRIMARY_KEY | PRIMARY_KEY_WITH_PREFIX => {
                let has_prefixes = field_type == PRIMARY_KEY_WITH_PREFIX;
                key = Some(read_primary_key(&mut field, columns.len(), has_prefixes)?);
            }
            ENUM_AND_SET_DEFAULT_CHARSET => {
                read_default_charset(&mut field, columns, ColumnType::is_enum_or_set)?
            }
            ENUM_AND_SET_COLUMN_CHARSET => {
                read_column_charsets(&mut field, columns, ColumnType::is_enum_or_set)?
            }
            COLUMN_VISIBILITY => {
                let bits = field.rest();
                for (i, column) in columns.iter_mut().enumerate() {
                    column.visible = msb_bit(bits, i);
                }
            }
            VECTOR_DIMENSIONALITY => {
                for column in columns.iter_mut().filter(|c| matches!(c.kind, ColumnType::Vector { .. })) {
                    let at = field.offset();
                    let n = field.lenenc()?;
                    column.vector_dimensions =
                        Some(u32::try_from(n).map_err(|_| DecodeError::invalid(at, "VECTOR dimensions"))?);
                }
            }
            _ => {}
        }
    }
    Ok(key)
}

/// Returns bit `i` of a bitmap whose most significant bits come first, or `None` if `i` is out of range.
fn msb_bit(bits: &[u8], i: usize) -> Option<bool> {
    bits.get(i / 8).map(|b| b & (0x80 >> (i % 8)) != 0)
}

/// Reads the SIGNEDNESS field into `columns`. It has one bit per numeric or YEAR column, and 1 means
/// UNSIGNED.
fn read_signedness(field: &mut Reader<'_>, columns: &mut [ColumnMeta]) -> Result<(), DecodeError> {
    let at = field.offset();
    let bits = field.rest();
    for (i, column) in columns.iter_mut().filter(|c| c.kind.is_numeric()).enumerate() {
        let bit = msb_bit(bits, i).ok_or_else(|| DecodeError::invalid(at, "signedness bits"))?;
        column.unsigned = Some(bit);
    }
    Ok(())
}

/// Reads a DEFAULT_CHARSET field into the columns that `applies_to` selects. The field has the most frequent
/// collation, followed by exceptions as pairs of an index among these columns and a collation.
fn read_default_charset(
    field: &mut Reader<'_>,
    columns: &mut [ColumnMeta],
    applies_to: impl Fn(ColumnType) -> bool,
) -> Result<(), DecodeError> {
    let default = read_lenenc_u16(field)?;
    let mut chosen: Vec<&mut ColumnMeta> = columns.iter_mut().filter(|c| applies_to(c.kind)).collect();
    for column in &mut chosen {
        column.charset = Some(default);
    }

    while !field.is_empty() {
        let at = field.offset();
        let index = field.lenenc()?;
        let charset = read_lenenc_u16(field)?;
        let column = usize::try_from(index)
            .ok()
            .and_then(|i| chosen.get_mut(i))
            .ok_or_else(|| DecodeError::invalid(at, "column index in the character set metadata"))?;
        column.charset = Some(charset);
    }
    Ok(())
}

/// Reads a COLUMN_CHARSET field, which has one collation for each column that `applies_to` selects.
fn read_column_charsets(
    field: &mut Reader<'_>,
    columns: &mut [ColumnMeta],
    applies_to: impl Fn(ColumnType) -> bool,
) -> Result<(), DecodeError> {
    for column in columns.iter_mut().filter(|c| applies_to(c.kind)) {
        column.charset = Some(read_lenenc_u16(field)?);
    }

    // If entries are left over, any collation may have been assigned to the wrong column.
    if !field.is_empty() {
        return Err(DecodeError::invalid(
            field.offset(),
            "character set metadata: it has more entries than there are character columns",
        ));
    }
    Ok(())
}

/// Reads the ENUM or SET labels of each column that `applies_to` selects.
fn read_labels(
    field: &mut Reader<'_>,
    columns: &mut [ColumnMeta],
    applies_to: impl Fn(ColumnType) -> bool,
) -> Result<(), DecodeError> {
    for column in columns.iter_mut().filter(|c| applies_to(c.kind)) {
        let count = field.lenenc()?;
        let mut list = Vec::new();
        for _ in 0..count {
            list.push(read_lenenc_string(field)?);
        }
        column.labels = Some(list.into_boxed_slice());
    }
    Ok(())
}

/// Reads the primary key field of a table map with `columns` columns. With `prefixes`, each key part has a
/// prefix length.
fn read_primary_key(
    field: &mut Reader<'_>,
    columns: usize,
    prefixes: bool,
) -> Result<Box<[KeyPart]>, DecodeError> {
    let mut key = Vec::new();
    while !field.is_empty() {
        let at = field.offset();
        let invalid = || DecodeError::invalid(at, "primary key column");
        let column = field.lenenc()?;
        if column >= columns as u64 {
            return Err(invalid());
        }
        let prefix = if prefixes { field.lenenc()? } else { 0 };
        key.push(KeyPart { column: column as u32, prefix: u32::try_from(prefix).map_err(|_| invalid())? });
    }
    Ok(key.into_boxed_slice())
}

fn read_lenenc_string(field: &mut Reader<'_>) -> Result<Box<[u8]>, DecodeError> {
    let len = field.lenenc()?;
    field.take_u64(len).map(Into::into)
}

fn read_lenenc_u16(field: &mut Reader<'_>) -> Result<u16, DecodeError> {
    let at = field.offset();
    u16::try_from(field.lenenc()?).map_err(|_| DecodeError::invalid(at, "collation or geometry type"))
}
