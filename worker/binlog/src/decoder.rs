//! Decodes the bytes of a binlog event into an [`Event`].

use std::collections::HashMap;
use std::sync::Arc;

use crate::checksum::{self, CHECKSUM_LEN, ChecksumAlgorithm};
use crate::error::{DecodeError, DecodeErrorKind};
use crate::event::{
    Event, FormatDescription, IncidentEvent, IntVar, PayloadEvent, RandEvent, RotateEvent, UserVar, XaPrepare,
};
use crate::event_gtid::MySqlGtidEvent;
use crate::event_maria::{MariaGtidEvent, MariaGtidList};
use crate::event_query::QueryEvent;
use crate::flavor::Flavor;
use crate::fragments::Fragment;
use crate::gtid::MySqlGtidSet;
use crate::header::{EVENT_SIZE_OFFSET, EventHeader, HEADER_LEN, header_flags, type_code as code};
use crate::reader::Reader;
use crate::rows::{RowsEvent, RowsFormat, RowsHead};
use crate::table_map::TableMap;

/// The maximum number of table maps in one statement, and in the cache. A full cache is cleared.
const MAX_TABLE_MAPS: usize = 4096;

/// The size of the post-header fields that EXECUTE_LOAD_QUERY adds to those of QUERY: the file id, the
/// position of the file name in the statement, and the handling of duplicates.
const LOAD_QUERY_EXTRA_BYTES: usize = 13;

/// A row event with this table id has no rows and only marks the end of a statement.
const DUMMY_TABLE_ID: u64 = 0xFF_FFFF;

/// Decodes the events of one stream or file, in order.
///
/// It holds the checksum algorithm of the last format description and the table maps of the statement.
/// A new connection needs a new decoder.
#[derive(Debug, Clone)]
pub struct Decoder {
    flavor: Flavor,
    /// `None` before the first format description.
    checksum: Option<ChecksumAlgorithm>,
    /// The table maps of the current statement.
    statement_tables: HashMap<u64, Arc<TableMap>>,
    /// Earlier table maps with their raw bytes, so that an identical event yields the same `Arc`.
    table_map_cache: HashMap<u64, (Box<[u8]>, Arc<TableMap>)>,
}

impl Decoder {
    /// Creates a decoder for a new stream.
    pub fn new(flavor: Flavor) -> Self {
        Self { flavor, checksum: None, statement_tables: HashMap::new(), table_map_cache: HashMap::new() }
    }

    /// Returns the server flavor whose events this decoder reads.
    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// Returns the checksum algorithm of the last format description, or `None` before the first.
    pub fn checksum(&self) -> Option<ChecksumAlgorithm> {
        self.checksum
    }

    /// Sets the checksum algorithm of the following events without reading a format description.
    pub fn set_checksum(&mut self, checksum: Option<ChecksumAlgorithm>) {
        self.checksum = checksum;
    }

