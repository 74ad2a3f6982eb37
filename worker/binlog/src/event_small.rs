//! Decoding of the small events.

use crate::checksum::{CHECKSUM_LEN, ChecksumAlgorithm};
use crate::error::DecodeError;
use crate::event::{
    FormatDescription, IncidentEvent, IntVar, PayloadEvent, RandEvent, RotateEvent, UserVar, XaPrepare,
};
use crate::header::HEADER_LEN;
use crate::reader::Reader;

impl FormatDescription {
    /// Decodes a format description from a body that still includes the checksum. The last five bytes are the
    /// algorithm and a checksum field, which is present even if checksums are off.
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let at = reader.offset();
        let binlog_version = reader.u16()?;
        if binlog_version != 4 {
            return Err(DecodeError::unsupported(at, "binlog version", u64::from(binlog_version)));
        }

        let version = reader.take(50)?;
        let end = version.iter().position(|b| *b == 0).unwrap_or(version.len());
        let server_version = String::from_utf8_lossy(&version[..end]).into_owned();
        let created = reader.u32()?;

        let at = reader.offset();
        if usize::from(reader.u8()?) != HEADER_LEN {
            return Err(DecodeError::invalid(at, "header length"));
        }

        let lengths = reader.remaining().checked_sub(1 + CHECKSUM_LEN);
        let post_header =
            reader.take(lengths.ok_or_else(|| DecodeError::invalid(at, "format description"))?)?;
        // Entry 18 is the post-header length of TABLE_MAP. It is 8 since MySQL 5.1.4 introduced six-byte
        // table ids.
        if post_header.get(18).is_some_and(|n| *n != 8) {
            return Err(DecodeError::invalid(at, "table map header length"));
        }

        let at = reader.offset();
        let checksum = ChecksumAlgorithm::from_code(reader.u8()?, at)?;
        Ok(Self { binlog_version, server_version, created, checksum })
    }
}

impl<'a> RotateEvent<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(Self { position: reader.u64()?, file: reader.rest() })
    }
}

impl<'a> XaPrepare<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let one_phase = reader.u8()? != 0;
        let format_id = reader.u32()? as i32;
        let gtrid_len = reader.u32()?;
        let bqual_len = reader.u32()?;
        Ok(Self {
            one_phase,
            format_id,
            gtrid: reader.take_u64(u64::from(gtrid_len))?,
            bqual: reader.take_u64(u64::from(bqual_len))?,
        })
    }
}

impl IntVar {
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { kind: reader.u8()?, value: reader.u64()? })
    }
}

impl RandEvent {
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { seed1: reader.u64()?, seed2: reader.u64()? })
    }
}

impl<'a> UserVar<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let name_len = reader.u32()?;
        let name = reader.take_u64(u64::from(name_len))?;
        if reader.u8()? != 0 {
            return Ok(Self { name, value: None });
        }

        let kind = reader.u8()?;
        let charset = reader.u32()?;
        let len = reader.u32()?;
        Ok(Self { name, value: Some((kind, charset, reader.take_u64(u64::from(len))?)) })
    }
}

impl<'a> PayloadEvent<'a> {
    /// Decodes a TRANSACTION_PAYLOAD event without decompressing it.
    pub(crate) fn decode(
        reader: &mut Reader<'a>,
        checksum: Option<ChecksumAlgorithm>,
    ) -> Result<Self, DecodeError> {
        let (event, size) = Self::decode_fields(reader, checksum)?;
        Ok(Self { data: reader.take_u64(size)?, ..event })
    }

    /// Decodes the type-length-value fields that precede the data and end with type 0. Returns the event without its
    /// data, and the size of the data.
    pub(crate) fn decode_fields(
        reader: &mut Reader<'_>,
        checksum: Option<ChecksumAlgorithm>,
    ) -> Result<(Self, u64), DecodeError> {
        const END: u64 = 0;
        const PAYLOAD_SIZE: u64 = 1;
        const COMPRESSION_TYPE: u64 = 2;
        const UNCOMPRESSED_SIZE: u64 = 3;

        let checksum = checksum.unwrap_or(ChecksumAlgorithm::None);
        let mut size = None;
        // The default means that the data is not compressed.
        let mut compression = 255;
        let mut uncompressed_size = 0;
        loop {
            let at = reader.offset();
            let field = reader.lenenc()?;
            if field == END {
                break;
            }
            let len = reader.lenenc()?;
            let value_at = reader.offset();
            let mut value = Reader::with_base(reader.take_u64(len)?, value_at);
            match field {
                PAYLOAD_SIZE => size = Some(value.lenenc()?),
                COMPRESSION_TYPE => compression = value.lenenc()?,
                UNCOMPRESSED_SIZE => uncompressed_size = value.lenenc()?,
                other => {
                    return Err(DecodeError::unsupported(at, "compressed transaction header field", other));
                }
            }
        }

        let at = reader.offset();
        let size =
            size.ok_or_else(|| DecodeError::invalid(at, "compressed transaction: the size is missing"))?;
        Ok((Self { compression, uncompressed_size, checksum, data: &[] }, size))
    }
}

impl<'a> IncidentEvent<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let code = reader.u16()?;
        let message = if reader.is_empty() {
            &[][..]
        } else {
            let len = usize::from(reader.u8()?);
            reader.take(len)?
        };
        Ok(Self { code, message: String::from_utf8_lossy(message) })
    }
}
