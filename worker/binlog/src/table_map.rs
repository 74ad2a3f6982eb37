//! TABLE_MAP events, which map a table id to a table name and column types.

use crate::column::{ColumnMeta, ColumnType};
use crate::error::DecodeError;
use crate::flavor::Flavor;
use crate::reader::Reader;
use crate::table_metadata::{self, KeyPart};

/// The maximum number of columns in a MySQL or MariaDB table.
const MAX_COLUMNS: u64 = 4096;

/// The name and the columns of a table, as logged for one statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableMap {
    /// The id by which the statement's row events refer to the table.
    pub table_id: u64,
    /// Flags as sent.
    pub flags: u16,
    /// Schema name, UTF-8.
    pub schema: Box<[u8]>,
    /// Table name, UTF-8.
    pub table: Box<[u8]>,
    /// Columns in table order, without the hidden columns of functional keys.
    pub columns: Box<[ColumnMeta]>,
    /// Primary key in key order (with `binlog_row_metadata=FULL` and a primary key).
    pub primary_key: Option<Box<[KeyPart]>>,
    /// The error if the column types could not be decoded, in which case `columns` is empty. It affects only
    /// callers that need the table's rows.
    pub columns_error: Option<DecodeError>,
    /// The error if the optional metadata could not be decoded, in which case all of it is ignored.
    pub metadata_error: Option<DecodeError>,
}

impl TableMap {
    /// Returns the schema name for messages, replacing invalid UTF-8.
    pub fn schema_lossy(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.schema)
    }

    /// Returns the table name for messages, replacing invalid UTF-8.
    pub fn table_lossy(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.table)
    }

    /// Decodes the body of a TABLE_MAP event. Errors in the columns or the optional metadata are stored in
    /// the result instead of being returned.
    pub(crate) fn decode(reader: &mut Reader<'_>, flavor: Flavor) -> Result<Self, DecodeError> {
        let mut map = Self {
            table_id: reader.uint_le(6)?,
            flags: reader.u16()?,
            schema: read_name(reader)?,
            table: read_name(reader)?,
            columns: Box::default(),
            primary_key: None,
            columns_error: None,
            metadata_error: None,
        };

        match read_columns(reader) {
            Ok(columns) => map.columns = columns,
            Err(error) => {
                map.columns_error = Some(error);
                return Ok(map);
            }
        }

        match table_metadata::read(reader, &mut map.columns, flavor) {
            Ok(key) => map.primary_key = key,
            Err(error) => {
                for column in &mut map.columns {
                    column.clear_optional_metadata();
                }
                map.metadata_error = Some(error);
            }
        }
        Ok(map)
    }
}

/// Reads the type, the type metadata and the nullability of each column in a table map.
fn read_columns(reader: &mut Reader<'_>) -> Result<Box<[ColumnMeta]>, DecodeError> {
    let at = reader.offset();
    let count = reader.lenenc()?;
    if count > MAX_COLUMNS {
        return Err(DecodeError::invalid(at, "column count in the table map"));
    }

    let types = reader.take_u64(count)?;
    let meta_len = reader.lenenc()?;
    let meta_at = reader.offset();
    let mut meta = Reader::with_base(reader.take_u64(meta_len)?, meta_at);
    let nulls = reader.take(types.len().div_ceil(8))?;

    let mut columns = Vec::with_capacity(types.len());
    for (i, &type_code) in types.iter().enumerate() {
        let (kind, raw) = ColumnType::read(type_code, &mut meta)?;
        let nullable = nulls[i / 8] & (1 << (i % 8)) != 0;
        columns.push(ColumnMeta::new(type_code, raw, kind, nullable));
    }
    Ok(columns.into_boxed_slice())
}

/// Reads a database or table name, which has a one-byte length and a terminating NUL.
fn read_name(reader: &mut Reader<'_>) -> Result<Box<[u8]>, DecodeError> {
    let len = usize::from(reader.u8()?);
    let bytes = reader.take(len)?;
    let at = reader.offset();
    match reader.u8()? {
        0 => Ok(bytes.into()),
        _ => Err(DecodeError::invalid(at, "terminator of a database or table name")),
    }
}

#[cfg(test)]
mod tests;