    /// Verifies the checksum of one complete event, if the stream has checksums, and decodes the event.
    /// Identical table maps are returned as the same `Arc`.
    ///
    /// # Errors
    /// Fails if the event is corrupt or has an unsupported format. The caller must then stop reading the
    /// stream.
    pub fn decode<'a>(&mut self, bytes: &'a [u8]) -> Result<(EventHeader, Event<'a>), DecodeError> {
        let header = parse_header_and_check_size(bytes)?;
        if header.type_code == code::FORMAT_DESCRIPTION {
            return self.decode_format_description(bytes, header).map(|event| (header, event));
        }

        let event = self.verify_and_strip_checksum(bytes, &header)?;
        let mut reader = Reader::with_base(&event[HEADER_LEN..], HEADER_LEN);
        self.decode_body(&header, &mut reader).map(|event| (header, event))
    }

    /// Verifies the size and the checksum of an event without decoding its body, for callers that only copy
    /// the bytes. For a format description, only the size is verified.
    ///
    /// # Errors
    /// Fails if the event is corrupt.
    pub fn verify(&self, bytes: &[u8]) -> Result<EventHeader, DecodeError> {
        let header = parse_header_and_check_size(bytes)?;
        if header.type_code != code::FORMAT_DESCRIPTION {
            self.verify_and_strip_checksum(bytes, &header)?;
        }
        Ok(header)
    }

    /// If `bytes` is a valid format description event, adopts its checksum algorithm and returns the event.
    /// Returns `None` otherwise.
    pub fn observe_format_description<'a>(&mut self, bytes: &'a [u8]) -> Option<Event<'a>> {
        let header =
            parse_header_and_check_size(bytes).ok().filter(|h| h.type_code == code::FORMAT_DESCRIPTION)?;
        self.decode_format_description(bytes, header).ok()
    }

    /// Verifies the checksum, if there is one, and returns the event without it.
    fn verify_and_strip_checksum<'a>(
        &self,
        bytes: &'a [u8],
        header: &EventHeader,
    ) -> Result<&'a [u8], DecodeError> {
        // An artificial ROTATE event is between two files, whose checksum algorithms may differ.
        let artificial = header.type_code == code::ROTATE && header.next_position().is_none();
        let known = if artificial { None } else { self.checksum };
        Ok(match known {
            Some(ChecksumAlgorithm::Crc32) => checksum::verify(bytes, header)?,
            Some(ChecksumAlgorithm::None) => bytes,
            None => checksum::strip_if_present(bytes),
        })
    }

    /// Decodes a format description event and adopts its checksum algorithm for the following events.
    fn decode_format_description<'a>(
        &mut self,
        bytes: &'a [u8],
        header: EventHeader,
    ) -> Result<Event<'a>, DecodeError> {
        let mut reader = Reader::with_base(&bytes[HEADER_LEN..], HEADER_LEN);
        let format = FormatDescription::decode(&mut reader)?;
        if format.checksum == ChecksumAlgorithm::Crc32 {
            checksum::verify(bytes, &header)?;
        }
        debug_assert_eq!(reader.remaining(), CHECKSUM_LEN);

        self.checksum = Some(format.checksum);
        self.statement_tables.clear();
        Ok(Event::Format(format))
    }

    /// Decodes the body of an event according to the type code in `header`.
    fn decode_body<'a>(
        &mut self,
        header: &EventHeader,
        reader: &mut Reader<'a>,
    ) -> Result<Event<'a>, DecodeError> {
        let mariadb = self.flavor == Flavor::MariaDb;
        Ok(match header.type_code {
            code::ROTATE => {
                let rotate = RotateEvent::decode(reader)?;
                self.statement_tables.clear();
                if !header.is_artificial() && header.timestamp != 0 {
                    self.table_map_cache.clear();
                }
                Event::Rotate(rotate)
            }
            code::STOP => Event::Stop,
            code::QUERY => Event::Query(QueryEvent::decode(reader, 0, false)?),
            code::MARIA_QUERY_COMPRESSED if mariadb => Event::Query(QueryEvent::decode(reader, 0, true)?),
            code::EXECUTE_LOAD_QUERY => {
                Event::LoadQuery(QueryEvent::decode(reader, LOAD_QUERY_EXTRA_BYTES, false)?)
            }
            code::BEGIN_LOAD_QUERY | code::APPEND_BLOCK | code::DELETE_FILE => Event::LoadFile(reader.rest()),
            code::XID => Event::Xid(reader.u64()?),
            code::XA_PREPARE => Event::XaPrepare(XaPrepare::decode(reader)?),
            code::TABLE_MAP => Event::TableMap(self.decode_table_map(reader)?),
            code::GTID => Event::Gtid(MySqlGtidEvent::decode(reader, false)?),
            code::GTID_TAGGED => Event::Gtid(MySqlGtidEvent::decode_tagged(reader)?),
            code::ANONYMOUS_GTID => Event::AnonymousGtid(MySqlGtidEvent::decode(reader, true)?),
            code::PREVIOUS_GTIDS => Event::PreviousGtids(MySqlGtidSet::decode(reader)?),
            code::MARIA_GTID if mariadb => {
                Event::MariaGtid(MariaGtidEvent::decode(reader, header.server_id)?)
            }
            code::MARIA_GTID_LIST if mariadb => Event::MariaGtidList(MariaGtidList::decode(reader)?),
            code::MARIA_BINLOG_CHECKPOINT if mariadb => {
                let len = reader.u32()?;
                Event::MariaCheckpoint(reader.take_u64(u64::from(len))?)
            }
            code::MARIA_ANNOTATE_ROWS if mariadb => Event::Annotate(reader.rest()),
            code::MARIA_PARTIAL_ROW_DATA if mariadb => Event::Fragment(Fragment::decode(reader)?),
            code::HEARTBEAT => Event::Heartbeat(reader.rest()),
            code::ROWS_QUERY => {
                reader.u8()?;
                Event::RowsQuery(reader.rest())
            }
            code::INTVAR => Event::IntVar(IntVar::decode(reader)?),
            code::RAND => Event::Rand(RandEvent::decode(reader)?),
            code::USER_VAR => Event::UserVar(UserVar::decode(reader)?),
            code::TRANSACTION_PAYLOAD => Event::Payload(PayloadEvent::decode(reader, self.checksum)?),
            code::INCIDENT => Event::Incident(IncidentEvent::decode(reader)?),
            other if RowsFormat::of_type(other).is_some() => self.decode_rows(other, reader)?,
            other => Event::Unknown {
                type_code: other,
                ignorable: header.flags & header_flags::IGNORABLE != 0,
                body: reader.rest(),
            },
        })
    }

    /// Decodes an event from inside a transaction payload. Such events have no checksum.
    pub(crate) fn decode_inner<'a>(
        &mut self,
        header: &EventHeader,
        body: &'a [u8],
    ) -> Result<Event<'a>, DecodeError> {
        self.decode_body(header, &mut Reader::with_base(body, HEADER_LEN))
    }

    /// Decodes a TABLE_MAP event, or finds it in the cache, and registers it for the current statement.
    fn decode_table_map(&mut self, reader: &mut Reader<'_>) -> Result<Arc<TableMap>, DecodeError> {
        let start = reader.offset();
        let raw = reader.rest();
        let id = Reader::with_base(raw, start).uint_le(6)?;

        let map = match self.table_map_cache.get(&id) {
            Some((bytes, map)) if **bytes == *raw => Arc::clone(map),
            _ => {
                let map = Arc::new(TableMap::decode(&mut Reader::with_base(raw, start), self.flavor)?);
                if self.table_map_cache.len() >= MAX_TABLE_MAPS {
                    self.table_map_cache.clear();
                }
                self.table_map_cache.insert(id, (raw.into(), Arc::clone(&map)));
                map
            }
        };

        if self.statement_tables.len() >= MAX_TABLE_MAPS {
            return Err(DecodeError::invalid(start, "statement: it has table maps for too many tables"));
        }
        self.statement_tables.insert(id, Arc::clone(&map));
        Ok(map)
    }

    /// Decodes a row event with its table map. Forgets the statement's table maps if the event ends the
    /// statement.
    fn decode_rows<'a>(&mut self, type_code: u8, reader: &mut Reader<'a>) -> Result<Event<'a>, DecodeError> {
        let at = reader.offset();
        let head = RowsHead::decode(reader)?;
        let event = match self.statement_tables.get(&head.table_id) {
            Some(table) => Event::Rows(RowsEvent::decode(reader, type_code, head, Arc::clone(table))?),
            None if head.table_id == DUMMY_TABLE_ID => {
                Event::Unknown { type_code, ignorable: true, body: reader.rest() }
            }
            None => return Err(DecodeError::new(at, DecodeErrorKind::NoTableMap(head.table_id))),
        };

        if head.ends_statement() {
            self.statement_tables.clear();
        }
        Ok(event)
    }
}

