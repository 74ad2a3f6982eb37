//! The common header of every binlog event.

use crate::error::DecodeError;
use crate::reader::Reader;

/// Size of the common header in bytes.
pub const HEADER_LEN: usize = 19;
/// The offsets of fields in the common header.
pub(crate) const TYPE_CODE_OFFSET: usize = 4;
pub(crate) const EVENT_SIZE_OFFSET: usize = 9;
pub(crate) const LOG_POS_OFFSET: usize = 13;

/// Event type codes (`mysql::binlog::event::Log_event_type`, MariaDB `Log_event_type`).
#[allow(missing_docs)]
pub mod type_code {
    pub const QUERY: u8 = 2;
    pub const STOP: u8 = 3;
    pub const ROTATE: u8 = 4;
    pub const INTVAR: u8 = 5;
    pub const APPEND_BLOCK: u8 = 9;
    pub const DELETE_FILE: u8 = 11;
    pub const RAND: u8 = 13;
    pub const USER_VAR: u8 = 14;
    pub const FORMAT_DESCRIPTION: u8 = 15;
    pub const XID: u8 = 16;
    pub const BEGIN_LOAD_QUERY: u8 = 17;
    pub const EXECUTE_LOAD_QUERY: u8 = 18;
    pub const TABLE_MAP: u8 = 19;
    pub const WRITE_ROWS_V1: u8 = 23;
    pub const UPDATE_ROWS_V1: u8 = 24;
    pub const DELETE_ROWS_V1: u8 = 25;
    pub const INCIDENT: u8 = 26;
    pub const HEARTBEAT: u8 = 27;
    pub const IGNORABLE: u8 = 28;
    pub const ROWS_QUERY: u8 = 29;
    pub const WRITE_ROWS: u8 = 30;
    pub const UPDATE_ROWS: u8 = 31;
    pub const DELETE_ROWS: u8 = 32;
    pub const GTID: u8 = 33;
    pub const ANONYMOUS_GTID: u8 = 34;
    pub const PREVIOUS_GTIDS: u8 = 35;
    pub const TRANSACTION_CONTEXT: u8 = 36;
    pub const VIEW_CHANGE: u8 = 37;
    pub const XA_PREPARE: u8 = 38;
    pub const PARTIAL_UPDATE_ROWS: u8 = 39;
    pub const TRANSACTION_PAYLOAD: u8 = 40;
    pub const HEARTBEAT_V2: u8 = 41;
    pub const GTID_TAGGED: u8 = 42;
    pub const MARIA_ANNOTATE_ROWS: u8 = 160;
    pub const MARIA_BINLOG_CHECKPOINT: u8 = 161;
    pub const MARIA_GTID: u8 = 162;
    pub const MARIA_GTID_LIST: u8 = 163;
    pub const MARIA_START_ENCRYPTION: u8 = 164;
    pub const MARIA_QUERY_COMPRESSED: u8 = 165;
    pub const MARIA_WRITE_ROWS_COMPRESSED_V1: u8 = 166;
    pub const MARIA_UPDATE_ROWS_COMPRESSED_V1: u8 = 167;
    pub const MARIA_DELETE_ROWS_COMPRESSED_V1: u8 = 168;
    pub const MARIA_WRITE_ROWS_COMPRESSED: u8 = 169;
    pub const MARIA_UPDATE_ROWS_COMPRESSED: u8 = 170;
    pub const MARIA_DELETE_ROWS_COMPRESSED: u8 = 171;
    pub const MARIA_PARTIAL_ROW_DATA: u8 = 172;
}

/// Bits of [`EventHeader::flags`].
pub mod header_flags {
    /// The file was not closed properly, or is still being written.
    pub const BINLOG_IN_USE: u16 = 0x1;
    /// The server generated the event for this stream. It is not in the binlog file and must not advance the
    /// position.
    pub const ARTIFICIAL: u16 = 0x20;
    /// A replica that does not know the type may skip the event.
    pub const IGNORABLE: u16 = 0x80;
}

/// The first 19 bytes of every event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventHeader {
    /// The start time of the statement on the originating server, in Unix seconds; 0 in artificial events.
    pub timestamp: u32,
    /// One of [`type_code`], or something newer.
    pub type_code: u8,
    /// `server_id` of the server where the event was first written.
    pub server_id: u32,
    /// Size of the whole event in bytes with header and checksum.
    pub event_size: u32,
    /// Where the next event begins in the source's file, modulo 4 GiB; 0 in artificial events.
    pub log_pos: u32,
    /// Bits of [`header_flags`].
    pub flags: u16,
}

impl EventHeader {
    /// Parses the header in the first 19 bytes of an event.
    pub fn parse(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        Ok(Self {
            timestamp: reader.u32()?,
            type_code: reader.u8()?,
            server_id: reader.u32()?,
            event_size: reader.u32()?,
            log_pos: reader.u32()?,
            flags: reader.u16()?,
        })
    }

    /// Returns whether the server generated the event for this stream instead of reading it from a binlog
    /// file.
    pub fn is_artificial(&self) -> bool {
        self.flags & header_flags::ARTIFICIAL != 0
    }

    /// Returns the lower 32 bits of the next event's position, or `None` if this event is artificial or has
    /// no position.
    pub fn next_position(&self) -> Option<u32> {
        (self.log_pos != 0 && !self.is_artificial()).then_some(self.log_pos)
    }

    /// Returns the lower 32 bits of the event's end position, or `None` if the event does not advance the
    /// position in the file.
    ///
    /// `log_pos` is 0 at a multiple of 4 GiB, and inside MariaDB transactions with
    /// `binlog_legacy_event_pos=OFF` (the default since 11.4). The end is then computed from `previous_end`,
    /// the end position of the previous event.
    pub fn end_position_low_bits(&self, previous_end: u64) -> Option<u32> {
        if let Some(end) = self.next_position() {
            return Some(end);
        }

        // The format description and START_ENCRYPTION events at the start of a file are also sent when a
        // stream starts later in the file.
        let is_resent = previous_end <= 4 || self.type_code == type_code::MARIA_START_ENCRYPTION;
        if is_resent || self.is_artificial() {
            return None;
        }
        Some((previous_end as u32).wrapping_add(self.event_size))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_end_position_is_computed_from_the_previous_event() {
        const G4: u64 = 1 << 32;
        let header = |type_code, log_pos, flags| EventHeader {
            timestamp: 1,
            type_code,
            server_id: 1,
            event_size: 40,
            log_pos,
            flags,
        };
        assert_eq!(header(type_code::XID, 7, 0).end_position_low_bits(100), Some(7));
        assert_eq!(header(type_code::WRITE_ROWS_V1, 0, 0).end_position_low_bits(100), Some(140));
        assert_eq!(header(type_code::XID, 0, 0).end_position_low_bits(G4 - 40), Some(0));
        assert_eq!(header(type_code::WRITE_ROWS_V1, 0, 0).end_position_low_bits(G4 - 10), Some(30));
        let artificial = header(type_code::MARIA_GTID_LIST, 7, header_flags::ARTIFICIAL);
        assert_eq!(artificial.end_position_low_bits(100), None);
        let encryption = type_code::MARIA_START_ENCRYPTION;
        assert_eq!(header(encryption, 296, 0).end_position_low_bits(256), Some(296));
        assert_eq!(header(encryption, 0, 0).end_position_low_bits(100), None, "it is sent again");
        assert_eq!(header(type_code::XID, 0, 0).end_position_low_bits(4), None);
    }
}
