//! GTID events of MySQL: the fixed form (33, 34) and the serialized one for tagged ids (42).

use crate::error::DecodeError;
use crate::gtid::{Gtid, Sid, Tag};
use crate::reader::Reader;

/// The ids of the fields in a tagged GTID event.
mod field {
    pub(super) const FLAGS: u64 = 0;
    pub(super) const UUID: u64 = 1;
    pub(super) const GNO: u64 = 2;
    pub(super) const TAG: u64 = 3;
    pub(super) const LAST_COMMITTED: u64 = 4;
    pub(super) const SEQUENCE_NUMBER: u64 = 5;
    pub(super) const IMMEDIATE_COMMIT_TIME: u64 = 6;
    pub(super) const ORIGINAL_COMMIT_TIME: u64 = 7;
    pub(super) const TRANSACTION_LENGTH: u64 = 8;
    pub(super) const IMMEDIATE_SERVER_VERSION: u64 = 9;
    pub(super) const ORIGINAL_SERVER_VERSION: u64 = 10;
    pub(super) const COMMIT_GROUP_TICKET: u64 = 11;
}

/// The beginning of a transaction on MySQL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MySqlGtidEvent {
    /// The transaction's id; `None` for an anonymous transaction.
    pub gtid: Option<Gtid>,
    /// Bit 0: the transaction may hold statement-format changes.
    pub flags: u8,
    /// The logical clock: the `sequence_number` of the latest transaction that must commit before this one
    /// starts.
    pub last_committed: u64,
    /// The logical timestamp of this transaction.
    pub sequence_number: u64,
    /// Commit time on the server that sent it, in microseconds since 1970; 0 when unknown.
    pub immediate_commit_us: u64,
    /// Commit time on the originating server; 0 when unknown.
    pub original_commit_us: u64,
    /// Size of the whole transaction in the file, with this event; 0 when unknown.
    pub transaction_length: u64,
}

impl MySqlGtidEvent {
    /// Decodes the fixed GTID event format of MySQL 5.6 to 8.2, which later versions still use for untagged
    /// GTIDs. The trailing fields are optional, because they were added over time.
    pub(crate) fn decode(reader: &mut Reader<'_>, anonymous: bool) -> Result<Self, DecodeError> {
        let flags = reader.u8()?;
        let sid: Sid = reader.array()?;
        let gno = reader.u64()?;
        let mut event = Self::empty(flags);
        if !anonymous {
            event.gtid = Some(Gtid::MySql { sid, tag: Tag::NONE, gno });
        }

        const LOGICAL_CLOCK: u8 = 2;
        if reader.is_empty() || reader.u8()? != LOGICAL_CLOCK {
            return Ok(event);
        }
        event.last_committed = reader.u64()?;
        event.sequence_number = reader.u64()?;

        if reader.remaining() >= 7 {
            // If the top bit is set, the original commit time follows. Otherwise it equals the immediate
            // commit time.
            let raw = reader.uint_le(7)?;
            event.immediate_commit_us = raw & !(1 << 55);
            event.original_commit_us =
                if raw >> 55 != 0 { reader.uint_le(7)? } else { event.immediate_commit_us };
            if !reader.is_empty() {
                event.transaction_length = reader.lenenc()?;
            }
        }
        Ok(event)
    }

    /// Decodes a tagged GTID event. It consists of a version, a size, the id of the last mandatory field, and
    /// numbered fields.
    pub(crate) fn decode_tagged(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let at = reader.offset();
        let start = reader.remaining();
        let version = reader.u8()?;
        if version >> 1 != 1 {
            return Err(DecodeError::unsupported(
                at,
                "GTID event serialisation version",
                u64::from(version >> 1),
            ));
        }

        let size = reader.varlen()?;
        let last_needed = reader.varlen()?;
        let used = (start - reader.remaining()) as u64;
        let fields_at = reader.offset();
        let len =
            size.checked_sub(used).ok_or_else(|| DecodeError::invalid(at, "size of a tagged GTID event"))?;
        let mut fields = Reader::with_base(reader.take_u64(len)?, fields_at);

        let mut event = Self::empty(0);
        let mut sid: Option<Sid> = None;
        let mut gno = 0;
        let mut tag = Tag::NONE;
        let mut original_commit_us = None;
        while !fields.is_empty() {
            let at = fields.offset();
            let invalid = |what| DecodeError::invalid(at, what);
            let positive = |n: i64| u64::try_from(n).map_err(|_| invalid("negative number in a GTID event"));
            match fields.varlen()? {
                field::FLAGS => event.flags = fields.varlen()? as u8,
                field::UUID => {
                    let mut bytes = [0u8; 16];
                    for byte in &mut bytes {
                        *byte = u8::try_from(fields.varlen()?)
                            .map_err(|_| invalid("server UUID in a GTID event"))?;
                    }
                    sid = Some(bytes);
                }
                field::GNO => gno = positive(fields.varlen_signed()?)?,
                field::TAG => {
                    let len = fields.varlen()?;
                    let text = std::str::from_utf8(fields.take_u64(len)?).map_err(|_| invalid("GTID tag"))?;
                    tag = Tag::new(text).map_err(|_| invalid("GTID tag"))?;
                }
                field::LAST_COMMITTED => event.last_committed = positive(fields.varlen_signed()?)?,
                field::SEQUENCE_NUMBER => event.sequence_number = positive(fields.varlen_signed()?)?,
                field::IMMEDIATE_COMMIT_TIME => event.immediate_commit_us = fields.varlen()?,
                field::ORIGINAL_COMMIT_TIME => original_commit_us = Some(fields.varlen()?),
                field::TRANSACTION_LENGTH => event.transaction_length = fields.varlen()?,
                field::IMMEDIATE_SERVER_VERSION
                | field::ORIGINAL_SERVER_VERSION
                | field::COMMIT_GROUP_TICKET => {
                    fields.varlen()?;
                }
                // An unknown field has no length, so the rest cannot be read. The rest may be skipped if the
                // server marked it as optional.
                other if other > last_needed => break,
                other => return Err(DecodeError::unsupported(at, "GTID field", other)),
            }
        }

        let sid =
            sid.ok_or_else(|| DecodeError::invalid(fields_at, "GTID event: the server UUID is missing"))?;
        event.original_commit_us = original_commit_us.unwrap_or(event.immediate_commit_us);
        event.gtid = Some(Gtid::MySql { sid, tag, gno });
        Ok(event)
    }

    /// Creates an event without a GTID, in which all numbers except `flags` are 0.
    fn empty(flags: u8) -> Self {
        Self {
            gtid: None,
            flags,
            last_committed: 0,
            sequence_number: 0,
            immediate_commit_us: 0,
            original_commit_us: 0,
            transaction_length: 0,
        }
    }
}
