//! The column types of a TABLE_MAP event.

use crate::error::DecodeError;
use crate::flavor::Flavor;
use crate::reader::Reader;

/// The servers' codes for column types (`enum_field_types`).
pub(crate) mod field_type {
    pub(crate) const TINY: u8 = 1;
    pub(crate) const SHORT: u8 = 2;
    pub(crate) const LONG: u8 = 3;
    pub(crate) const FLOAT: u8 = 4;
    pub(crate) const DOUBLE: u8 = 5;
    pub(crate) const NULL: u8 = 6;
    pub(crate) const TIMESTAMP: u8 = 7;
    pub(crate) const LONGLONG: u8 = 8;
    pub(crate) const INT24: u8 = 9;
    pub(crate) const DATE: u8 = 10;
    pub(crate) const TIME: u8 = 11;
    pub(crate) const DATETIME: u8 = 12;
    pub(crate) const YEAR: u8 = 13;
    pub(crate) const NEWDATE: u8 = 14;
    pub(crate) const VARCHAR: u8 = 15;
    pub(crate) const BIT: u8 = 16;
    pub(crate) const TIMESTAMP2: u8 = 17;
    pub(crate) const DATETIME2: u8 = 18;
    pub(crate) const TIME2: u8 = 19;
    pub(crate) const BLOB_COMPRESSED: u8 = 140;
    pub(crate) const VARCHAR_COMPRESSED: u8 = 141;
    pub(crate) const VECTOR: u8 = 242;
    pub(crate) const JSON: u8 = 245;
    pub(crate) const NEWDECIMAL: u8 = 246;
    pub(crate) const ENUM: u8 = 247;
    pub(crate) const SET: u8 = 248;
    pub(crate) const TINY_BLOB: u8 = 249;
    pub(crate) const MEDIUM_BLOB: u8 = 250;
    pub(crate) const LONG_BLOB: u8 = 251;
    pub(crate) const BLOB: u8 = 252;
    pub(crate) const VAR_STRING: u8 = 253;
    pub(crate) const STRING: u8 = 254;
    pub(crate) const GEOMETRY: u8 = 255;
}

/// A column's storage type, with the parameters that are needed to decode its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ColumnType {
    /// NULL only.
    Null,
    /// TINYINT, 1 byte.
    Tiny,
    /// SMALLINT, 2 bytes.
    Short,
    /// MEDIUMINT, 3 bytes.
    Int24,
    /// INT, 4 bytes.
    Long,
    /// BIGINT, 8 bytes.
    LongLong,
    /// FLOAT.
    Float,
    /// DOUBLE.
    Double,
    /// DECIMAL.
    Decimal {
        /// The total number of digits.
        precision: u8,
        /// The number of digits after the decimal point.
        scale: u8,
    },
    /// YEAR.
    Year,
    /// DATE.
    Date,
    /// TIME in the format of MySQL before 5.6, or of MariaDB with `mysql56_temporal_format=OFF`. Only the
    /// table definition has the fractional seconds precision.
    OldTime,
    /// DATETIME in the old format; see [`Self::OldTime`].
    OldDateTime,
    /// TIMESTAMP in the old format; see [`Self::OldTime`].
    OldTimestamp,
    /// TIME with `fsp` fraction digits.
    Time {
        /// 0 to 6.
        fsp: u8,
    },
    /// DATETIME with `fsp` fraction digits.
    DateTime {
        /// 0 to 6.
        fsp: u8,
    },
    /// TIMESTAMP with `fsp` fraction digits.
    Timestamp {
        /// 0 to 6.
        fsp: u8,
    },
    /// VARCHAR, VARBINARY.
    VarChar {
        /// Longest value in bytes.
        max_bytes: u16,
    },
    /// CHAR, BINARY; on MariaDB also UUID, INET4, INET6 in their stored bytes.
    Char {
        /// Longest value in bytes.
        max_bytes: u16,
    },
    /// BLOB and TEXT of all sizes.
    Blob {
        /// Bytes of the length prefix, 1 to 4.
        length_bytes: u8,
    },
    /// JSON of MySQL, in its binary form.
    Json {
        /// Bytes of the length prefix.
        length_bytes: u8,
    },
    /// GEOMETRY and its subtypes, stored as SRID and WKB.
    Geometry {
        /// Bytes of the length prefix.
        length_bytes: u8,
    },
    /// VECTOR of MySQL 9: little-endian floats.
    Vector {
        /// Bytes of the length prefix.
        length_bytes: u8,
    },
    /// BIT(n).
    Bit {
        /// 1 to 64.
        bits: u8,
    },
    /// ENUM.
    Enum {
        /// 1 or 2.
        bytes: u8,
    },
    /// SET.
    Set {
        /// 1 to 8.
        bytes: u8,
    },
    /// MariaDB VARCHAR .. COMPRESSED.
    VarCharCompressed {
        /// Longest value in bytes.
        max_bytes: u16,
    },
    /// MariaDB BLOB/TEXT .. COMPRESSED.
    BlobCompressed {
        /// Bytes of the length prefix.
        length_bytes: u8,
    },
}