/// Parses the event header and verifies that its event size equals the length of `bytes`.
fn parse_header_and_check_size(bytes: &[u8]) -> Result<EventHeader, DecodeError> {
    let header = EventHeader::parse(bytes)?;
    if header.event_size as usize != bytes.len() || bytes.len() < HEADER_LEN {
        return Err(DecodeError::invalid(
            EVENT_SIZE_OFFSET,
            "event size: the size in the header differs from the number of bytes received",
        ));
    }
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(type_code: u8, body: &[u8]) -> Vec<u8> {
        let mut out = vec![0; HEADER_LEN];
        out[4] = type_code;
        out[9..13].copy_from_slice(&((HEADER_LEN + body.len()) as u32).to_le_bytes());
        out.extend_from_slice(body);
        out
    }

    fn map(id: u32) -> Vec<u8> {
        let id = id.to_le_bytes();
        let body = [&id[..], &[0, 0, 1, 0, 1, b's', 0, 1, b't', 0, 1, 3, 0, 1]].concat();
        event(code::TABLE_MAP, &body)
    }

    /// A source can open new tables for months without rotating its binlog.
    #[test]
    fn table_map_cache_is_bounded() {
        let mut decoder = Decoder::new(Flavor::MySql);
        for id in 0..3 * MAX_TABLE_MAPS as u32 {
            decoder.decode(&map(id)).unwrap();
            // A row event without rows ends the statement.
            let id = id.to_le_bytes();
            let end = [&id[..], &[0, 0, 1, 0, 2, 0, 1, 1]].concat();
            decoder.decode(&event(code::WRITE_ROWS, &end)).unwrap();
            assert!(decoder.statement_tables.is_empty());
            assert!(decoder.table_map_cache.len() <= MAX_TABLE_MAPS);
        }
        // No real statement uses this many tables.
        let refused = (0..2 * MAX_TABLE_MAPS as u32).find_map(|id| decoder.decode(&map(id)).err());
        assert!(refused.unwrap().to_string().contains("too many tables"));
    }

    /// A column type of a future server affects only callers that need the rows of that table.
    #[test]
    fn unknown_column_type_does_not_end_the_stream() {
        let mut decoder = Decoder::new(Flavor::MySql);
        let id = 7_u32.to_le_bytes();
        let body = [&id[..], &[0, 0, 1, 0, 1, b's', 0, 1, b't', 0, 1, 239, 0, 1]].concat();
        let mapped = event(code::TABLE_MAP, &body);
        let (_, decoded) = decoder.decode(&mapped).unwrap();
        let Event::TableMap(map) = decoded else { panic!("{decoded:?}") };
        assert!(map.columns_error.as_ref().unwrap().to_string().contains("unsupported column type 239"));
        let body = [&id[..], &[0, 0, 1, 0, 2, 0, 1, 1, 0, 5, 5]].concat();
        let written = event(code::WRITE_ROWS, &body);
        let (_, decoded) = decoder.decode(&written).unwrap();
        let Event::Rows(rows) = decoded else { panic!("{decoded:?}") };
        assert!(rows.ends_statement() && rows.count() == 1);
        assert!(rows.cursor(&[]).advance().unwrap_err().to_string().contains("239"));
    }

    /// A server sends HEARTBEAT_V2 only on request, but an unexpected one must not count as a data change.
    #[test]
    fn the_newer_heartbeat_carries_no_data() {
        let mut decoder = Decoder::new(Flavor::MySql);
        let heartbeat = event(code::HEARTBEAT_V2, &[1, 3, b'f', b'.', b'1', 2, 1, 4, 0]);
        let (_, event) = decoder.decode(&heartbeat).unwrap();
        assert!(!event.carries_data(), "{event:?}");
    }
}