impl ColumnType {
    /// Reads the metadata of one column from a table map. Returns the column type and the raw metadata.
    pub(crate) fn read(type_code: u8, meta: &mut Reader<'_>) -> Result<(Self, u16), DecodeError> {
        use field_type::*;

        let at = meta.offset();
        let invalid = |what| Err(DecodeError::invalid(at, what));
        let read_length_bytes = |meta: &mut Reader<'_>| match meta.u8()? {
            n @ 1..=4 => Ok(n),
            _ => Err(DecodeError::invalid(at, "length prefix size of a BLOB column")),
        };
        let read_fsp = |meta: &mut Reader<'_>| match meta.u8()? {
            n @ 0..=6 => Ok(n),
            _ => Err(DecodeError::invalid(at, "fractional seconds precision")),
        };

        match type_code {
            NULL => Ok((Self::Null, 0)),
            TINY => Ok((Self::Tiny, 0)),
            SHORT => Ok((Self::Short, 0)),
            INT24 => Ok((Self::Int24, 0)),
            LONG => Ok((Self::Long, 0)),
            LONGLONG => Ok((Self::LongLong, 0)),
            FLOAT => match meta.u8()? {
                4 => Ok((Self::Float, 4)),
                _ => invalid("size of FLOAT"),
            },
            DOUBLE => match meta.u8()? {
                8 => Ok((Self::Double, 8)),
                _ => invalid("size of DOUBLE"),
            },
            NEWDECIMAL => {
                let [precision, scale] = meta.array::<2>()?;
                if precision == 0 || precision > 65 || scale > precision {
                    return invalid("precision of DECIMAL");
                }
                Ok((Self::Decimal { precision, scale }, u16::from_be_bytes([precision, scale])))
            }
            BIT => {
                let [odd, bytes] = meta.array::<2>()?;
                let bits = u32::from(bytes) * 8 + u32::from(odd);
                if odd > 7 || !(1..=64).contains(&bits) {
                    return invalid("size of BIT");
                }
                Ok((Self::Bit { bits: bits as u8 }, u16::from_be_bytes([odd, bytes])))
            }

            YEAR => Ok((Self::Year, 0)),
            DATE | NEWDATE => Ok((Self::Date, 0)),
            TIMESTAMP => Ok((Self::OldTimestamp, 0)),
            TIME => Ok((Self::OldTime, 0)),
            DATETIME => Ok((Self::OldDateTime, 0)),
            TIMESTAMP2 => read_fsp(meta).map(|fsp| (Self::Timestamp { fsp }, fsp.into())),
            DATETIME2 => read_fsp(meta).map(|fsp| (Self::DateTime { fsp }, fsp.into())),
            TIME2 => read_fsp(meta).map(|fsp| (Self::Time { fsp }, fsp.into())),

            VARCHAR => meta.u16().map(|n| (Self::VarChar { max_bytes: n }, n)),
            VARCHAR_COMPRESSED => meta.u16().map(|n| (Self::VarCharCompressed { max_bytes: n }, n)),
            ENUM | SET | VAR_STRING | STRING => Self::read_fixed_string(meta),

            TINY_BLOB | MEDIUM_BLOB | LONG_BLOB | BLOB => {
                read_length_bytes(meta).map(|n| (Self::Blob { length_bytes: n }, n.into()))
            }
            BLOB_COMPRESSED => {
                read_length_bytes(meta).map(|n| (Self::BlobCompressed { length_bytes: n }, n.into()))
            }
            JSON => read_length_bytes(meta).map(|n| (Self::Json { length_bytes: n }, n.into())),
            GEOMETRY => read_length_bytes(meta).map(|n| (Self::Geometry { length_bytes: n }, n.into())),
            VECTOR => read_length_bytes(meta).map(|n| (Self::Vector { length_bytes: n }, n.into())),

            other => Err(DecodeError::unsupported(at, "column type", u64::from(other))),
        }
    }

    /// Reads the metadata of a CHAR, ENUM or SET column, whose first byte has the real type.
    fn read_fixed_string(meta: &mut Reader<'_>) -> Result<(Self, u16), DecodeError> {
        let at = meta.offset();
        let [first, low] = meta.array::<2>()?;
        let raw = u16::from_be_bytes([first, low]);

        // Lengths above 255 hide their upper two bits, inverted, in the type byte (bug 37426).
        let real_type = first | 0x30;
        let max_bytes = u16::from(low) | (u16::from((first & 0x30) ^ 0x30) << 4);

        match real_type {
            field_type::ENUM if matches!(low, 1 | 2) => Ok((Self::Enum { bytes: low }, raw)),
            field_type::SET if matches!(low, 1..=8) => Ok((Self::Set { bytes: low }, raw)),
            field_type::VAR_STRING | field_type::STRING => Ok((Self::Char { max_bytes }, raw)),
            _ => Err(DecodeError::invalid(at, "string type")),
        }
    }

    /// Returns whether the type has a bit in the SIGNEDNESS field of the table map.
    pub(crate) fn is_numeric(self) -> bool {
        matches!(
            self,
            Self::Tiny
                | Self::Short
                | Self::Int24
                | Self::Long
                | Self::LongLong
                | Self::Float
                | Self::Double
                | Self::Decimal { .. }
                | Self::Year
        )
    }

    /// Returns whether the type has an entry in the charset fields of the table map. This holds for strings,
    /// for VECTOR on MySQL (MariaDB logs it as VARBINARY) and for spatial types on MariaDB.
    pub(crate) fn has_charset(self, flavor: Flavor) -> bool {
        match self {
            Self::VarChar { .. }
            | Self::Char { .. }
            | Self::Blob { .. }
            | Self::VarCharCompressed { .. }
            | Self::BlobCompressed { .. }
            | Self::Vector { .. } => true,
            Self::Geometry { .. } => flavor == Flavor::MariaDb,
            _ => false,
        }
    }

    pub(crate) fn is_enum_or_set(self) -> bool {
        matches!(self, Self::Enum { .. } | Self::Set { .. })
    }
}

/// One column of a table map. Metadata that the server did not log is `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnMeta {
    /// The logged type code. ENUM, SET and CHAR all have code 254; `kind` distinguishes them.
    pub type_code: u8,
    /// The raw type metadata. Two-byte metadata is read as little-endian for VARCHAR, and as big-endian
    /// otherwise.
    pub meta: u16,
    /// The real type and its parameters.
    pub kind: ColumnType,
    /// Whether NULL is allowed.
    pub nullable: bool,
    /// Whether a numeric column is UNSIGNED. MySQL always logs this; MariaDB needs at least
    /// `binlog_row_metadata=MINIMAL`.
    pub unsigned: Option<bool>,
    /// The collation id of a character, ENUM or SET column, logged under the same conditions as `unsigned`.
    pub charset: Option<u16>,
    /// Name (with `binlog_row_metadata=FULL`).
    pub name: Option<Box<[u8]>>,
    /// Labels of ENUM and SET, in the column's charset (`binlog_row_metadata=FULL`).
    pub labels: Option<Box<[Box<[u8]>]>>,
    /// Geometry kind: 0 GEOMETRY, 1 POINT, 2 LINESTRING, ... (`binlog_row_metadata=MINIMAL` on MySQL).
    pub geometry_type: Option<u16>,
    /// Whether the column is visible (`binlog_row_metadata=FULL`, MySQL).
    pub visible: Option<bool>,
    /// Dimensions of a VECTOR (`binlog_row_metadata=FULL`, MySQL 9).
    pub vector_dimensions: Option<u32>,
}

impl ColumnMeta {
    /// Creates a column without optional metadata.
    pub(crate) fn new(type_code: u8, meta: u16, kind: ColumnType, nullable: bool) -> Self {
        Self {
            type_code,
            meta,
            kind,
            nullable,
            unsigned: None,
            charset: None,
            name: None,
            labels: None,
            geometry_type: None,
            visible: None,
            vector_dimensions: None,
        }
    }

    pub(crate) fn clear_optional_metadata(&mut self) {
        *self = Self::new(self.type_code, self.meta, self.kind, self.nullable);
    }
}
